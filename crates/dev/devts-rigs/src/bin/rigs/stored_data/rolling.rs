//! A rolling upgrade, while all instances write to the disk machine.

use super::{INSTANCES, Version, start};
use crate::parent::{call_everywhere, call_until_ok, require, require_writes, retry};
use devts::Result;
use devts_examples::say;
use devts_harness::Fleet;
use std::collections::BTreeSet;

/// How many more notes each instance must write after every step.
const PROGRESS: usize = 5;

/// Takes instances of the old binary to the new one.
///
/// The first new instance starts with an empty disk, so its snapshots come from the old version.
pub(super) fn upgrade(fleet: &mut Fleet, new: Version) -> Result {
    call_everywhere(fleet, "keep-writing")?;
    let mut texts = (0_u32..).map(|number| format!("mixed-{number}"));
    for index in 0..INSTANCES {
        fleet.stop(index)?;
        if index == 0 {
            fleet.erase(index)?;
        }
        start(fleet, new)?;
        fleet.call(index, "keep-writing")?;
        await_progress(fleet)?;
        compare_notes(fleet)?;
        if index + 1 < INSTANCES {
            read_after_writes(fleet, &mut texts)?;
        }
        if index == 0 {
            fleet.call(index, "check-snapshot")?;
        }
    }
    Ok(())
}

/// Waits until every instance has acknowledged new notes.
fn await_progress(fleet: &mut Fleet) -> Result {
    // Any command collects the notes that its instance has reported so far.
    call_everywhere(fleet, "ready")?;
    for index in 0..INSTANCES {
        let goal = fleet.reports("wrote").len() + PROGRESS;
        retry(|| {
            fleet.call(index, "ready")?;
            require(fleet.reports("wrote").len() >= goal, format!("instance {index} cannot write notes"))
        })?;
    }
    Ok(())
}

/// Checks that every instance has all acknowledged notes, once each and in the same order.
fn compare_notes(fleet: &mut Fleet) -> Result {
    let mut previous = String::new();
    for index in 0..INSTANCES {
        // Reads are linearizable, so each one has all that was acknowledged or read before it.
        let expected = fleet.reports("wrote").clone();
        let notes = call_until_ok(fleet, index, "notes")?;
        require(notes.starts_with(&previous), format!("the notes of instance {index} differ"))?;
        require_writes(index, &notes, &expected)?;
        let texts: BTreeSet<_> = notes.split(' ').map(|note| note.split('@').next()).collect();
        require(texts.len() == notes.split(' ').count(), format!("instance {index} has a note twice"))?;
        previous = notes;
    }
    say(format_args!("all instances have the same {} notes", previous.split(' ').count()));
    Ok(())
}

/// Checks that a read sees the write that has just completed, with each instance of a mixed cluster as the
/// leader, the writer and the reader. A read gets no second attempt.
fn read_after_writes(fleet: &mut Fleet, texts: &mut impl Iterator<Item = String>) -> Result {
    for leader in 0..INSTANCES {
        call_until_ok(fleet, leader, "lead")?;
        for (pair, text) in (0..INSTANCES * INSTANCES).zip(&mut *texts) {
            fleet.call(pair / INSTANCES, &format!("add {text}"))?;
            fleet.call(pair % INSTANCES, &format!("find {text}"))?;
        }
    }
    say("reads are linearizable under each leader");
    Ok(())
}
