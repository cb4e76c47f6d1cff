//! Compatibility with earlier releases: frozen encodings, and old public names.
//!
//! Some encodings carry data in fields that were designed for something else. The modules here convert
//! between those bytes and the types that the rest of the crate works with. Do not add more such encodings:
//! new data gets a new format number.

pub(crate) mod kv;
pub(crate) mod names;
