//! Leases.

pub(crate) mod acquire;
pub(crate) mod renew;
