//! Tests of bootstrapping a `Store`: one node becomes the leader quickly, and stays the leader.

use devts::Result;
use devts::rt::Runtime;
use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::store::stores::{start, store_on};
use devts_fixtures::store::workload::Scripted;
use devts_fixtures::wait_while;
use devts_store::{Store, StoreHandle, status};
use futures_util::future::try_join_all;
use std::time::Duration;

const TASKS: u64 = 8;

/// Also covers disks on which an fsync takes up to 100 ms.
#[test]
#[ignore = "slow"]
fn new_store_accepts_writes_promptly_and_keeps_its_first_leader() {
    seeds(3).check(|sim: &mut Sim<Store>| {
        let sync = Duration::from_millis(sim.random() % 100);
        sim.joining(3, move |place| {
            place.disk().set_speed((4096 * 1000_u64).checked_div(sync.as_millis() as u64));
            start(place)
        });
        sim.cold_start();
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(10));
        let ends = Shared::<u64>::default();
        for task in 0..TASKS {
            let ends = ends.clone();
            sim.workload(async move |run: Run<Store>| {
                wait_while(run.cluster().world(), Duration::from_millis(10), || run.down() > 0).await;
                let node = run.node(0).expect("all nodes are running");
                let started = run.now();
                let store = StoreHandle::from(node.clone());
                store.put(format!("{task}"), "first").await?;
                let took = run.now() - started;
                let most = Duration::from_millis(600) + 14 * sync;
                assert!(took < most, "the first write took {took:?}, and an fsync takes {sync:?}");
                while !run.is_over() {
                    store.put(format!("{task}"), "later").await?;
                    run.sleep(Duration::from_millis(100)).await;
                }
                for (id, status) in status(&node).await {
                    assert_eq!(status?.term, 1, "node {id} saw an unexpected election");
                }
                ends.with(|ends| *ends += 1);
                Ok(())
            });
        }
        sim.eventually("all tasks have completed", Duration::ZERO, move || ends.get() == TASKS);
    });
}

/// The only voter has no other leader to wait for. An election timeout would take at least a second.
#[test]
fn single_node_leads_without_an_election_timeout() {
    with_hosts(1, async |world, hosts| {
        for start in 1..=3 {
            let store = Store::on(Runtime::disk(&hosts[0], "store".as_ref())?).machine::<Stock>();
            let node = devts::join((), store).expect(1).runtime(hosts[0].clone()).await?;
            let joined = world.now();
            assert_eq!(StoreHandle::from(node.clone()).apply(Order::Tea(1)).await, Ok(start));
            let took = world.now() - joined;
            assert!(took < Duration::from_millis(100), "the first write of start {start} took {took:?}");
            node.stop().await?;
        }
        Ok(())
    });
}

/// A majority is running, but bootstrapping needs all expected nodes.
#[test]
#[ignore = "slow"]
fn write_before_bootstrap_fails_with_an_explanation() {
    Scripted::on(2, start).within(20, async |run| {
        let error = store_on(&run, 0).put("a", "1").await.unwrap_err();
        assert!(error.to_string().contains("first start"), "{error}");
        Ok(())
    });
}

#[test]
fn first_start_completes_whichever_single_instance_may_bootstrap() {
    for permitted in 0..3 {
        with_hosts(1, async |_, hosts| {
            let start = async |index: usize| {
                let store = Store::on(Runtime::disk(&hosts[index], "store".as_ref())?);
                let node = devts::join("n1:4000,n2:4000,n3:4000", store).expect(3).bind(4000);
                Result::Ok(node.bootstrap(index == permitted).runtime(hosts[index].clone()).await?)
            };
            for node in try_join_all((0..3).map(start)).await? {
                StoreHandle::from(node).put("key", "value").await?;
            }
            Ok(())
        });
    }
}

#[test]
fn non_voter_does_not_permit_an_empty_store() {
    with_hosts(2, async |_, hosts| {
        let start = async |index: usize| {
            let store = Store::on(Runtime::disk(&hosts[index], "store".as_ref())?);
            let node = devts::join("n1:4000,n2:4000,n3:4000", store).expect(2).bind(4000);
            Result::Ok(node.vote(index < 2).bootstrap(index == 2).runtime(hosts[index].clone()).await?)
        };
        let nodes = try_join_all((0..3).map(start)).await?;
        assert!(StoreHandle::from(nodes[0].clone()).put("key", "value").await.is_err());
        Ok(())
    });
}
