//! The commands and reads of a machine in memory, which share their thread with Raft.

use super::cpu::{Cpu, compute};
use super::{assert_reports_overload, assert_survives_rush, outcome};
use crate::disk_machine::directory;
use crate::hosts::{SECOND, with_hosts};
use crate::load::Outcome;
use devts::Result;
use devts::sim::{self, Fault, Shared, World};
use devts_store::{At, Machine, Store, StoreHandle};
use futures_util::future::{join, try_join_all};
use serde::{Deserialize, Serialize};

/// The commands or reads per second that a node can run.
const CAPACITY: u32 = 100;

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _: &mut At) {
        compute(SECOND / CAPACITY);
        self.0 += amount;
    }
}

fn costly_read(counter: &Counter) -> u64 {
    compute(SECOND / CAPACITY);
    counter.0
}

/// Starts three voters, of which the first leads.
async fn start(world: &World, hosts: &[sim::Machine]) -> Result<Vec<StoreHandle<Counter>>> {
    let start = async |host: &sim::Machine| {
        let store = Store::on(directory(host, "store")).machine::<Counter>();
        let node = devts::join("n1:4000,n2:4000,n3:4000", store).expect(3).bind(4000);
        Result::Ok(StoreHandle::from(node.runtime(Cpu::of(host)).await?))
    };
    let stores = try_join_all(hosts[..3].iter().map(start)).await?;
    stores[0].take_leadership().await?;
    stores[0].apply(0).await?;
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
            world.sleep(25 * SECOND).await;
            assert_reports_overload(store.node()).await;
            store.put("map", "works").await.unwrap();
            store.observe(|counter| counter.0).await.unwrap();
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
        check(index, factor, async |store| outcome(store.apply(1).await));
    }
}

#[test]
fn excess_of_reads_is_refused() {
    for (index, factor) in [(0, 10), (1, 2)] {
        check(index, factor, async |store| outcome(store.read(costly_read).await));
    }
}

#[test]
fn excess_of_local_reads_is_refused() {
    check(0, 2, async |store| outcome(store.read_local(costly_read).await));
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
