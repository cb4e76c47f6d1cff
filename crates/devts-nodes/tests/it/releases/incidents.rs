//! Opens the data that unusual events have left behind. `incidents.rs` of the writer describes each event.

use super::common::{DEADLINE, EVERY_MINUTE};
use super::standalone::{
    CHILDREN, Entries, POISON, long_note, start_kv, start_machine, start_notes, start_store,
};
use super::{absence, copy_to_disk, kept_id, name, run_lengths, samples};
use devts::Result;
use devts::rt::Runtime;
use devts::sim::{Machine as Host, Shared, World};
use devts_fixtures::{SECOND, try_with_world};
use devts_nodes::backup::{Backup, Backups};
use devts_nodes::queue::{Queues, QueuesHandle};
use devts_nodes::store::StoreError;
use devts_store::__private::SurveyRequest;
use std::fs;
use std::path::Path;

/// Runs a test on an empty host for the directory `incidents` of each sample since 0.1.3.
fn for_each_sample(test: impl AsyncFn(&World, &Host, &Path) -> Result) {
    for_each_sample_since(3, test);
}

/// Like [`for_each_sample`], for the samples since the release 0.1.`patch`.
fn for_each_sample_since(patch: u32, test: impl AsyncFn(&World, &Host, &Path) -> Result) {
    let mut samples = samples();
    samples.retain(|sample| (0..patch).all(|earlier| name(sample) != format!("0.1.{earlier}")));
    assert!(!samples.is_empty());
    for sample in samples {
        eprintln!("checking the sample of {}", name(&sample));
        // With the writer's random seed, new processes would get the ids of those in the sample.
        try_with_world(2, async |world| {
            let host = world.machine("n1");
            world.sleep(150 * SECOND).await; // by then every incident of the writer is over
            test(world, &host, &sample.join("incidents")).await
        });
    }
}

#[test]
fn skipped_command_stays_skipped() {
    for_each_sample(async |world, host, incidents| {
        let entries = async |host| -> Result<_> {
            Ok(start_machine::<Entries<false>>(host).await?.read(|entries| entries.0.clone()).await?)
        };
        copy_to_disk(&incidents.join("skipped-command"), host)?;
        assert_eq!(entries(host).await?, ["before", "after"]);

        // The Raft log still has the command, so it is the notes that keep it from being applied.
        let without_notes = world.machine("n2");
        copy_to_disk(&incidents.join("skipped-command"), &without_notes)?;
        Runtime::disk(&without_notes, "data/store".as_ref())?.remove("devts.notes")?;
        assert_eq!(entries(&without_notes).await?, ["before", POISON, "after"]);
        Ok(())
    });
}

#[test]
fn backup_with_a_long_record_is_restored_whole() {
    for_each_sample(async |_, host, incidents| {
        let backup = Backup::from_bytes(run_lengths::decode(&fs::read(incidents.join("long-record.rle"))?))?;
        let (engine, store) = start_notes(host).await?;
        Backups::new(store.node()).restore(&backup).await?;
        store.barrier().await?;
        // `assert_eq!` would print 16 MiB.
        assert!(engine.contents.get().notes == ["before", &long_note(), "after"]);
        Ok(())
    });
}

#[test]
fn index_that_a_restore_has_undone_stays_refused() {
    for_each_sample(async |_, host, incidents| {
        copy_to_disk(&incidents.join("restore"), host)?;
        let undone = fs::read_to_string(incidents.join("undone-index"))?.trim().parse()?;
        let (engine, store) = start_notes(host).await?;
        store.barrier().await?;
        assert_eq!(engine.contents.get().notes, ["kept", "later"]);
        assert!(matches!(store.applied_after(undone).await, Err(StoreError::Invalid { .. })));
        assert!(store.applied_after(0).await? > undone);
        Ok(())
    });
}

#[test]
fn diverged_replica_does_not_start() {
    for_each_sample(async |_, host, incidents| {
        copy_to_disk(&incidents.join("diverged"), host)?;
        let error = start_machine::<Entries<true>>(host).await.unwrap_err().to_string();
        assert!(error.contains("stopped with a state that differs from a majority's"), "{error}");
        Ok(())
    });
}

#[test]
fn refused_clones_do_not_start() {
    for_each_sample(async |_, host, incidents| {
        copy_to_disk(&incidents.join("cloned-store"), host)?;
        let error = start_store(host, &[]).await.unwrap_err().to_string();
        assert!(error.contains("has met another node with its disk"), "{error}");

        copy_to_disk(&incidents.join("cloned-kv"), host)?;
        let error = start_kv(host, &[]).await.unwrap_err().to_string();
        assert!(error.contains("the directory is a copy"), "{error}");
        Ok(())
    });
}

#[test]
fn reinstated_store_serves_and_keeps_its_count() {
    for_each_sample(async |_, host, incidents| {
        copy_to_disk(&incidents.join("reinstated"), host)?;
        let store = start_store(host, &[]).await?;
        assert_eq!(store.get("key").await?.unwrap().value, "reinstated");
        assert_eq!(store.node().request(store.node().id(), SurveyRequest {}).await?.reinstatements, 1);
        Ok(())
    });
}

#[test]
fn schedule_runs_the_times_that_a_clock_has_jumped_over() {
    for_each_sample(async |world, host, incidents| {
        copy_to_disk(&incidents.join("clock-jump"), host)?;
        let minutes = Shared::new(Vec::new());
        let report = minutes.clone();
        let schedule = start_store(host, &[]).await?.lease("schedule").schedule(EVERY_MINUTE, "UTC")?;
        schedule.spawn(async move |_, due| {
            report.with(|minutes| minutes.push(due.wall().as_secs() / 60 % 60));
            Ok(())
        });
        world.sleep(100 * SECOND).await;
        assert_eq!(minutes.get(), [3, 4]);
        Ok(())
    });
}

#[test]
fn interrupted_job_resumes_its_round() {
    for_each_sample(async |world, host, incidents| {
        copy_to_disk(&incidents.join("second-round"), host)?;
        let queues = QueuesHandle::from(start_machine::<Queues>(host).await?.node().clone());
        let parents = queues.queue::<u64>("parents");
        let children = queues.queue::<u64>("children");
        let two_rounds = 2 * CHILDREN.len() as u64;
        assert_eq!(children.stats().await?.ready, two_rounds);

        // The second round has pushed all of these children but the last.
        let queue = children.clone();
        parents.workers(1, async move |_| queue.push_all(CHILDREN.into_iter().chain([3])).await.map(drop));
        world.sleep(60 * SECOND).await;
        assert_eq!(parents.stats().await?.completed, 1);
        assert_eq!(children.stats().await?.ready, two_rounds + 1);
        Ok(())
    });
}

#[test]
fn killed_kv_keeps_its_deadlines_and_the_retentions_of_its_tombstones() {
    for_each_sample(async |world, host, incidents| {
        copy_to_disk(&incidents.join("killed-kv"), host)?;
        let kv = start_kv(host, &[]).await?;
        world.sleep(DEADLINE - Runtime::wall(host) - 2 * SECOND).await;
        assert_eq!(kv.get("shortened").await?.unwrap(), "value");
        world.sleep(4 * SECOND).await;
        assert_eq!(kv.scan("").await?, [("moved".into(), "value".into())]);

        // Only the retention of a rename lets its tombstone disappear from such a small map.
        let keys = ["deleted", "revoked", "unverified", "renamed"];
        let has_tombstone = kv.inspect(move |map, _| keys.map(|key| map.entry(key).is_some())).await?;
        assert_eq!(has_tombstone, [true, true, true, false]);
        Ok(())
    });
}

#[test]
fn kept_id_stays_the_id_of_its_node() {
    for_each_sample_since(4, async |_, host, incidents| {
        copy_to_disk(&incidents.join("kept-id"), host)?;
        let id = fs::read_to_string(incidents.join("node-id"))?.trim().parse()?;
        assert_eq!(kept_id::start(host).await?, id);
        Ok(())
    });
}

#[test]
fn summaries_of_emitters_reveal_the_events_that_a_node_has_missed() {
    for_each_sample_since(6, async |world, host, incidents| {
        copy_to_disk(&incidents.join("missed-emitters"), host)?;
        absence::start_witness(host).await?;
        let counter = absence::start_counter(host).await?;
        world.sleep(60 * SECOND).await;
        // The summary of the other emitter shows that its event does not concern the counter.
        let (count, gaps) = counter.with(|counter, _| (counter.count, counter.gaps.clone())).await?;
        assert_eq!((count, gaps.len(), gaps.first()), (0, 1, Some(&(1..=absence::MISSED))));
        Ok(())
    });
}
