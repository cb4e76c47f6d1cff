//! The example as real processes.

#![allow(clippy::unwrap_used)]

#[path = "../../../../crates/devts-rigs/src/child/ports.rs"]
#[allow(unreachable_pub)]
mod ports;

mod api;
mod cluster;
mod divergence;
mod import;
mod kills;
mod nodes;
