//! The frozen encodings of a `Kv`, which are the same on the wire and on disk, and the handling of keys with
//! plain session ids.
//!
//! Entries and snapshots are encoded with postcard, which has no field names and cannot skip a field. Their
//! schemas have no fields for TTLs, renewals or updates, so these are packed into the fields that exist. The
//! modules here convert between those bytes and the types that the rest of the crate works with. New data
//! gets a new format number instead.

pub(crate) mod logout;
pub(crate) mod redact;
pub(crate) mod snapshot;
pub(crate) mod ttl;
mod version;

#[cfg(test)]
mod tests;
