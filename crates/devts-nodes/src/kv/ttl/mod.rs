//! TTL expiry: how deadlines are set and renewed, and how they survive snapshots and restarts.

pub(crate) mod countdowns;
pub(crate) mod estimates;
pub(crate) mod expiry;
pub(crate) mod renewal;
