//! Integration tests of the simulator: runtime conformance, fault plans and their parser.

#![allow(clippy::unwrap_used, reason = "panicking is how tests fail")]

mod conformance;
mod fuzzed;
mod plans;
