//! Schedules.

pub(crate) mod attempt;
pub(crate) mod reaper;
pub(crate) mod runner;
pub(crate) mod standby;
