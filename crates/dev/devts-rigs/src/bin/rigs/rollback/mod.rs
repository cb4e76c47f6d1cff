//! `rollback OLD_BINARY OLD_DEVTS NEW_DEVTS`: an unchanged program goes back to a release, with its files.
//!
//! Three instances of this version write every kind of stored data, and are killed. The old binary must find
//! all of it in the same directories, and so must this version afterwards. Then each version restores the
//! backups of the other. Finally the instances are [upgraded and rolled back](rolling) one by one, under
//! writes to a disk machine. The exit code is 0 if nothing is missing.
//!
//! `.ci/upgrade` builds the old binary from this same source, which may therefore use only the API of the
//! release.

mod deployment;
mod nodes;
mod notes;
mod program;
mod rolling;

use crate::Rig;
use deployment::Deployment;
use devts::{Error, Result};
use std::process::Termination;

pub(crate) const RIG: Rig =
    Rig { name: "rollback", arguments: "OLD_BINARY OLD_DEVTS NEW_DEVTS", main: || main().report() };

fn main() -> Result {
    let arguments: Vec<String> = std::env::args().collect();
    let [new, old, old_devts, new_devts] = match &arguments[..] {
        [_, _, flag] if flag == "--instance" => return program::run(),
        [new, _, old, old_devts, new_devts] => [new, old, old_devts, new_devts],
        _ => return Err(Error::msg(format!("usage: rigs {} {}", RIG.name, RIG.arguments))),
    };
    let mut deployment = Deployment::new()?;
    write_and_crash(&mut deployment, new, new_devts)?;

    deployment.start(old)?;
    deployment.check(&["check early", "check late"])?;
    deployment.call(0, "write old")?;
    deployment.devts(old_devts, &["backup", "old-by-old"])?;
    deployment.devts(new_devts, &["backup", "old-by-new"])?;
    deployment.kill();

    deployment.start(new)?;
    deployment.check(&["check early", "check late", "check old"])?;

    for (binary, devts, file) in [(new, new_devts, "old-by-old"), (old, old_devts, "new-by-new")] {
        deployment.lose_disks()?;
        deployment.start(binary)?;
        deployment.devts(devts, &["restore", file, "--replace"])?;
        deployment.check(&["check early", "check late"])?;
    }
    rolling::upgrade_and_roll_back(&mut deployment, old, new)?;
    deployment.remove()
}

/// Leaves the batch `early` in checkpoints and compacted states, and the batch `late` in the logs after them.
fn write_and_crash(deployment: &mut Deployment, new: &str, new_devts: &str) -> Result {
    deployment.start(new)?;
    deployment.call(0, "write early")?;
    // A restore leaves its generation in the files of the node.
    deployment.devts(new_devts, &["backup", "node", "--via", "batches"])?;
    deployment.devts(new_devts, &["restore", "node", "--replace"])?;
    // The stopped instance takes checkpoints of its maps, and the others retain their Raft logs for it.
    deployment.stop_last()?;
    deployment.call(0, "pad")?;
    deployment.start(new)?;
    deployment.call(1, "write late")?;
    deployment.await_checkpoints(&["queues", "streams", "alarms", "notes", "batches"])?;
    deployment.devts(new_devts, &["backup", "new-by-new"])?;
    deployment.kill();
    Ok(())
}
