//! When calls travel together. Nothing here does I/O or reads a clock, and no safety property depends on it.
//!
//! A round of replication costs an fsync and several messages on every voter, which is as much as dozens of
//! small commands. Calls therefore wait for each other in three places, and a [`Batcher`] decides for each:
//! a node's commands, its requests for a read index, and the leader's new entries. [`Replication`] drives the
//! last of these, and decides which followers hear of a batch at once.

mod batcher;
mod replication;
mod shortest;

pub(crate) use batcher::{Backlog, Batcher, Due, ENOUGH_BYTES, MAX_IN_FLIGHT};
pub(crate) use replication::{Notices, Outgoing, Replication};
