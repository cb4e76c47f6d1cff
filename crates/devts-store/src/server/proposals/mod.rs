//! How writes, commands and ticks get into the Raft log.

mod admission;
pub(crate) mod commands;
pub(super) mod commit_notice;
mod confirmation;
pub(super) mod timers;
pub(super) mod upgrades;
mod writes;
