//! Replicas of which no majority agrees.

use devts::sim::{self, World};
use devts::{Process, Result};
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::{start, start_all, start_among, stop_all, with_hosts};
use devts_fixtures::{SECOND, gauge};
use devts_nodes::backup::Backups;
use devts_store::{At, InvalidKind, Machine, Store, StoreError, StoreHandle};
use futures_util::future::{try_join, try_join_all};
use serde::{Deserialize, Serialize};
use std::cell::Cell;

thread_local! {
    /// Stands for the clock of a host. A simulation runs on one thread.
    static CLOCK: Cell<u64> = const { Cell::new(0) };
}

#[derive(Default, Serialize, Deserialize)]
struct Stamps(Vec<u64>);

#[derive(Serialize, Deserialize)]
enum Stamp {
    OfCommand,
    /// The bug.
    OfHost,
}

impl Machine for Stamps {
    const NAME: &'static str = "stamps";
    type Command = Stamp;
    type Reply = ();

    fn apply(&mut self, stamp: Stamp, at: &mut At) {
        self.0.push(match stamp {
            Stamp::OfCommand => at.index(),
            Stamp::OfHost => CLOCK.replace(CLOCK.get() + 1),
        });
    }
}

fn is_refused<T>(result: std::result::Result<T, StoreError>) -> bool {
    result.err().is_some_and(|error| {
        error.invalid_kind() == Some(InvalidKind::ReplicaFault) && error.to_string().contains("no majority")
    })
}

async fn assert_all_refuse(stores: &[StoreHandle<Stamps>]) {
    for store in stores {
        assert!(is_refused(store.apply(Stamp::OfCommand).await));
        assert!(is_refused(store.read(|stamps| stamps.0.len()).await));
        assert!(is_refused(store.put("key", "value").await));
        store.node().sleep(SECOND).await; // until the gauges are published
        assert_eq!(gauge(store.node(), "devts_store_states_differ").await, Some(1));
    }
}

/// Makes all replicas differ, and waits until they have noticed it twice.
async fn diverge(world: &World, store: &StoreHandle<Stamps>) -> Result {
    store.apply(Stamp::OfHost).await?;
    world.sleep(140 * SECOND).await;
    Ok(())
}

async fn start_in_process(host: &sim::Machine) -> Result<(Process, StoreHandle<Stamps>)> {
    let process = Process::new("n1:4000,n2:4000,n3:4000").with_runtime(host.clone());
    let store = process.join(Store::on(directory(host, "store")).machine()).bind(4000).expect(3).await?;
    Ok((process, store.into()))
}

#[test]
fn busy_store_refuses_calls_and_readiness_but_stays_in_the_load_balancer() {
    with_hosts(1, async |world, hosts| {
        let (processes, stores): (Vec<_>, Vec<_>) =
            try_join_all(hosts[..3].iter().map(start_in_process)).await?.into_iter().unzip();
        for _ in 0..13 {
            _ = stores[0].apply(Stamp::OfHost).await;
            world.sleep(10 * SECOND).await;
        }
        assert_all_refuse(&stores).await;
        for (process, store) in processes.iter().zip(&stores) {
            assert!(process.ready().unwrap_err().to_string().contains("no majority"));
            process.can_serve()?;
            let problem = store.local_status().await?.availability.unwrap().problem.unwrap();
            assert!(problem.contains("devts restore"), "{problem}");
        }
        Ok(())
    });
}

#[test]
fn refusal_outlasts_restarts_and_new_replicas_until_the_chosen_state_is_restored() {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Stamps>(&hosts[..3]).await?;
        diverge(world, &stores[0]).await?;
        assert_all_refuse(&stores).await;
        let chosen = stores[1].read_local(|stamps| stamps.0.clone()).await?;

        stop_all(&stores).await?;
        let hosts: Vec<_> = hosts[..4].iter().map(|host| power_cycle(world, host)).collect();
        let mut stores = start_all::<Stamps>(&hosts[..3]).await?;
        assert_all_refuse(&stores).await;
        stores.push(start(&hosts[3]).await?);
        world.sleep(140 * SECOND).await;
        assert_all_refuse(&stores).await;

        let backups = Backups::new(stores[0].node()).prefer(stores[1].node().address());
        backups.replace(&backups.take().await?).await?;
        for store in &stores {
            assert_eq!(store.read(|stamps| stamps.0.clone()).await?, chosen);
        }
        stores[0].apply(Stamp::OfCommand).await?;
        Ok(())
    });
}

#[test]
fn absent_voter_keeps_the_two_others_from_stopping() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Stamps>(&hosts[..3]).await?;
        stores[0].apply(Stamp::OfCommand).await?;
        stores[2].node().stop().await?;
        diverge(world, &stores[0]).await?;
        assert_eq!(gauge(stores[0].node(), "devts_store_states_differ").await, Some(1));
        Ok(stores[0].apply(Stamp::OfCommand).await?)
    });
}

#[test]
fn one_of_two_voters_does_not_stop_the_other() {
    with_hosts(4, async |world, hosts| {
        let start = |host| start_among::<Stamps>(host, "n1:4000,n2:4000", 2);
        let (first, _second) = try_join(start(&hosts[0]), start(&hosts[1])).await?;
        diverge(world, &first).await?;
        assert_eq!(gauge(first.node(), "devts_store_states_differ").await, Some(1));
        Ok(first.apply(Stamp::OfCommand).await?)
    });
}
