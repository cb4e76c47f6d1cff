//! Serves backups, restores one into a running node, and reports the backups that a node does not restore.

pub(crate) mod downloads;
mod interruption;
mod prepare;
pub(crate) mod replace;
pub(crate) mod survey;
mod unused;
pub(crate) mod upload;
