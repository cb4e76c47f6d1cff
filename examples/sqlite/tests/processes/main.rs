//! The example as real processes.

#![allow(clippy::unwrap_used)]

mod api;
mod cluster;
mod divergence;
mod import;
mod kills;
mod nodes;
