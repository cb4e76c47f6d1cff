//! Tests of whole nodes in the simulator: scenarios with one fault each, hostile peers, and randomized runs.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod hostile;
mod scenarios;
mod smoke;
