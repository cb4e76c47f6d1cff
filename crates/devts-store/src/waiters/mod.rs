//! The callers that wait for the Raft log to advance: readers, writers and watchers.

pub(crate) mod watchers;
pub(crate) mod writers;
