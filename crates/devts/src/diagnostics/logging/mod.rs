//! Logging that never blocks a node: a queue in front of the logger, and a rate limit for repeated problems.

pub(crate) mod lines;
pub(crate) mod problems;
