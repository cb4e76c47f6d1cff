//! The Raft protocol without I/O: the replica, its messages, and what a node tracks about its peers.

pub(crate) mod campaign;
mod convert;
pub(crate) mod lateness;
#[cfg(test)]
mod liveness;
pub(crate) mod members;
pub(crate) mod message;
pub(crate) mod placement;
pub(crate) mod quorum;
#[cfg(test)]
mod random;
pub(crate) mod replica;
pub(crate) mod spread;
pub(crate) mod timer;
pub(crate) mod transfers;
pub(crate) mod transit;
pub(crate) mod voters;
