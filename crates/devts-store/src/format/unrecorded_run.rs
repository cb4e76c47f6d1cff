//! Old data of a schedule has no ledger. Its last run has left only a number of `once` in the lease's grant.

use crate::lease_state::grant::Plan;
use crate::lease_state::runs::RunOutcome;

const INTERRUPTED: &str = "a node with a previous version of devts started it, and did not complete it";

/// A run that has started, but that the ledger does not have.
pub(crate) struct UnrecordedRun {
    /// The due time, in seconds since the Unix epoch.
    pub(crate) due: u64,
    pub(crate) outcome: RunOutcome,
    pub(crate) cause: &'static str,
    /// False if the holder had moved on to a later time, since the run may then be arbitrarily old.
    pub(crate) may_retry: bool,
}

impl UnrecordedRun {
    /// Reconstructs the run from a grant's `once` number and plan. The ledger has the times up to `settled`.
    pub(crate) fn find(once_number: Option<u64>, plan: Plan, settled: u64) -> Option<UnrecordedRun> {
        let due = once_number.filter(|due| *due > settled)?;
        let (outcome, cause) = match due == plan.last {
            true => (RunOutcome::Completed, ""),
            false => (RunOutcome::Interrupted, INTERRUPTED),
        };
        Some(UnrecordedRun { due, outcome, cause, may_retry: due >= plan.next })
    }
}
