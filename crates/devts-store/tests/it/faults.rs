//! Tests of `Store` under one specific fault at a time: what keeps working, and how quickly it recovers.

use crate::lease_work::{Work, all_compete, check_mutual_exclusion};
use devts::sim::{Fault, Faults, MachineId, Place, Run, Shared, Sim, seeds};
use devts::{Builder, Result};
use devts_fixtures::store::stores::{leader, start, store_on};
use devts_fixtures::store::workload::{Scripted, completes_within};
use devts_fixtures::{MILLISECOND, logs, slow_link, wait_while};
use devts_store::{Leases, Store, StoreError, StoreHandle, leases, status};
use futures_util::future::{join, join_all};
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

/// Fills each node's disk in turn, including the leader's. The other two form a quorum, so writes keep
/// succeeding, even through the node with the full disk.
#[test]
fn one_full_disk_does_not_block_writes() {
    Scripted::on(3, start).within(90, async move |run| {
        store_on(&run, 0).put("founded", "").await?;
        for node in 0..3 {
            let writers = [node, node + 1].map(|at| store_on(&run, at % 3));
            run.apply(&Fault::DiskFull { node: MachineId(node), full: true })?;
            for number in 0..20 {
                let started = run.now();
                while let Err(error) = writers[number % 2].put(format!("key/{number}"), vec![0; 10_000]).await
                {
                    run.note(format_args!("{error}"));
                }
                let took = run.now() - started;
                assert!(took < Duration::from_secs(6), "a write took {took:?} while n{} is full", node + 1);
            }
            run.apply(&Fault::DiskFull { node: MachineId(node), full: false })?;
            run.sleep(Duration::from_secs(5)).await;
        }
        Ok(())
    });
}

/// The disks write 1 MiB/s, and checkpoints are triggered along the way. Writes must not stall, and the
/// leader must not change.
#[test]
#[ignore = "slow"]
fn checkpoints_on_slow_disks_do_not_delay_writes() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(3, |place| {
            place.disk().set_speed(Some(1 << 20));
            start(place)
        });
        completes_within(sim, 60, async move |run: Run<Store>| -> Result {
            let node = run.node(0).expect("the node is running");
            let store = StoreHandle::from(node.clone());
            store.put("founded", "").await?;
            for number in 0..100 {
                let started = run.now();
                store.put(format!("key/{}", number % 10), vec![0; 100_000]).await?;
                let took = run.now() - started;
                assert!(took < Duration::from_secs(1), "write {number} took {took:?}");
            }
            for (id, status) in status(&node).await {
                assert_eq!(status?.term, 1, "node {id} saw an unexpected election");
            }
            Ok(())
        });
    });
}

/// Both followers' disks fill up. They stay connected but acknowledge nothing, so the leader cannot vouch for
/// the state of the leases.
#[test]
#[ignore = "slow"]
fn leader_without_acknowledging_followers_reports_no_quorum() {
    Scripted::on(3, start).within(60, async move |run| {
        store_on(&run, 0).put("founded", "").await?;
        let at = leader(&run).await;
        let store = store_on(&run, at);
        let fill = |full| -> Result {
            for next in 1..3 {
                run.apply(&Fault::DiskFull { node: MachineId((at + next) % 3), full })?;
            }
            Ok(())
        };
        fill(true)?;
        while store.put("a", vec![0; 10_000]).await.is_ok() {}
        assert!(matches!(leases(store.node()).await?, Some(Leases::LastKnown(_))));
        fill(false)?;
        leader(&run).await;
        store.put("a", "").await?;
        Ok(())
    });
}

/// The holder's node issues more concurrent writes than the leader accepts, on slow disks.
#[test]
#[ignore = "slow"]
fn user_writes_do_not_starve_lease_renewals() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(3, |place| {
            place.disk().set_speed(Some(4096 * 10)); // an fsync takes at least 100 ms
            start(place)
        });
        completes_within(sim, 40, async move |run: Run<Store>| -> Result {
            store_on(&run, 0).put("founded", "").await?;
            let owner = store_on(&run, (leader(&run).await + 1) % 3);
            let fences = Shared::<BTreeSet<u64>>::default();
            let recorded = fences.clone();
            owner.lease("job").spawn(async move |lease| {
                recorded.with(|fences| fences.insert(lease.fence()));
                pending().await
            });
            for task in 0..300 {
                let run = run.clone();
                let owner = owner.clone();
                run.clone().spawn(async move {
                    while !run.is_over() {
                        match owner.put(format!("{task}"), "").await {
                            Ok(_) | Err(StoreError::Busy | StoreError::Unknown) => {}
                            Err(error) => return Err(error.into()),
                        }
                    }
                    Ok(())
                });
            }
            run.sleep(Duration::from_secs(20)).await;
            assert_eq!(fences.with(|fences| fences.len()), 1, "the node must keep its lease");
            Ok(())
        });
    });
}

/// The leader leaves, and the lease holder stops before a new leader is elected.
#[test]
fn stopping_node_releases_its_lease_even_without_a_leader() {
    Scripted::on(3, start).within(60, async move |run| {
        store_on(&run, 0).put("founded", "").await?;
        let at = leader(&run).await;
        let [owner, next] = [1, 2].map(|next| run.node((at + next) % 3).expect("the node is running"));
        let work = Shared::<u32>::default();
        for node in [&owner, &next] {
            let work = work.clone();
            StoreHandle::from(node.clone()).lease("job").duration(Duration::from_secs(30)).spawn(
                async move |_lease| {
                    work.with(|work| *work += 1);
                    pending().await
                },
            );
            run.sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(work.get(), 1);
        run.node(at).expect("the node is running").stop().await?;
        wait_while(run.cluster().world(), Duration::from_millis(10), || owner.view().len() == 3).await;
        owner.stop().await?;
        run.start(at);
        run.sleep(Duration::from_secs(10)).await;
        assert_eq!(work.get(), 2, "the other node must take over before the lease expires");
        Ok(())
    });
}

/// Kills the leader at random moments while a follower writes. The follower must find the outcomes in its own
/// log, and retry the writes that were lost.
#[test]
#[ignore = "slow"]
fn leader_failure_leaves_few_writes_with_an_unknown_outcome() {
    let all = Shared::<u64>::default();
    let unknown = Shared::<u64>::default();
    seeds(2).check(|sim: &mut Sim<Store>| {
        sim.joining(3, |place| {
            place.disk().set_speed(Some(4096 * 50)); // an fsync takes 20 ms
            start(place)
        });
        let all = all.clone();
        let unknown = unknown.clone();
        completes_within(sim, 120, async move |run: Run<Store>| -> Result {
            store_on(&run, 0).put("founded", "").await?;
            for round in 0..8 {
                let at = leader(&run).await;
                let store = store_on(&run, (at + 1) % 3);
                let put = |number| store.put(format!("{round}/{number}"), "").if_version(0).into_future();
                let fail = async {
                    run.sleep(Duration::from_millis(run.below(100))).await;
                    run.kill(at);
                };
                for written in join(join_all((0..10).map(put)), fail).await.0 {
                    all.with(|all| *all += 1);
                    match written {
                        Ok(_) => {}
                        Err(StoreError::Unknown) => unknown.with(|unknown| *unknown += 1),
                        Err(error) => panic!("an uncontended write failed: {error}"),
                    }
                }
                run.start(at);
                run.sleep(Duration::from_secs(2)).await;
            }
            Ok(())
        });
    });
    let all = all.get();
    let unknown = unknown.get();
    // A few outcomes stay unknown: those of writes that reached the leader just before it could report their
    // position.
    assert!(unknown * 10 < all, "{unknown} of {all} writes are in doubt");
}

/// Stops the nodes one at a time or all at once, as a deployment does.
#[test]
#[ignore = "slow"]
fn graceful_stop_warns_only_of_a_lost_quorum() {
    seeds(2).check(|sim: &mut Sim<Store>| {
        let at_once = sim.seed().is_multiple_of(2);
        sim.joining(3, start);
        completes_within(sim, 20, async move |run: Run<Store>| -> Result {
            store_on(&run, 0).put("founded", "").await?;
            run.sleep(Duration::from_millis(run.below(2000))).await;
            logs::capture();
            let stops = [0, 1, 2].map(|at| {
                let node = run.node(at).expect("the node is running");
                let run = run.clone();
                async move {
                    run.sleep(Duration::from_millis(if at_once { 0 } else { at as u64 * 3000 })).await;
                    node.stop().await
                }
            });
            for stopped in join_all(stops).await {
                stopped?;
            }
            // One after another, the second stop leaves the third node without a quorum.
            assert_eq!(logs::count("WARN"), usize::from(!at_once));
            (0..3).for_each(|at| run.start(at));
            Ok(())
        });
    });
}

/// A partitioned leader appends writes, and a new leader is elected without them. They must all be retried as
/// soon as the partition heals, not only once new entries reach their indexes.
#[test]
#[ignore = "slow"]
fn unreplicated_writes_of_a_deposed_leader_are_retried() {
    Scripted::on(3, start).seeds(2).within(30, async move |run| {
        let ends = Shared::<u64>::default();
        let node = run.node(0).expect("the node is running");
        StoreHandle::from(node.clone()).put("founded", "").await?;
        let at = leader(&run).await;
        let others = [(at + 1) % 3, (at + 2) % 3].map(MachineId);
        run.apply(&Fault::partition([MachineId(at)], others))?;
        for number in 0..200 {
            let run = run.clone();
            let ends = ends.clone();
            run.clone().spawn(async move {
                store_on(&run, at).put(format!("key/{number}"), "").await?;
                ends.with(|ends| *ends += 1);
                Ok(())
            });
        }
        run.sleep(Duration::from_millis(3500)).await;
        run.apply(&Fault::Heal)?;
        run.sleep(Duration::from_secs(3)).await;
        assert_eq!(ends.get(), 200, "every write must complete");
        Ok(())
    });
}

/// Six nodes with `expect(3)` start in two partitions, and each side bootstraps a store. After the partition
/// heals, only one store keeps serving. The other one refuses calls even after the first has stopped.
#[test]
#[ignore = "slow"]
fn only_one_store_keeps_serving_when_two_meet() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(6, |place: &Place| -> Builder<Store> {
            let group = place.node() / 3 * 3;
            let seeds: Vec<String> =
                (0..=group).step_by(3).map(|node| format!("127.0.0.{}:4000", node + 1)).collect();
            let disk = place.runtime().disk("store".as_ref()).expect("simulated disks always open");
            devts::join(seeds, Store::on(disk)).expect(3)
        });
        sim.cold_start();
        let all = all_compete(sim, 6);
        completes_within(sim, 120, async move |run: Run<Store>| -> Result {
            let groups = [[0, 1, 2], [3, 4, 5]].map(|group| group.map(MachineId));
            run.apply(&Fault::partition(groups[0], groups[1]))?;
            let owners = async |time| {
                all.with(|work| work.owners.clear());
                run.sleep(Duration::from_secs(time)).await;
                all.with(|work| work.owners.len())
            };
            run.sleep(Duration::from_secs(10)).await;
            assert_eq!(owners(5).await, 2, "each side must have bootstrapped a store");
            run.apply(&Fault::Heal)?;
            run.sleep(Duration::from_secs(60)).await;
            assert_eq!(owners(10).await, 1, "only one store may keep serving");
            for at in [0, 3] {
                let known = status(&run.node(at).expect("the node is running")).await;
                let leaders =
                    known.iter().filter(|(_, status)| status.as_ref().is_ok_and(|status| status.leads));
                assert_eq!(leaders.count(), 1);
            }
            let first = all.with(|work| work.owner) / 3 * 3;
            for at in first..first + 3 {
                run.node(at).expect("the node is running").stop().await?;
            }
            assert_eq!(store_on(&run, 3 - first).put("a", "1").await, Err(StoreError::NoMajority));
            (first..first + 3).for_each(|at| run.start(at));
            Ok(())
        });
    });
}

/// The holder's host is suspended for longer than the lease, and its monotonic clock does not count all of
/// that time. The work must not run again once another node holds the lease. A jump of the wall clock alone
/// must not end the lease.
#[test]
#[ignore = "slow"]
fn suspended_holder_does_not_resume_its_work() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(90));
        let all = all_compete(sim, 3);
        check_mutual_exclusion(sim, &all);
        sim.workload(async move |run: Run<Store>| -> Result {
            run.sleep(Duration::from_secs(10)).await;
            let (owner, fence) = all.with(|work| (work.owner, work.fence));
            let node = MachineId(owner);
            run.apply(&Fault::WallJump { node, by_ms: 3_600_000 })?;
            run.sleep(Duration::from_secs(15)).await;
            assert_eq!(all.with(|work| work.fence), fence, "the lease must survive a jump of the wall clock");

            run.apply(&Fault::Pause { node, time: Duration::from_secs(14) })?;
            run.apply(&Fault::ClockRate { node, per_mille: -500 })?;
            run.sleep(Duration::from_millis(13_900)).await;
            assert!(all.with(|work| work.fence > fence), "another node must take over");
            run.apply(&Fault::ClockRate { node, per_mille: 0 })?;
            run.apply(&Fault::WallJump { node, by_ms: 7_000 })?;
            Ok(())
        });
    });
}

/// All disks become slow, as during a backup of the hosts. Nothing has failed, so the leader and the lease
/// holder must not change.
#[test]
#[ignore = "slow"]
fn slow_disks_cause_no_election_and_no_lease_loss() {
    Scripted::on(3, start).within(150, async move |run| {
        logs::capture();
        let all = Shared::<Work>::default();
        for at in 0..3 {
            let all = all.clone();
            let node = run.node(at).expect("the node is running");
            StoreHandle::from(node.clone()).lease("job").spawn(async move |lease| {
                loop {
                    all.with(|work| (work.fence, work.steps) = (lease.fence(), work.steps + 1));
                    node.sleep(Duration::from_secs(1)).await;
                }
            });
        }
        run.sleep(Duration::from_secs(20)).await;
        let term = async || -> Result<u64> {
            let known = status(&run.node(0).expect("the node is running")).await.into_iter();
            Ok(known.filter_map(|(_, status)| Some(status.ok()?.term)).max().unwrap_or(0))
        };
        let before = term().await?;
        let fence = all.with(|work| work.fence);
        for at in 0..3 {
            // An fsync takes a second.
            run.cluster().machine(at).expect("the host exists").disk().set_speed(Some(4096));
        }
        run.sleep(Duration::from_secs(100)).await;
        assert_eq!((term().await?, all.with(|work| work.fence)), (before, fence));
        assert!(all.with(|work| work.steps) > 100);
        assert_eq!(logs::count("the store's disk is slow: a write took 1.0s"), 3);
        let node = run.node(0).expect("the node is running");
        assert!(node.why(node.id()).await?.to_string().contains("the store's disk is slow"));
        assert_eq!(logs::count("has lost writes that it had acknowledged"), 0);
        for at in 0..3 {
            run.cluster().machine(at).expect("the host exists").disk().set_speed(None);
        }
        Ok(())
    });
}

/// The holder is partitioned. Its clock runs slow and the others run fast, at the maximum slew rate of NTP.
#[test]
fn holder_with_a_slow_clock_stops_before_its_successor_starts() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(60));
        let all = all_compete(sim, 3);
        check_mutual_exclusion(sim, &all);
        sim.workload(async move |run: Run<Store>| -> Result {
            run.sleep(Duration::from_secs(10)).await;
            let (owner, fence) = all.with(|work| (work.owner, work.fence));
            for at in 0..3 {
                let per_mille = if at == owner { -83 } else { 83 };
                run.apply(&Fault::ClockRate { node: MachineId(at), per_mille })?;
            }
            run.sleep(Duration::from_millis(5000 + run.below(3000))).await;
            run.apply(&Fault::isolate(MachineId(owner), 3))?;
            run.sleep(Duration::from_secs(20)).await;
            assert!(all.with(|work| work.fence > fence), "another node must take over");
            Ok(())
        });
    });
}

/// The leader stops with many uncommitted writes. It still handles its followers' responses, so those writes
/// do not delay the stop.
#[test]
#[ignore = "slow"]
fn leader_stops_promptly_under_write_load() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(3, |place| {
            place.disk().set_speed(Some(4096 * 50)); // an fsync takes 20 ms
            start(place)
        });
        sim.cold_start();
        for task in 0..4 {
            sim.workload(async move |run: Run<Store>| -> Result {
                while !run.is_over() {
                    run.sleep(Duration::from_millis(1)).await;
                    let Some(node) = run.pick() else { continue };
                    match StoreHandle::from(node).put(format!("{task}"), "").await {
                        Ok(_) | Err(StoreError::Stopped | StoreError::Unknown) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                Ok(())
            });
        }
        completes_within(sim, 16, async move |run: Run<Store>| -> Result {
            for _ in 0..3 {
                run.sleep(Duration::from_secs(3)).await;
                let at = leader(&run).await;
                let node = run.node(at).expect("the node is running");
                let started = run.now();
                node.stop().await?;
                let took = run.now() - started;
                assert!(took < Duration::from_millis(500), "the leader took {took:?} to stop");
                run.sleep(Duration::from_secs(1)).await;
                run.start(at);
            }
            Ok(())
        });
    });
}

/// The follower resumes after its election timeout has passed, with the leader's heartbeats still in its
/// queue.
#[test]
#[ignore = "slow"]
fn paused_follower_does_not_trigger_an_election() {
    Scripted::on(3, start).seeds(4).within(40, async move |run| {
        store_on(&run, 0).put("founded", "").await?;
        let at = leader(&run).await;
        for number in 1..=6 {
            let node = MachineId((at + number) % 3);
            let time = Duration::from_millis(1500 + run.below(1000));
            if node.0 != at {
                run.apply(&Fault::Pause { node, time })?;
                run.sleep(Duration::from_secs(5)).await;
            }
        }
        for (id, status) in status(&run.node(at).expect("the node is running")).await {
            assert_eq!(status?.term, 1, "node {id} saw an unexpected election");
        }
        Ok(())
    });
}

/// The heartbeats queue behind a snapshot whose transfer takes longer than the election timeout.
#[test]
#[ignore = "slow"]
fn slow_snapshot_transfer_does_not_trigger_an_election() {
    Scripted::on(3, start).within(60, async move |run| {
        let store = store_on(&run, 0);
        store.put("founded", "").await?;
        let at = leader(&run).await;
        let away = (at + 1) % 3;
        let store = store_on(&run, at);
        run.kill(away);
        run.sleep(Duration::from_secs(2)).await;
        let mut last = 0;
        for number in 0..18 {
            last = store.put(format!("key/{}", number % 6), vec![0; 1 << 20]).await?;
        }
        run.apply(&slow_link(MachineId(at), MachineId(away), MILLISECOND, Some(1 << 20)))?;
        run.start(away);
        loop {
            run.sleep(Duration::from_millis(100)).await;
            let known = status(store.node()).await;
            for (id, status) in &known {
                let term = status.as_ref().map_or(1, |status| status.term);
                assert!(term <= 1, "node {id} saw an unexpected election");
            }
            if known.len() == 3
                && known.iter().all(|(_, status)| status.as_ref().is_ok_and(|status| status.applied >= last))
            {
                break;
            }
        }
        Ok(())
    });
}
