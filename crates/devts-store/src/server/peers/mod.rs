//! What the nodes of a store know about each other.

pub(super) mod abstention;
pub(crate) mod consistency;
mod introduction;
mod membership;
mod quorum;
pub(super) mod reports;
