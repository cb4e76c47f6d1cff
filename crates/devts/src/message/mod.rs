//! The types of events and calls: their definitions on the wire, wrappers for payloads, and rejections.

pub(crate) mod bytes;
#[cfg(feature = "cbor")]
pub(crate) mod cbor;
pub(crate) mod definitions;
pub(crate) mod named;
pub(crate) mod rejected;
