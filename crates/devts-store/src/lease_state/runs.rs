//! `Runs`: the replicated record of what happened at the due times of a schedule.

use crate::support::stamp::Stamp;
use devts::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The number of recent records that are kept per outcome. The limit is per outcome so that frequent skips
/// cannot evict a rare failure.
const RECENT: usize = 4;
/// The maximum length of a stored cause, in bytes.
const CAUSE: usize = 200;

// The types in this file are stored with postcard and sent as a reply, so their fields cannot change.

/// What happened at a due time of a [`Schedule`](crate::Schedule).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RunOutcome {
    /// The job returned `Ok`.
    Completed,
    /// The job returned an error, panicked, or exceeded its [timeout](crate::Schedule::timeout).
    Failed,
    /// The job was cancelled, or its node crashed or lost the lease. It may have done any part of its work.
    Interrupted,
    /// The job did not start. See [`Missed`](crate::Missed).
    Skipped,
}

impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            RunOutcome::Completed => "completed",
            RunOutcome::Failed => "failed",
            RunOutcome::Interrupted => "interrupted",
            RunOutcome::Skipped => "skipped",
        })
    }
}

/// The outcome of one due time, or of a range of skipped due times.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunRecord {
    /// The outcome of the last attempt.
    pub outcome: RunOutcome,
    /// The due time, or the first of a range.
    pub due: Stamp,
    /// The last due time of a range. Otherwise equal to `due`.
    pub last_due: Stamp,
    /// The number of due times. For a single range, counting stops at 100 000.
    pub count: u64,
    /// How often the job was started.
    pub attempts: u32,
    /// The node that ran the last attempt, if there was one and the node is known.
    pub node: Option<NodeId>,
    /// Why the job did not complete, truncated to 200 bytes.
    pub cause: String,
}

/// A due time whose job has started, and which has no final outcome yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CurrentRun {
    /// The due time.
    pub due: Stamp,
    /// The number of the latest attempt, starting at 1.
    pub attempt: u32,
    /// The number of [retries](crate::Schedule::retries) that may follow the first attempt.
    pub retries: u32,
    /// The node of the latest attempt, if it is known.
    pub node: Option<NodeId>,
    /// The outcome and cause of the latest attempt while the run waits for a retry. `None` while it runs.
    pub awaits_retry: Option<(RunOutcome, String)>,
}

/// The outcomes of a schedule's due times, across all nodes. See
/// [`LeaseInfo::runs`](crate::LeaseInfo).
///
/// Each due time counts once per schedule, with the outcome of its last attempt.
///
/// A due time that was skipped because the clocks were ahead can still run after they are corrected, and then
/// no longer counts as skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Runs {
    /// The number of due times that are [`RunOutcome::Completed`].
    pub completed: u64,
    /// The number of due times that are [`RunOutcome::Failed`].
    pub failed: u64,
    /// The number of due times that are [`RunOutcome::Interrupted`].
    pub interrupted: u64,
    /// The number of due times that are [`RunOutcome::Skipped`].
    pub skipped: u64,
    /// The run that is in progress or waits for a retry.
    pub current: Option<CurrentRun>,
    /// The last four records of each outcome, oldest first.
    pub recent: Vec<RunRecord>,
}

pub(crate) fn stamp(secs: u64) -> Stamp {
    Stamp::at(Duration::from_secs(secs))
}

pub(crate) fn secs(stamp: Stamp) -> u64 {
    stamp.millis() / 1000
}

impl RunRecord {
    pub(crate) fn skipped(first: u64, last: u64, count: u64, cause: &str) -> RunRecord {
        RunRecord {
            outcome: RunOutcome::Skipped,
            due: stamp(first),
            last_due: stamp(last),
            count,
            attempts: 0,
            node: None,
            cause: cause.into(),
        }
    }
}

impl Runs {
    pub(crate) fn add(&mut self, record: RunRecord) {
        let outcome = record.outcome;
        *match outcome {
            RunOutcome::Completed => &mut self.completed,
            RunOutcome::Failed => &mut self.failed,
            RunOutcome::Interrupted => &mut self.interrupted,
            RunOutcome::Skipped => &mut self.skipped,
        } += record.count;
        self.recent.push(record);
        if self.recent.iter().filter(|record| record.outcome == outcome).count() > RECENT
            && let Some(oldest) = self.recent.iter().position(|record| record.outcome == outcome)
        {
            self.recent.remove(oldest);
        }
    }

    /// Returns the attempt that is in progress, if any.
    pub(crate) fn running(&self) -> Option<&CurrentRun> {
        self.current.as_ref().filter(|run| run.awaits_retry.is_none())
    }

    /// Ends the current attempt. Its outcome is final unless a retry is left.
    pub(crate) fn end_attempt(&mut self, outcome: RunOutcome, cause: &str) {
        let Some(run) = self.current.take() else { return };
        let cause = cause[..cause.floor_char_boundary(CAUSE)].to_owned();
        if outcome != RunOutcome::Completed && run.attempt <= run.retries {
            self.current = Some(CurrentRun { awaits_retry: Some((outcome, cause)), ..run });
            return;
        }
        let CurrentRun { due, attempt, node, .. } = run;
        self.add(RunRecord { outcome, due, last_due: due, count: 1, attempts: attempt, node, cause });
    }

    /// Returns the most recent due time that completed, in seconds.
    pub(crate) fn last_completed(&self) -> Option<u64> {
        let record = self.recent.iter().rfind(|record| record.outcome == RunOutcome::Completed)?;
        Some(secs(record.due))
    }
}
