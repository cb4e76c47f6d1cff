//! The example as real processes.

#![allow(clippy::unwrap_used)]

mod api;
mod cluster;
mod import;
mod kills;
