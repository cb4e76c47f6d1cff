//! Integration tests of the simulator: runtime conformance, fault plans and their parsers.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod conformance;
mod fuzzed;
mod plans;
mod story_texts;
