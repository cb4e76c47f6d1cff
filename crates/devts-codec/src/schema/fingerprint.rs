//! Schema fingerprints. They are the only way in which event schemas are compared, whether with peers,
//! journals or lock files.

use super::format::hashes::{self, LegacyHashes};
use super::hash::fnv1a;
use crate::encode::{Codec, codec_from_id, codec_id, has_field_names};

/// The fingerprint of a schema from this binary, a type table or a lock file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The codec id. This build may not support the codec.
    pub(super) codec: u8,
    /// The hash of the schema text.
    pub hash: u64,
    pub(super) legacy: LegacyHashes,
}

impl Fingerprint {
    pub(super) fn new(text: &str, codec: Codec, legacy: LegacyHashes) -> Fingerprint {
        Fingerprint { codec: codec_id(codec), hash: fnv1a(text.as_bytes()), legacy }
    }

    /// Creates a fingerprint from a line of a lock file, which does not record the codec. `text` is the
    /// unvalidated rest of the line.
    pub fn from_lock_file(hash: u64, text: &str) -> Fingerprint {
        Fingerprint {
            codec: 0,
            hash,
            legacy: LegacyHashes::from_lock_file(hash, fnv1a(text.as_bytes()) == hash),
        }
    }

    /// Returns whether this is the fingerprint of `text`.
    pub fn is_hash_of(&self, text: &str) -> bool {
        fnv1a(text.as_bytes()) == self.hash
    }

    /// Returns whether both fingerprints describe the same schema, by the current hash or a legacy one.
    pub fn is_same(&self, theirs: &Fingerprint) -> bool {
        self.hash == theirs.hash
            || hashes::is_same(self.legacy, theirs.legacy, theirs.hash, self.has_field_names())
    }

    /// Returns whether events with the schema `theirs` can be decoded with this schema. In a codec with field
    /// names the schemas may differ, and each event is validated when it is decoded.
    pub fn can_decode(&self, theirs: &Fingerprint) -> bool {
        self.codec == theirs.codec && (self.has_field_names() || self.is_same(theirs))
    }

    fn has_field_names(&self) -> bool {
        codec_from_id(self.codec).is_some_and(has_field_names)
    }
}
