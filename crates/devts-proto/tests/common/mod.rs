//! The support code that the targets `quick` and `it` share. It has no tests, because both would run them.
//!
//! There are two harnesses: `world` simulates a cluster of engines in virtual time, and `local_node` of
//! `devts-fixtures` runs a single engine whose peers are played by the test.

#![allow(dead_code, reason = "each test target uses only some of these items")]

pub(crate) mod pair;
pub(crate) mod wire_samples;
pub(crate) mod world;
