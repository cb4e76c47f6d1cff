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
    let mut texts = (0_u32..).map(|number| format!("mixed-{number}"));
    for binary in [new, old] {
        for (index, disk) in [Disk::Emptied, Disk::Kept, Disk::Kept].into_iter().enumerate() {
            deployment.replace(index, binary, disk)?;
            deployment.call(index, "keep-writing")?;
            await_progress(deployment)?;
            compare_notes(deployment)?;
            if index + 1 < INSTANCES {
                read_after_writes(deployment, &mut texts)?;
            }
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

/// Checks that a read sees the write that has just completed, with each instance of a mixed cluster as the
/// leader, the writer and the reader. A read gets no second attempt.
fn read_after_writes(deployment: &mut Deployment, texts: &mut impl Iterator<Item = String>) -> Result {
    for leader in 0..INSTANCES {
        until_ok(|| deployment.call(leader, "lead"))?;
        for (pair, text) in (0..INSTANCES * INSTANCES).zip(&mut *texts) {
            deployment.call(pair / INSTANCES, &format!("add {text}"))?;
            deployment.call(pair % INSTANCES, &format!("find {text}"))?;
        }
    }
    say("reads are linearizable under each leader");
    Ok(())
}

fn require(holds: bool, problem: &str) -> Result {
    if holds { Ok(()) } else { Err(Error::msg(problem.to_owned())) }
}
