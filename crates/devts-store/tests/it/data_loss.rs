//! Tests of `Store` disks that have lost data, because they were restored from old copies or disk images.

use devts::Result;
use devts::rt::Runtime;
use devts::sim::{Faults, Machine, Run, Shared, Sim, seeds};
use devts_fixtures::disks::{Image, image_of, put_back};
use devts_fixtures::logs;
use devts_fixtures::store::download;
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::stores::{leader, start, store_on};
use devts_fixtures::store::workload::{Scripted, completes_within};
use devts_nodes::backup::Backups;
use devts_store::__private::{Role, StoreOverview, status_within};
use devts_store::{RemoteStore, Store, StoreHandle, status};
use std::time::Duration;

fn host(run: &Run<Store>, at: usize) -> Machine {
    run.cluster().machine(at).expect("the host exists")
}

/// Lets a node that halts with an error stay down, instead of failing the simulation.
fn expect_halts(run: &Run<Store>) {
    run.cluster().restart_if(|_, error| {
        assert!(matches!(error.downcast_ref(), Some(devts::errors::StopError::Failed { .. })), "{error}");
        false
    });
}

async fn put(run: &Run<Store>, at: usize, value: &str) -> Result {
    Ok(store_on(run, at).put("a", value).await.map(drop)?)
}

async fn get(run: &Run<Store>, at: usize) -> Result<String> {
    let found = store_on(run, at).get("a").await?;
    Ok(String::from_utf8(found.expect("the key was written").value.to_vec())?)
}

/// The leader's match index is ahead of the restored disk. If it dismissed that node's responses as delayed,
/// the store would silently lose a voter.
#[test]
#[ignore = "slow"]
fn leader_repairs_a_follower_that_lost_its_log_tail() {
    Scripted::on(3, start).seeds(2).within(60, async move |run| {
        logs::capture();
        run.sleep(Duration::from_secs(5)).await;
        put(&run, 0, "1").await?;
        let leads = leader(&run).await;
        let at = (leads + 1) % 3;
        let other = (leads + 2) % 3;
        run.sleep(Duration::from_secs(1)).await;
        run.kill(at);
        let old = image_of(&host(&run, at));
        run.start(at);
        run.sleep(Duration::from_secs(5)).await;
        for number in 2..10 {
            put(&run, at, &number.to_string()).await?;
        }
        run.sleep(Duration::from_secs(1)).await;
        run.kill(at);
        put_back(&host(&run, at), &old)?;
        run.start(at);
        run.sleep(Duration::from_secs(3)).await;
        assert_eq!(get(&run, at).await?, "9");
        assert_eq!(logs::count("has lost writes that it had acknowledged"), 1);
        run.kill(other);
        put(&run, leads, "10").await?;
        run.start(other);
        Ok(())
    });
}

/// The line with which a node reports that its own disk is an old copy.
const NOTICED: &str = "holds less than it had acknowledged";
const VOTES_AGAIN: &str = "has caught up, and votes again";

/// Writes a key, takes an image of a follower's disk, and writes the key again. Returns the leader, that
/// follower, the third node and the image.
async fn outdated_image(run: &Run<Store>) -> Result<(usize, usize, usize, Image)> {
    logs::capture();
    run.sleep(Duration::from_secs(5)).await;
    put(run, 0, "old").await?;
    run.sleep(Duration::from_secs(1)).await;
    let leads = leader(run).await;
    let restored = (leads + 1) % 3;
    let image = image_of(&host(run, restored));
    put(run, leads, "newer").await?;
    Ok((leads, restored, (leads + 2) % 3, image))
}

#[test]
fn voter_on_an_old_copy_notices_even_if_only_the_leader_knows() {
    Scripted::on(3, start).seeds(2).within(60, async move |run| {
        let (leads, restored, other, image) = outdated_image(&run).await?;
        run.kill(other);
        put(&run, leads, "newest").await?;
        run.kill(restored);
        put_back(&host(&run, restored), &image)?;
        run.start(restored);
        run.sleep(Duration::from_secs(5)).await;
        assert_eq!([NOTICED, VOTES_AGAIN].map(logs::count), [1, 1]);
        run.kill(leads);
        run.start(other);
        run.sleep(Duration::from_secs(5)).await;
        assert_eq!(get(&run, other).await?, "newest");
        run.start(leads);
        Ok(())
    });
}

/// The restored voter and the lagging one form a quorum, but only the absent leader has the last write. No
/// process survives that could remember what the restored voter had acknowledged.
#[test]
#[ignore = "slow"]
fn voter_on_an_old_copy_does_not_help_to_elect_a_lagging_node() {
    Scripted::on(3, start).seeds(2).within(90, async move |run| {
        let (leads, restored, lagging, image) = outdated_image(&run).await?;
        run.sleep(Duration::from_secs(2)).await;
        run.kill(lagging);
        put(&run, leads, "newest").await?;
        run.kill(leads);
        run.kill(restored);
        put_back(&host(&run, restored), &image)?;
        run.start(restored);
        run.start(lagging);
        run.sleep(Duration::from_secs(10)).await;
        assert!(get(&run, lagging).await.is_err(), "a leader without the last write was elected");
        assert_eq!([NOTICED, VOTES_AGAIN].map(logs::count), [1, 0]);
        let node = run.node(restored).expect("the node is running");
        let voters = status(&node).await.into_iter().filter(|(_, status)| status.as_ref().unwrap().votes);
        assert_eq!(voters.count(), 1);
        let overviews = StoreOverview::of_all(&status_within(&node, Duration::from_secs(2)).await);
        assert_eq!(Vec::from_iter(overviews[0].replicas.iter().map(|row| row.role)), [Role::Voter; 3]);
        run.start(leads);
        run.sleep(Duration::from_secs(10)).await;
        assert_eq!(get(&run, restored).await?, "newest");
        assert_eq!(logs::count(VOTES_AGAIN), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn crashes_and_power_losses_are_not_mistaken_for_an_old_copy() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        logs::capture();
        sim.joining(3, start);
        sim.faults(Faults::all());
        must_recover(sim);
        sim.always("no node suspects its disk", || logs::count(NOTICED) == 0);
        sim.workload(async move |run: Run<Store>| {
            while !run.is_over() {
                run.sleep(Duration::from_millis(100)).await;
                if let Some(node) = run.pick() {
                    _ = StoreHandle::from(node).put("a", "1").await;
                }
            }
            Ok(())
        });
    });
}

#[test]
#[ignore = "slow"]
fn store_is_recovered_if_an_old_copy_leaves_it_without_a_quorum() {
    Scripted::on(3, start).within(60, async move |run| {
        let (lost, restored, intact, image) = outdated_image(&run).await?;
        run.sleep(Duration::from_secs(2)).await;
        for (at, image) in [(lost, Image::new()), (restored, image)] {
            run.kill(at);
            put_back(&host(&run, at), &image)?;
            run.start(at);
        }
        run.sleep(Duration::from_secs(5)).await;
        let backups = Backups::new(store_on(&run, restored).node());
        let plan = backups.plan_recovery().await?.remove(0);
        assert_eq!(plan.source().0, store_on(&run, intact).node().id());
        backups.recover(&plan).await?;
        assert_eq!(get(&run, lost).await?, "newer");
        Ok(())
    });
}

/// Two nodes without the latest writes form a quorum. The third node, which has those writes, must not
/// silently discard them.
#[test]
#[ignore = "slow"]
fn node_stops_instead_of_discarding_committed_entries() {
    Scripted::on(3, start).seeds(2).within(60, async move |run| {
        logs::capture();
        expect_halts(&run);
        run.sleep(Duration::from_secs(5)).await;
        put(&run, 0, "1").await?;
        run.sleep(Duration::from_secs(1)).await;
        let leads = leader(&run).await;
        let at = (leads + 1) % 3;
        let away = (leads + 2) % 3;
        let old = image_of(&host(&run, at));
        run.kill(away);
        for number in 2..6 {
            put(&run, leads, &number.to_string()).await?;
        }
        run.sleep(Duration::from_secs(1)).await;
        run.kill(leads);
        run.kill(at);
        put_back(&host(&run, at), &old)?;
        run.start(at);
        run.start(away);
        run.sleep(Duration::from_secs(5)).await;
        put(&run, at, "other").await?;
        run.start(leads);
        run.sleep(Duration::from_secs(5)).await;
        assert_eq!(logs::count("This node stops to avoid serving inconsistent results"), 1);
        assert!(run.node(leads).is_none());
        assert_eq!(get(&run, away).await?, "other");
        Ok(())
    });
}

/// Three hosts are restored from images taken at different times. The newest image contains all writes of the
/// other two, and must win.
#[test]
#[ignore = "slow"]
fn hosts_restored_from_different_images_converge_on_the_newest() {
    seeds(3).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        let large = sim.random().is_multiple_of(2);
        completes_within(sim, 60, async move |run: Run<Store>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let mut images = Vec::new();
            let mut number = 0;
            for at in 0..3 {
                for _ in 0..30 {
                    number += 1;
                    let value = if large { vec![number; 300_000] } else { vec![number] };
                    store_on(&run, 0).put(format!("key/{}", number % 10), value).await?;
                }
                run.sleep(Duration::from_secs(1)).await;
                images.push(image_of(&host(&run, at)));
            }
            (0..3).for_each(|at| run.kill(at));
            for (at, image) in images.iter().enumerate() {
                put_back(&host(&run, at), image)?;
                run.start(at);
            }
            run.sleep(Duration::from_secs(10)).await;
            for at in 0..3 {
                let store = store_on(&run, at);
                let found = store.scan("key/").await?;
                let values: Vec<u8> = found.iter().map(|(_, found)| found.value[0]).collect();
                assert_eq!(values, [90, 81, 82, 83, 84, 85, 86, 87, 88, 89], "node {at}");
                store.put("after", "1").await?;
            }
            Ok(())
        });
    });
}

/// Two nodes are rolled back to the same moment and commit a new write. The third has a different write with
/// the same index and term, which Raft itself cannot detect.
#[test]
#[ignore = "slow"]
fn node_stops_when_its_map_diverges_from_the_majority() {
    let compared = Shared::<usize>::default();
    let seen = compared.clone();
    seeds(2).check(move |sim: &mut Sim<Store>| {
        let compared = compared.clone();
        sim.joining(3, start);
        completes_within(sim, 90, async move |run: Run<Store>| -> Result {
            logs::capture();
            expect_halts(&run);
            run.sleep(Duration::from_secs(5)).await;
            put(&run, 0, "1").await?;
            run.sleep(Duration::from_secs(1)).await;
            (0..3).for_each(|at| run.kill(at));
            let old = [1, 2].map(|at| image_of(&host(&run, at)));
            (0..3).for_each(|at| run.start(at));
            run.sleep(Duration::from_secs(5)).await;
            put(&run, 0, "first").await?;
            run.sleep(Duration::from_secs(1)).await;
            (0..3).for_each(|at| run.kill(at));
            for (at, old) in [1, 2].into_iter().zip(&old) {
                put_back(&host(&run, at), old)?;
                run.start(at);
            }
            run.sleep(Duration::from_secs(5)).await;
            put(&run, 1, "second").await?;
            run.start(0);
            run.sleep(Duration::from_secs(8)).await;
            assert!(run.node(0).is_none(), "the diverged node must stop");
            compared.with(|compared| *compared += logs::count("differs from that of this node"));
            assert_eq!(get(&run, 2).await?, "second");
            Ok(())
        });
    });
    assert!(seen.get() > 0, "no simulation produced two writes at the same log position");
}

/// All disks are lost, and one of the new disks contains a backup.
#[test]
#[ignore = "slow"]
fn new_store_is_restored_from_a_backup_on_one_node() {
    Scripted::on(3, start).seeds(2).within(60, async move |run| {
        run.sleep(Duration::from_secs(5)).await;
        put(&run, 0, "1").await?;
        let node = run.node(1).expect("the node is running");
        let backup =
            download(RemoteStore::new(&node, run.node(2).expect("the node is running").id())).await?;
        let last = StoreHandle::from(node).put("b", "later").await?;
        (0..3).for_each(|at| run.kill(at));
        for at in 0..3 {
            put_back(&host(&run, at), &Image::new())?;
            if at == 1 {
                let machine = run.cluster().machine(at).expect("the host exists");
                let file = Runtime::disk(&machine, "store".as_ref())?.open("backup")?;
                file.write_at(0, &backup)?;
                file.sync()?;
            }
            run.start(at);
        }
        run.sleep(Duration::from_secs(5)).await;
        for at in 0..3 {
            assert_eq!(get(&run, at).await?, "1");
        }
        let store = store_on(&run, 2);
        assert_eq!(store.get("b").await?, None);
        assert!(store.put("b", "new").await? > last, "fencing tokens must increase across a restore");
        Ok(())
    });
}
