//! The callers that wait for the Raft log to advance: writers and watchers.

pub(crate) mod loads;
pub(crate) mod watchers;
pub(crate) mod writers;
