//! The Raft protocol without I/O: the replica, its messages, and what a node tracks about its peers.

pub(crate) mod convert;
pub(crate) mod latency;
pub(crate) mod message;
#[cfg(test)]
mod random;
pub(crate) mod replica;
pub(crate) mod voters;
