//! The data behind leases and schedules: their entries in the replicated map, and what each node keeps in
//! memory. The tasks that act on this data are in `lease` and `schedule`.

pub(crate) mod grant;
pub(crate) mod job_groups;
#[cfg(feature = "cron")]
pub(crate) mod jobs;
pub(crate) mod ledger;
pub(crate) mod lineup;
pub(crate) mod ownership;
pub(crate) mod runs;
