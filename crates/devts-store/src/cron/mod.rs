//! Cron expressions and their due times.

mod dialect;
pub(crate) mod schedule;
