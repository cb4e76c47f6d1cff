//! Runs the example in the simulator, without its HTTP server.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod backups;
mod clients;
mod fleet;
mod mistakes;
mod moves;
