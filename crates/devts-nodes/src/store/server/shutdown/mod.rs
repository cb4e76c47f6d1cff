//! Graceful shutdown: a stopping node first hands over its vote, then releases its leases.

pub(crate) mod handover;
mod leases;
