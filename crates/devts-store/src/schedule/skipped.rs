//! Counts ranges of skipped due times, and takes a time out of such a range if it turns out to be still to
//! come.
//!
//! When the time jumps ahead, a schedule skips the times in between and starts a later one, which raises the
//! number of `once`. After the clocks are corrected, that number no longer tells which times have started.
//! The record of the skipped range does, whichever release has written it.

use crate::lease_state::jobs::ScheduledJob;
use crate::lease_state::ledger::Ledger;
use crate::lease_state::runs::{RunOutcome, RunRecord, secs};
use devts::Cluster;
use std::sync::Arc;
use std::time::Duration;

/// Skipped times are counted one by one, and a wrong clock can skip billions of them.
const MAX_COUNT: u64 = 100_000;
/// Counting yields after this many times, so that the task can renew the lease.
const COUNT_BATCH: u64 = 200;

// These two causes are stored, and identify the ranges in which no run has started. They must not change.
pub(super) const MISSED: &str = "no node could start it in time, or an earlier run was still in progress";
const STILL_TO_COME: &str = "a clock was ahead. Each of these times can still run when it comes";
/// The cause for the times of such a range that passed before the correction.
const PASSED: &str = "a clock was ahead";

type Jobs = [Arc<ScheduledJob>];

/// Returns the record for all due times after `start` and up to `end`, or `None` if there are none.
pub(super) async fn range(
    node: &Cluster,
    jobs: &Jobs,
    start: u64,
    end: u64,
    cause: &str,
) -> Option<RunRecord> {
    let first = first_due(jobs, start, end)?;
    let mut count = 0;
    for job in jobs {
        let mut counted = start;
        while let Some(next) = job.cron.after(counted).filter(|next| next.secs() <= end && count < MAX_COUNT)
        {
            counted = next.secs();
            count += 1;
            if count % COUNT_BATCH == 0 {
                node.sleep(Duration::from_millis(1)).await;
            }
        }
    }
    let last =
        jobs.iter().filter_map(|job| job.cron.until(end)).fold(first, |last, due| last.max(due.secs()));
    Some(RunRecord::skipped(first, last, count, cause))
}

fn first_due(jobs: &Jobs, start: u64, end: u64) -> Option<u64> {
    jobs.iter().filter_map(|job| job.cron.after(start)).map(|due| due.secs()).min().filter(|due| *due <= end)
}

/// Takes `due` out of the skipped ranges, and returns whether it was in one, so that it may run.
///
/// The ledger is saved with the start of the run, so the time cannot be taken out twice.
pub(super) async fn reclaim(node: &Cluster, ledger: &mut Ledger, jobs: &Jobs, due: u64) -> bool {
    let mut is_reclaimed = false;
    while let Some(position) = ledger.runs.recent.iter().position(|record| is_unstarted(ledger, record, due))
    {
        is_reclaimed = true;
        let record = ledger.runs.recent.remove(position);
        ledger.runs.skipped = ledger.runs.skipped.saturating_sub(record.count);
        let mut rest =
            record.count.saturating_sub(jobs.iter().filter(|job| job.cron.contains(due)).count() as u64);
        if let Some(passed) = range(node, jobs, secs(record.due).saturating_sub(1), due - 1, PASSED).await {
            rest = rest.saturating_sub(passed.count);
            ledger.runs.add(passed);
        }
        let last = secs(record.last_due);
        if let Some(first) = first_due(jobs, due, last) {
            ledger.runs.add(RunRecord::skipped(first, last, rest.max(1), STILL_TO_COME));
        }
    }
    is_reclaimed
}

/// Returns whether this record shows that no schedule has started for `due`.
fn is_unstarted(ledger: &Ledger, record: &RunRecord, due: u64) -> bool {
    let last = secs(record.last_due);
    // One schedule can miss a single time for which another one has run.
    let is_of_all_schedules = record.due < record.last_due || ledger.schedules.len() == 1;
    let is_range = record.cause == STILL_TO_COME || (record.cause == MISSED && is_of_all_schedules);
    // In a ledger that 0.1.2 has stored, the range can include times that have since run.
    let has_run =
        |other: &RunRecord| other.outcome != RunOutcome::Skipped && (due..=last).contains(&secs(other.due));
    record.outcome == RunOutcome::Skipped
        && is_range
        && (secs(record.due)..=last).contains(&due)
        && !ledger.runs.recent.iter().any(has_run)
}

#[cfg(test)]
mod tests {
    use super::{Ledger, RunRecord, is_unstarted};

    #[test]
    fn stored_causes_identify_unstarted_ranges() {
        let has_not_run =
            |cause| is_unstarted(&Ledger::default(), &RunRecord::skipped(60, 180, 3, cause), 120);
        assert!(has_not_run("no node could start it in time, or an earlier run was still in progress"));
        assert!(has_not_run("a clock was ahead. Each of these times can still run when it comes"));
        assert!(!has_not_run("a clock was ahead"));
    }
}
