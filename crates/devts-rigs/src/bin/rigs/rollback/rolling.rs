//! A rolling upgrade and its rollback, while all instances write to the disk machine.

use super::deployment::{Deployment, Disk, INSTANCES, until_ok};
use devts::{Error, Result};
use devts_examples::say;
use std::collections::BTreeSet;

/// How many more notes each instance must write after every step.
const PROGRESS: usize = 5;

/// Takes instances of the old binary to the new one, and back.
///
/// The first instance of each version starts with an empty disk, so its snapshots come from the other version.
pub(crate) fn upgrade_and_roll_back(deployment: &mut Deployment, old: &str, new: &str) -> Result {
    deployment.check(&["keep-writing"])?;
    for binary in [new, old] {
        for (index, disk) in [Disk::Emptied, Disk::Kept, Disk::Kept].into_iter().enumerate() {
            deployment.replace(index, binary, disk)?;
            deployment.call(index, "keep-writing")?;
            await_progress(deployment)?;
            compare_notes(deployment)?;
            if disk == Disk::Emptied {
                deployment.call(index, "check-snapshot")?;
            }
        }
    }
    deployment.check(&["check early", "check late"])
}

/// Waits until every instance has acknowledged new notes.
fn await_progress(deployment: &mut Deployment) -> Result {
    // Any command collects the notes that its instance has reported so far.
    deployment.check(&["ready"])?;
    for index in 0..INSTANCES {
        let goal = deployment.acknowledged.len() + PROGRESS;
        until_ok(|| {
            deployment.call(index, "ready")?;
            require(deployment.acknowledged.len() >= goal, &format!("instance {index} cannot write notes"))
        })?;
    }
    Ok(())
}

/// Checks that every instance has all acknowledged notes, once each and in the same order.
fn compare_notes(deployment: &mut Deployment) -> Result {
    let mut previous = String::new();
    for index in 0..INSTANCES {
        // Reads are linearizable, so each one has all that was acknowledged or read before it.
        let expected = deployment.acknowledged.clone();
        let notes = until_ok(|| deployment.call(index, "notes"))?;
        require(notes.starts_with(&previous), &format!("the notes of instance {index} differ"))?;
        let stored: BTreeSet<String> = notes.split(' ').map(Into::into).collect();
        if let Some(note) = expected.difference(&stored).next() {
            return Err(Error::msg(format!("instance {index} is missing the acknowledged note {note}")));
        }
        let texts: BTreeSet<_> = stored.iter().map(|note| note.split('@').next()).collect();
        require(texts.len() == notes.split(' ').count(), &format!("instance {index} has a note twice"))?;
        previous = notes;
    }
    say(format_args!("all instances have the same {} notes", previous.split(' ').count()));
    Ok(())
}

fn require(holds: bool, problem: &str) -> Result {
    if holds { Ok(()) } else { Err(Error::msg(problem.to_owned())) }
}
