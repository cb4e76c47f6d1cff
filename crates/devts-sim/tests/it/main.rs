//! The simulator's integration tests: the simulated runtime, stories of single faults, and random runs of whole clusters.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod conformance;
mod fuzzed;
mod hostile;
mod plans;
mod smoke;
mod soak;
mod stories;
mod story_texts;
