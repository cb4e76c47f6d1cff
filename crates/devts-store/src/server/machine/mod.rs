//! How the server drives the state machine: it admits and proposes commands, fires timers, compacts the
//! stored state, and compares that state with its peers.

mod admission;
pub(crate) mod commands;
mod compaction;
mod confirmation;
pub(super) mod divergence;
pub(crate) mod polling;
mod scratch;
mod skips;
mod subscribers;
mod time;
pub(super) mod timers;
pub(crate) mod upgrades;
