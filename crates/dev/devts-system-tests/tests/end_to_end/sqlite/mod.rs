//! Runs the `sqlite` example as real processes.

mod api;
mod cluster;
mod divergence;
mod import;
mod kills;
mod nodes;
