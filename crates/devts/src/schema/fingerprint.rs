//! Schema fingerprints. They are the only way in which event schemas are compared, whether with peers,
//! journals or lock files.

use super::fnv1a;
use super::legacy::{self, LegacyHashes};
use crate::Codec;

/// The fingerprint of a schema from this binary, a type table or a lock file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    /// The codec id. This build may not support the codec.
    pub(super) codec: u8,
    /// The hash of the schema text.
    pub(crate) hash: u64,
    pub(super) legacy: LegacyHashes,
}

impl Fingerprint {
    pub(super) fn new(text: &str, codec: Codec, legacy: LegacyHashes) -> Fingerprint {
        Fingerprint { codec: codec.number(), hash: fnv1a(text.as_bytes()), legacy }
    }

    /// Creates a fingerprint from a line of a lock file, which does not record the codec. `text` is the
    /// unvalidated rest of the line.
    pub(crate) fn of_line(hash: u64, text: &str) -> Fingerprint {
        Fingerprint { codec: 0, hash, legacy: LegacyHashes::of_line(hash, fnv1a(text.as_bytes()) == hash) }
    }

    /// Returns whether this is the fingerprint of `text`.
    pub(crate) fn is_of(&self, text: &str) -> bool {
        fnv1a(text.as_bytes()) == self.hash
    }

    /// Returns whether both fingerprints describe the same schema, by the current hash or a legacy one.
    pub(crate) fn is_same(&self, theirs: &Fingerprint) -> bool {
        self.hash == theirs.hash || legacy::is_same(self, theirs)
    }

    /// Returns whether events with the schema `theirs` can be decoded with this schema. In a codec with field
    /// names the schemas may differ, and each event is validated when it is decoded.
    pub(crate) fn reads(&self, theirs: &Fingerprint) -> bool {
        self.codec == theirs.codec && (self.names_fields() || self.is_same(theirs))
    }

    pub(super) fn names_fields(&self) -> bool {
        Codec::of(self.codec).is_some_and(Codec::names_fields)
    }
}
