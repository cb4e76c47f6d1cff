//! `Kv`: an eventually consistent map that every member holds in full. It is a last-writer-wins CRDT with
//! tombstones.

pub(crate) mod backup;
mod conditional;
pub(crate) mod deprecated;
pub(crate) mod entry;
pub(crate) mod error;
mod everywhere;
pub(crate) mod handle;
pub(crate) mod job;
pub(crate) mod map;
pub(crate) mod node;
pub(crate) mod notice;
pub(crate) mod remote;
pub(crate) mod ttl;
pub(crate) mod writing;
