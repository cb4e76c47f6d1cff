//! `Kv`: an eventually consistent map that every member holds in full. It is a last-writer-wins CRDT with
//! tombstones.

mod conditional;
pub(crate) mod deprecated;
pub(crate) mod entry;
pub(crate) mod handle;
mod job;
pub(crate) mod map;
pub(crate) mod node;
pub(crate) mod notice;
pub(crate) mod remote;
mod revision;
mod ttl;
pub(crate) mod writing;
