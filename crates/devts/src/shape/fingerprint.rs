//! Whether two definitions of an event are the same: the one comparison for peers, journals and locks.

use super::fnv1a;
use super::former::{self, Former};
use crate::Codec;

/// What is compared of a definition: of this program's, of one in a table of types, or of one in a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    /// The number of the codec, which this build may lack.
    pub(super) codec: u8,
    /// The hash of the shape's text.
    pub(crate) hash: u64,
    pub(super) former: Former,
}

impl Fingerprint {
    pub(super) fn new(text: &str, codec: Codec, former: Former) -> Fingerprint {
        Fingerprint { codec: codec.number(), hash: fnv1a(text.as_bytes()), former }
    }

    /// A line of a lock, which does not name the codec. `text` is what follows the hash, and may be anything.
    pub(crate) fn of_line(hash: u64, text: &str) -> Fingerprint {
        Fingerprint { codec: 0, hash, former: Former::of_line(hash, fnv1a(text.as_bytes()) == hash) }
    }

    /// Whether this is the text that was hashed.
    pub(crate) fn is_of(&self, text: &str) -> bool {
        fnv1a(text.as_bytes()) == self.hash
    }

    /// Whether the other definition has this one's hash, or one that an earlier program gave it.
    pub(crate) fn is_same(&self, theirs: &Fingerprint) -> bool {
        self.hash == theirs.hash || former::is_same(self, theirs)
    }

    /// Whether events of the other definition can be read with this one. With field names definitions may differ, and each event is checked when
    /// it is decoded.
    pub(crate) fn reads(&self, theirs: &Fingerprint) -> bool {
        self.codec == theirs.codec && (self.names_fields() || self.is_same(theirs))
    }

    pub(super) fn names_fields(&self) -> bool {
        Codec::of(self.codec).is_some_and(Codec::names_fields)
    }
}
