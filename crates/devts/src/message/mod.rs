//! Events: the `Event` trait, type definitions on the wire, wrappers for payloads, and reports of rejected
//! events.

pub(crate) mod applied;
pub mod backup;
pub(crate) mod bytes;
#[cfg(feature = "cbor")]
pub(crate) mod cbor;
pub(crate) mod definitions;
pub(crate) mod event;
#[cfg(test)]
pub(crate) mod fixtures;
pub(crate) mod named;
pub(crate) mod record;
pub(crate) mod rejected;
pub(crate) mod trailer;
