//! The commands and reads of a machine in memory, which share their thread with Raft.

use super::{assert_reports_overload, assert_survives_rush};
use devts::Result;
use devts::sim::{self, Fault, Shared, World};
use devts_fixtures::SECOND;
use devts_fixtures::cpu::{Cpu, compute};
use devts_fixtures::disks::directory;
use devts_fixtures::load::Outcome;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::workload::outcome;
use devts_store::__private::urgent;
use devts_store::{At, Machine, Store, StoreHandle};
use futures_channel::oneshot;
use futures_util::future::{join, try_join_all};
use serde::{Deserialize, Serialize};

/// The commands or reads per second that a node can run.
const CAPACITY: u32 = 100;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Counter(u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    /// A command with a payload is quick to apply.
    type Command = String;
    type Reply = ();

    fn apply(&mut self, payload: String, _: &mut At) {
        if payload.is_empty() {
            compute(SECOND / CAPACITY);
        }
        self.0 += 1;
    }
}

fn costly_read(counter: &Counter) -> u64 {
    compute(SECOND / CAPACITY);
    counter.0
}

async fn start_node(host: &sim::Machine) -> Result<StoreHandle<Counter>> {
    let store = Store::on(directory(host, "store")).machine::<Counter>();
    let node = devts::join("n1:4000,n2:4000,n3:4000", store).expect(3).bind(4000);
    Ok(node.runtime(Cpu::of(host)).await?.into())
}

/// Starts three voters, of which the first leads.
pub(super) async fn start(world: &World, hosts: &[sim::Machine]) -> Result<Vec<StoreHandle<Counter>>> {
    let stores = try_join_all(hosts[..3].iter().map(start_node)).await?;
    stores[0].take_leadership().await?;
    stores[0].apply(String::new()).await?;
    world.sleep(5 * SECOND).await;
    Ok(stores)
}

/// Overloads the node with this index. It must keep its lease, and the store its leader.
fn check(index: usize, factor: u32, call: impl AsyncFn(&StoreHandle<Counter>) -> Outcome) {
    with_hosts(1, async |world, hosts| {
        let stores = start(world, hosts).await?;
        let store = &stores[index];
        let term = store.leader().unwrap().term;
        let acquisitions = Shared::<u32>::default();
        let counted = acquisitions.clone();
        let _work = store.lease("lease").spawn(move |_| {
            counted.with(|count| *count += 1);
            std::future::pending::<Result>()
        });
        world.sleep(SECOND).await;
        let meanwhile = async {
            world.sleep(20 * SECOND).await;
            assert_reports_overload(store.node()).await;
            store.put("map", "works").await.unwrap();
            for _ in 0..2 {
                urgent(store).apply(String::new()).await.unwrap();
                urgent(store).read(costly_read).await.unwrap();
            }
        };
        join(assert_survives_rush(world, CAPACITY, factor, async |_| call(store).await), meanwhile).await;
        assert_eq!(store.leader().unwrap().term, term);
        assert_eq!(acquisitions.get(), 1);
        Ok(())
    });
}

#[test]
fn excess_of_commands_is_refused() {
    for (index, factor) in [(0, 2), (1, 10)] {
        check(index, factor, async |store| outcome(store.apply(String::new()).await));
    }
}

#[test]
#[ignore = "slow"]
fn excess_of_commands_is_refused_if_the_journals_limit_them() {
    with_hosts(3, async |world, hosts| {
        let stores = start(world, hosts).await?;
        // A command can be written twice: to the journal, and to the retained log or a checkpoint.
        hosts.iter().for_each(|host| host.disk().set_speed(Some(2 * 50 * 20_000)));
        let apply = async |number: usize| outcome(stores[number % 3].apply("x".repeat(20_000)).await);
        assert_survives_rush(world, 50, 6, apply).await;
        Ok(())
    });
}

#[test]
fn excess_of_reads_is_refused() {
    for (index, factor) in [(0, 10), (1, 2)] {
        check(index, factor, async |store| outcome(store.read(costly_read).await));
    }
}

#[test]
fn excess_of_local_reads_is_refused() {
    check(0, 2, async |store| {
        // The closure can run in the caller's task, which must therefore share the processor of the node.
        let reader = store.clone();
        let (sender, read) = oneshot::channel();
        store.node().spawn(async move { _ = sender.send(reader.read_local(costly_read).await) });
        outcome(read.await.unwrap())
    });
}

#[test]
fn commands_and_reads_share_an_overloaded_node() {
    with_hosts(4, async |world, hosts| {
        let stores = start(world, hosts).await?;
        let call = async |number: usize| match number % 2 {
            0 => outcome(stores[number % 3].apply(String::new()).await),
            _ => outcome(stores[number % 3].read(costly_read).await),
        };
        assert_survives_rush(world, CAPACITY, 6, call).await;
        Ok(())
    });
}

#[test]
fn replica_that_has_much_to_apply_refuses_commands() {
    with_hosts(5, async |world, hosts| {
        let stores = start(world, hosts).await?;
        stores[2].node().stop().await?;
        let patient = stores[0].within(120 * SECOND);
        try_join_all((0..30 * CAPACITY).map(|_| patient.apply(String::new()))).await?;
        let restarted = start_node(&hosts[2]).await?;
        world.sleep(5 * SECOND).await;
        assert_eq!(outcome(restarted.apply(String::new()).await), Outcome::Busy);
        Ok(restarted.within(60 * SECOND).apply(String::new()).await?)
    });
}

#[test]
fn bursts_of_reads_complete_at_a_distant_follower() {
    with_hosts(2, async |world, hosts| {
        let stores = start(world, hosts).await?;
        world.apply(&Fault::slow(hosts[0].id(), hosts[1].id(), SECOND / 10))?;
        try_join_all((0..450).map(|_| stores[1].read(costly_read))).await?;
        let started = world.now();
        try_join_all((0..5000).map(|_| stores[1].get("key"))).await?;
        assert!(world.now() < started + SECOND, "the reads have not shared their round trip");
        Ok(())
    });
}
