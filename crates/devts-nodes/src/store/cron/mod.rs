//! Cron expressions and their due times.

pub(crate) mod dialect;
pub(crate) mod times;
