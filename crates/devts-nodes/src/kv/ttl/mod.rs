//! TTL expiry: the deadline of each entry, and how deadlines survive snapshots and restarts.

pub(crate) mod countdowns;
pub(crate) mod deadlines;
pub(crate) mod estimates;
pub(crate) mod expiry;
