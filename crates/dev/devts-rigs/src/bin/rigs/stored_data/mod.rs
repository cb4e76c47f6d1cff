//! `stored-data OLD_BINARY OLD_DEVTS NEW_DEVTS`: an unchanged program keeps its data through an upgrade.
//!
//! Three instances of the old binary write every kind of stored data, and are killed. This version must find
//! all of it in the same directories, and must restore the backups of the old instances. Finally the
//! instances are [upgraded one by one](rolling), under writes to a disk machine. The exit code is 0 if
//! nothing is missing.
//!
//! `.ci/upgrade` builds the old binary from this same source, which may therefore use only the API of the
//! release.

mod nodes;
mod notes;
mod program;
mod rolling;

use crate::parent::{
    await_empty_cluster, call_everywhere, devts_command, require, retry, secure, with_fleet,
};
use crate::{Rig, child};
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::{Child, Fleet};
use std::process::Termination;

pub(crate) const RIG: Rig =
    Rig { name: "stored-data", arguments: "OLD_BINARY OLD_DEVTS NEW_DEVTS", main: || main().report() };

const INSTANCES: usize = 3;

/// The programs of one version.
#[derive(Clone, Copy)]
struct Version<'a> {
    rigs: &'a str,
    devts: &'a str,
    /// Whether instances with empty directories wait for `devts init` or a restore.
    waits_when_empty: bool,
}

fn main() -> Result {
    match &Vec::from_iter(std::env::args())[..] {
        [_, _, flag] if flag == child::FLAG => program::run(),
        [new, _, old, old_devts, new_devts] => with_fleet(RIG.name, INSTANCES, |fleet| {
            let old = Version { rigs: old, devts: old_devts, waits_when_empty: false };
            upgrade(&mut secure(fleet)?, old, Version { rigs: new, devts: new_devts, waits_when_empty: true })
        }),
        _ => Err(Error::msg(format!("usage: rigs {} {}", RIG.name, RIG.arguments))),
    }
}

fn upgrade(fleet: &mut Fleet, old: Version, new: Version) -> Result {
    (0..INSTANCES).for_each(|index| fleet.set(index, "DEVTS_ZONE", format!("zone-{index}")));
    write_data(fleet, old)?;
    devts(fleet, old, &["backup", "by-old"])?;
    devts(fleet, new, &["backup", "by-new"])?;
    kill_all(fleet);

    start(fleet, new)?;
    check(fleet, &["early", "late"])?;
    fleet.call(0, "write new")?;
    kill_all(fleet);
    start(fleet, new)?;
    check(fleet, &["early", "late", "new"])?;

    restore(fleet, new, "by-old")?;
    restore(fleet, new, "by-new")?;

    // The rolling upgrade starts from a cluster that has only ever run the old binary.
    restore(fleet, old, "by-old")?;
    rolling::upgrade(fleet, new)?;
    check(fleet, &["early", "late"])
}

/// Replaces all instances with empty ones of `version`, and restores a backup.
fn restore(fleet: &mut Fleet, version: Version, file: &str) -> Result {
    kill_all(fleet);
    (0..INSTANCES).try_for_each(|index| fleet.erase(index))?;
    if version.waits_when_empty {
        spawn(fleet, version)?;
        await_empty_cluster(fleet, "ready")?;
        devts(fleet, version, &["restore", file])?;
    } else {
        start(fleet, version)?;
        devts(fleet, version, &["restore", file, "--replace"])?;
    }
    check(fleet, &["early", "late"])
}

fn kill_all(fleet: &mut Fleet) {
    (0..INSTANCES).for_each(|index| fleet.kill(index));
}

/// Leaves the batch `early` in checkpoints and compacted states, and the batch `late` in the logs after them.
fn write_data(fleet: &mut Fleet, version: Version) -> Result {
    start(fleet, version)?;
    fleet.call(0, "write early")?;
    // A restore leaves its generation in the files of the node.
    devts(fleet, version, &["backup", "node", "--via", "batches"])?;
    devts(fleet, version, &["restore", "node", "--replace"])?;
    // The stopped instance takes checkpoints of its maps, and the others retain their Raft logs for it.
    fleet.stop(INSTANCES - 1)?;
    fleet.call(0, "pad")?;
    start(fleet, version)?;
    fleet.call(1, "write late")?;
    for node in ["queues", "streams", "alarms", "notes", "batches"] {
        retry(|| {
            let mut files = std::fs::read_dir(fleet.data(0).join(node))?.flatten();
            let is_found = files.any(|file| file.file_name().to_string_lossy().starts_with("state-"));
            require(is_found, format!("`{node}` has no checkpoint"))
        })?;
    }
    Ok(())
}

/// Starts the instances that are not running, and waits until all are ready.
fn start(fleet: &mut Fleet, version: Version) -> Result {
    spawn(fleet, version)?;
    call_everywhere(fleet, "ready")
}

fn spawn(fleet: &mut Fleet, version: Version) -> Result {
    let running = fleet.running();
    for index in (0..INSTANCES).filter(|index| !running.contains(index)) {
        say(format_args!("starting {} as instance {index}", version.rigs));
        fleet.start(index, version.rigs, &[RIG.name, child::FLAG])?;
    }
    Ok(())
}

/// Waits until every instance has all data of these batches.
fn check(fleet: &mut Fleet, batches: &[&str]) -> Result {
    batches.iter().try_for_each(|batch| call_everywhere(fleet, &format!("check {batch}")))?;
    Ok(fleet.check_reports(&["wrote"])?)
}

/// Runs a subcommand of `devts` against the first instance.
fn devts(fleet: &Fleet, version: Version, arguments: &[&str]) -> Result {
    say(format_args!("{} {}", version.devts, arguments.join(" ")));
    let mut command =
        devts_command(fleet, version.devts.as_ref(), arguments[0], &fleet.address(0).to_string())?;
    Ok(Child::adopt(version.devts, command.args(&arguments[1..]).spawn()?).wait_for_success()?)
}
