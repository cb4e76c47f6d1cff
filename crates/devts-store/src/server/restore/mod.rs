//! Restores a backup into a running node, and reports the backups that a node does not restore.

pub(crate) mod replace;
pub(crate) mod survey;
mod unused;
