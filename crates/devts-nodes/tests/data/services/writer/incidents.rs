//! The directory `incidents`, which samples have since 0.1.3: the data that only unusual events leave behind.
//!
//! Many of these events stop a node or replace its data, so each has a simulation of its own.

use crate::common::{DEADLINE, EVERY_MINUTE, SECOND};
use crate::standalone::{
    CHILDREN, Entries, POISON, PORT, UNLUCKY, long_note, start_kv, start_machine, start_notes, start_store,
    store_on,
};
use crate::{export, run_lengths};
use devts::rt::Runtime;
use devts::sim::{Fault, Machine as Host, Shared, World};
use devts::{Error, Process, Result};
use devts_nodes::backup::Backups;
use devts_nodes::queue::{Queues, QueuesHandle, Retry};
use devts_nodes::store::{Machine, StoreError, StoreHandle};
use std::fs;
use std::future::pending;
use std::path::Path;

const HOUR_MS: i64 = 3_600_000;

pub(crate) fn write(directory: &Path) -> Result {
    fs::create_dir(directory)?;
    let undone_index = directory.join("undone-index");
    simulate(&directory.join("restore"), async |world| undo_command(world, &undone_index).await)?;
    simulate(&directory.join("skipped-command"), skip_command)?;
    simulate(&directory.join("diverged"), diverge)?;
    simulate(&directory.join("cloned-store"), clone_store)?;
    simulate(&directory.join("cloned-kv"), clone_kv)?;
    simulate(&directory.join("reinstated"), reinstate)?;
    simulate(&directory.join("clock-jump"), jump_clock)?;
    simulate(&directory.join("second-round"), interrupt_second_round)?;
    simulate(&directory.join("killed-kv"), write_without_checkpoint)?;
    #[cfg(not(feature = "before_0_1_4"))]
    simulate(&directory.join("kept-id"), async |world| keep_id(world, &directory.join("node-id")).await)?;
    #[cfg(not(feature = "before_0_1_6"))]
    simulate(&directory.join("missed-emitters"), miss_emitters)?;

    let world = World::new(1);
    let backup = world.block_on(back_up_long_record(&world))??;
    Ok(fs::write(directory.join("long-record.rle"), run_lengths::encode(&backup))?)
}

/// Runs an incident, and exports the data of the host that it returns.
fn simulate(directory: &Path, incident: impl AsyncFnOnce(&World) -> Result<Host>) -> Result {
    let world = World::new(1);
    world.block_on(async {
        let host = incident(&world).await?;
        world.sleep(5 * SECOND).await;
        export(&host, directory)
    })?
}

/// Leaves a gap in the history of a disk machine, and stores an index in that gap in `receipt`.
async fn undo_command(world: &World, receipt: &Path) -> Result<Host> {
    let host = world.machine("n1");
    let (_, store) = start_notes(&host).await?;
    store.apply("kept".into()).await?;
    let kept = store.applied_after(0).await?;
    let backups = Backups::new(store.node());
    let backup = backups.take().await?;
    store.apply("undone".into()).await?;
    fs::write(receipt, format!("{}\n", store.applied_after(kept).await?))?;
    backups.replace(&backup).await?;
    store.apply("later".into()).await?;
    Ok(host)
}

async fn skip_command(world: &World) -> Result<Host> {
    let start = async |host: &Host, skip: &str| -> Result<StoreHandle<Entries<true>>> {
        let process = Process::from_vars([("DEVTS_SKIP", skip)])?.with_runtime(host.clone());
        Ok(process.join(store_on(host)?.machine()).await?.into())
    };
    let host = world.machine("n1");
    let store = start(&host, "").await?;
    store.apply("before".into()).await?;
    store.apply(POISON.into()).await.expect_err("the command panics");
    let error = store.node().stopped().await.expect_err("the command stops the node").to_string();
    let advice = error.split_once("DEVTS_SKIP=").and_then(|(_, rest)| rest.split_once('.'));
    let (id, _) = advice.ok_or_else(|| Error::msg(format!("the error names no command: {error}")))?;

    world.take_panics();
    world.apply(&Fault::kill(host.id()))?;
    let host = host.start();
    start(&host, id).await?.apply("after".into()).await?;
    Ok(host)
}

async fn diverge(world: &World) -> Result<Host> {
    async fn start<M: Machine>(host: &Host) -> Result<StoreHandle<M>> {
        let node = devts::join("n1:4000,n2:4000,n3:4000", store_on(host)?.machine()).expect(3).bind(PORT);
        Ok(node.runtime(host.clone()).await?.into())
    }
    let [first, second, third] = ["n1", "n2", "n3"].map(|name| world.machine(name));
    let (correct, _, buggy) = futures_util::future::try_join3(
        start::<Entries<false>>(&first),
        start::<Entries<false>>(&second),
        start::<Entries<true>>(&third),
    )
    .await?;
    correct.apply(UNLUCKY.into()).await?;
    buggy.node().stopped().await.expect_err("the majority has another state");
    Ok(third)
}

async fn clone_store(world: &World) -> Result<Host> {
    let original = world.machine("n1");
    start_store(&original, &[]).await?.put("key", "value").await?;
    let clone = clone_host(world, &original)?;
    start_store(&clone, &["n1:4000"]).await.expect_err("the original is running");
    Ok(clone)
}

async fn clone_kv(world: &World) -> Result<Host> {
    let original = world.machine("n1");
    start_kv(&original, &[]).await?.put("key", "value").await?;
    let clone = clone_host(world, &original)?;
    start_kv(&clone, &["n1:4000"]).await.expect_err("the original is running");
    Ok(clone)
}

fn clone_host(world: &World, original: &Host) -> Result<Host> {
    let clone = world.machine("clone");
    for name in original.disk().list() {
        clone.disk().open(&name)?.append(&crate::read(original, &name)?)?;
    }
    Ok(clone)
}

/// Lets a store yield to one with a longer Raft log, and reinstates it after the other store has died.
async fn reinstate(world: &World) -> Result<Host> {
    let [rival_host, host] = ["n1", "n2"].map(|name| world.machine(name));
    let rival = start_store(&rival_host, &[]).await?;
    for _ in 0..4 {
        rival.put("key", "rival").await?;
    }
    rival.node().stop().await?;
    let store = start_store(&host, &[]).await?;
    store.put("key", "reinstated").await?;
    start_store(&rival_host, &["n2:4000"]).await?;
    world.sleep(5 * SECOND).await;
    assert_eq!(store.get("key").await, Err(StoreError::NoMajority));

    world.apply(&Fault::kill(rival_host.id()))?;
    world.sleep(10 * SECOND).await;
    assert_eq!(Backups::new(store.node()).reinstate().await?.len(), 1);
    Ok(host)
}

/// Runs a schedule for the minutes 1, 61 and 2, so that the minutes 3 to 60 are skipped and still to come.
async fn jump_clock(world: &World) -> Result<Host> {
    let host = world.machine("n1");
    let store = start_store(&host, &[]).await?;
    store.lease("schedule").schedule(EVERY_MINUTE, "UTC")?.spawn(async |_, _| Ok(()));
    for (pause, by_ms) in [(65, HOUR_MS), (10, -HOUR_MS)] {
        world.sleep(pause * SECOND).await;
        world.apply(&Fault::WallJump { node: host.id(), by_ms })?;
    }
    world.sleep(50 * SECOND).await;
    Ok(host)
}

/// Leaves a job that has pushed its children, has postponed itself, and has pushed them again.
async fn interrupt_second_round(world: &World) -> Result<Host> {
    let host = world.machine("n1");
    let queues = QueuesHandle::from(start_machine::<Queues>(&host).await?.node().clone());
    let parents = queues.queue::<u64>("parents");
    let children = queues.queue::<u64>("children");
    let is_postponed = Shared::new(false);
    parents.workers(1, async move |_| {
        children.push_all(CHILDREN).await?;
        if is_postponed.get() {
            return pending().await;
        }
        is_postponed.set(true);
        Result::<()>::Err(Retry::after(SECOND).into())
    });
    parents.push(0).await?;
    Ok(host)
}

/// Leaves a TTL whose deadline follows only from a time record, and tombstones with each kind of retention.
async fn write_without_checkpoint(world: &World) -> Result<Host> {
    let host = world.machine("n1");
    let kv = start_kv(&host, &[]).await?;
    world.sleep(60 * SECOND).await;
    let ttl = DEADLINE - Runtime::wall(&host);
    // The timestamp of this entry keeps its first deadline.
    kv.create("shortened", "value").ttl(100 * ttl).await?;
    kv.touch("shortened", ttl).await?;
    for key in ["deleted", "revoked", "renamed"] {
        kv.put(key, "value").ttl(100 * ttl).await?;
    }
    kv.delete("deleted").await?;
    kv.revoke(["revoked"]).await?;
    kv.revoke(["unverified"]).await?;
    assert!(kv.node().with(|kv, cx| kv.rename("renamed", "moved", cx)).await??);
    Ok(host)
}

/// Leaves the directory of a kept id, and stores that id in `receipt`.
#[cfg(not(feature = "before_0_1_4"))]
async fn keep_id(world: &World, receipt: &Path) -> Result<Host> {
    let host = world.machine("n1");
    fs::write(receipt, format!("{}\n", crate::kept_id::start(&host).await?))?;
    Ok(host)
}

/// Lets two emitters come and go while a counter is down. Once their events have expired, only the summaries
/// in the journal of a witness say what they have emitted.
#[cfg(not(feature = "before_0_1_6"))]
async fn miss_emitters(world: &World) -> Result<Host> {
    use crate::absence::{Count, FORGET_AFTER, MISSED, Unrelated};
    use crate::absence::{start_counter, start_emitter, start_witness};

    let host = world.machine("n1");
    let witness = start_witness(&host).await?;
    start_counter(&host).await?.stop().await?;
    world.sleep(SECOND).await;

    let relevant = start_emitter(&world.machine("n2")).await?;
    let irrelevant = start_emitter(&world.machine("n3")).await?;
    for _ in 0..MISSED {
        relevant.emit(Count).await?;
    }
    irrelevant.emit(Unrelated).await?;
    world.sleep(SECOND).await;
    relevant.stop().await?;
    irrelevant.stop().await?;
    world.sleep(6 * FORGET_AFTER).await;
    witness.stop().await?; // its last checkpoint drops the events
    Ok(host)
}

async fn back_up_long_record(world: &World) -> Result<Vec<u8>> {
    let (engine, store) = start_notes(&world.machine("n1")).await?;
    store.apply("before".into()).await?;
    // The note is too long for a command.
    engine.contents.with(|contents| contents.notes.push(long_note()));
    store.apply("after".into()).await?;
    Ok(Backups::new(store.node()).take().await?.into_bytes().into())
}
