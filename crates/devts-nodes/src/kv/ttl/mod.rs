//! TTL expiry: how deadlines are set and renewed, and how they survive snapshots and restarts.

pub(super) mod estimates;
pub(super) mod expiry;
pub(crate) mod renewal;
pub(super) mod timestamps;
