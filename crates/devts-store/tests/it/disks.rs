//! Tests of `Store` disks that are duplicated, replaced, removed or failing.

use devts::FeedItem;
use devts::remote::Names;
use devts::rt::Runtime;
use devts::sim::{Fault, Machine, MachineId, Place, Run, Shared, Sim, World, seeds};
use devts::{Builder, NodeHandle, Result};
use devts_fixtures::logs;
use devts_fixtures::store::stores::{leader, start, store_on};
use devts_fixtures::store::workload::{Scripted, completes_within};
use devts_store::{Change, Store, StoreHandle, Versioned, status};
use futures_util::future::try_join_all;
use std::time::Duration;

/// After two stores have met, the nodes of the one that refuses calls get empty disks one at a time, and join
/// the other store.
#[test]
#[ignore = "slow"]
fn wiped_nodes_of_a_duplicate_store_join_the_surviving_store() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        let disks = Shared::<[u32; 6]>::default();
        let used = disks.clone();
        sim.joining(6, move |place: &Place| -> Builder<Store> {
            let group = place.node() / 3 * 3;
            let seeds: Vec<String> =
                (0..=group).step_by(3).map(|node| format!("127.0.0.{}:4000", node + 1)).collect();
            let name = format!("store-{}", used.with(|disks| disks[place.node()]));
            let disk = place.runtime().disk(name.as_ref()).expect("simulated disks always open");
            devts::join(seeds, Store::on(disk)).expect(3)
        });
        sim.cold_start();
        completes_within(sim, 120, async move |run: Run<Store>| -> Result {
            let groups = [[0, 1, 2], [3, 4, 5]].map(|group| group.map(MachineId));
            run.apply(&Fault::partition(groups[0], groups[1]))?;
            run.sleep(Duration::from_secs(5)).await;
            let store = |node| store_on(&run, node);
            store(3).put("of", "the second").await?;
            for _ in 0..20 {
                store(0).put("of", "the first").await?;
            }
            run.apply(&Fault::Heal)?;
            run.sleep(Duration::from_secs(40)).await;
            for node in 3..6 {
                run.kill(node);
                disks.with(|disks| disks[node] += 1);
                run.start(node);
                run.sleep(Duration::from_secs(10)).await;
                let found = store(node).get("of").await?;
                assert_eq!(found.expect("the key was written").value, "the first");
            }
            Ok(())
        });
    });
}

/// Starts five nodes. The result is the value of `expect` for later restarts, initially five.
fn resizable(sim: &mut Sim<Store>) -> Shared<usize> {
    let expected = Shared::<usize>::default();
    expected.set(5);
    let now = expected.clone();
    sim.joining(5, move |place: &Place| -> Builder<Store> {
        let disk = place.runtime().disk("store".as_ref()).expect("simulated disks always open");
        devts::join(place.seeds(), Store::on(disk)).expect(now.get())
    });
    sim.cold_start();
    expected
}

/// Scales from five nodes to three. If the removed nodes kept their votes, restarting one more node would
/// block all writes.
#[test]
fn lowering_expect_reduces_the_number_of_voters() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        let expected = resizable(sim);
        completes_within(sim, 150, async move |run: Run<Store>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let store = |node| store_on(&run, node);
            store(0).put("a", "1").await?;
            expected.set(3);
            for node in 0..3 {
                run.kill(node);
                run.start(node);
                run.sleep(Duration::from_secs(10)).await;
            }
            run.kill(3);
            run.kill(4);
            run.sleep(Duration::from_secs(40)).await;
            for (_, status) in status(&run.node(0).expect("the node is running")).await {
                assert_eq!(status?.voters, 3);
            }
            run.kill(1);
            run.sleep(Duration::from_secs(5)).await; // the killed node may have been the leader
            store(0).put("a", "2").await?;
            run.start(1);
            run.start(3);
            run.start(4);
            Ok(())
        });
    });
}

/// Scales from five nodes to three, with restarts so slow that each node loses its vote. If the remaining
/// nodes did not get theirs back, the two that leave would hold half of the votes.
#[test]
#[ignore = "slow"]
fn slowly_restarted_node_regains_its_vote_during_a_scale_down() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        let expected = resizable(sim);
        completes_within(sim, 180, async move |run: Run<Store>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let store = || store_on(&run, 0);
            store().put("a", "1").await?;
            expected.set(3);
            for node in (0..5).rev() {
                run.kill(node);
                run.sleep(Duration::from_secs(15)).await;
                run.start(node);
                run.sleep(Duration::from_secs(10)).await;
            }
            run.kill(3);
            run.kill(4);
            run.sleep(Duration::from_secs(5)).await; // a killed node may have been the leader
            store().put("a", "2").await?;
            run.start(3);
            run.start(4);
            Ok(())
        });
    });
}

/// Scales from three nodes to five, restarts each one slowly enough for its vote to move, and then stops the
/// last two at once.
#[test]
#[ignore = "slow"]
fn votes_return_to_the_original_nodes_before_a_scale_down() {
    async fn start_on(machine: &Machine) -> Result<NodeHandle<Store>> {
        let disk = Runtime::disk(machine, "store".as_ref())?;
        Ok(devts::join("n1:4000,n2:4000,n3:4000", Store::on(disk))
            .runtime(machine.clone())
            .bind(4000)
            .expect(3)
            .await?)
    }
    for seed in 1..=6 {
        let world = World::new(seed);
        let clock = world.clone();
        let run = async {
            let pause = async |seconds| clock.sleep(Duration::from_secs(seconds)).await;
            let machines = ["n1", "n2", "n3", "n4", "n5"].map(|name| clock.machine(name));
            let mut nodes = try_join_all(machines[..3].iter().map(start_on)).await?;
            StoreHandle::from(nodes[0].clone()).put("a", "1").await?;
            for machine in &machines[3..] {
                nodes.push(start_on(machine).await?);
            }
            pause(5).await;
            for at in (0..5).rev() {
                nodes[at].stop().await?;
                pause(13).await;
                nodes[at] = start_on(&machines[at]).await?;
                pause(5).await;
            }
            try_join_all(nodes[3..].iter().map(NodeHandle::stop)).await?;
            StoreHandle::from(nodes[0].clone()).put("a", "2").await?;
            Result::Ok(())
        };
        world
            .block_on(run)
            .expect("the simulation does not stall")
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

/// When quorum is lost, the log must name the nodes that need to be started.
#[test]
#[ignore = "slow"]
fn quorum_loss_is_logged_with_the_missing_voters() {
    Scripted::on(3, start).within(60, async move |run| {
        logs::capture();
        run.sleep(Duration::from_secs(5)).await;
        let store = store_on(&run, 0);
        store.put("a", "1").await?;
        let names = [1, 2].map(|at| Names::among([]).of(run.node(at).expect("the node is running").id()));
        (1..3).for_each(|at| run.kill(at));
        let error = store.get("a").await.unwrap_err().to_string();
        assert!(error.contains("start them again"), "{error}");
        let line = |name| format!("these are missing: node {name} at ");
        assert!(names.iter().any(|name| logs::count(&line(name)) == 1), "{names:?}");
        (1..3).for_each(|at| run.start(at));
        Ok(())
    });
}

/// One fsync fails. The node reopens its disk and replays the log, which must not show old changes to its
/// watchers again.
#[test]
fn watchers_see_no_replayed_changes_after_a_disk_error() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.cold_start();
        completes_within(sim, 60, async move |run: Run<Store>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let node = run.node(0).expect("the node is running");
            let (_, mut changes) = StoreHandle::from(node.clone()).watch("").await?;
            let other = store_on(&run, 1);
            for number in 0..20 {
                if number == 10 {
                    run.cluster().machine(0).expect("the host exists").disk().fail_next_sync();
                }
                while other.put("a", number.to_string()).await.is_err() {} // node 0 may be the leader
            }
            let mut last = 0;
            while last < 19 {
                let Some(FeedItem::Item(Change { value: Some(value), .. })) = changes.next().await else {
                    panic!("a change is missing");
                };
                let number: u32 = String::from_utf8_lossy(&value.value).parse()?;
                assert!(number >= last, "saw {number} after {last}");
                last = number;
            }
            Ok(())
        });
    });
}

/// While a node's disk keeps failing, a key is deleted, and the other nodes trim that entry from their logs.
#[test]
#[ignore = "slow"]
fn watchers_see_deletes_made_during_a_disk_failure() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.cold_start();
        completes_within(sim, 60, async move |run: Run<Store>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let at = (leader(&run).await + 1) % 3;
            let node = run.node(at);
            let other = run.node((at + 1) % 3).expect("the node is running");
            let (_, mut changes) = StoreHandle::from(node.expect("the node is running")).watch("a").await?;
            let other = StoreHandle::from(other);
            let version = other.put("a", "1").await?;
            let value = Some(Versioned { value: "1".into(), version });
            assert_eq!(changes.next().await, Some(FeedItem::Item(Change { key: "a".into(), value })));
            let fail = || run.cluster().machine(at).expect("the host exists").disk().fail_next_sync();
            fail();
            other.delete("a").await?;
            for _ in 0..15 {
                other.put("b", vec![0; 1 << 20]).await?;
                fail();
                run.sleep(Duration::from_millis(300)).await;
            }
            // The node catches up from a snapshot, so the number of missed changes is unknown.
            assert_eq!(changes.next().await, Some(FeedItem::Lagged(1)));
            assert_eq!(changes.next().await, Some(FeedItem::Item(Change { key: "a".into(), value: None })));
            Ok(())
        });
    });
}
