//! Tests of whole nodes in the simulator: scenarios with one fault each, hostile peers, and randomized runs.

#![allow(clippy::unwrap_used, reason = "panicking is how tests fail")]

mod hostile;
mod scenarios;
mod smoke;
