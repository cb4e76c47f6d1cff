//! Tests whether an encoded state stays the same when it is decoded and encoded again.
//!
//! The second encoding is never stored. It is compared with the first one as it is produced.

use super::digest::{Digest, Digester};
use super::erased::{MachineType, Representation};
use super::field_set::FieldSet;
use super::occurrences::{Occurrences, decode_with_fields};
use crate::storage::blob::Blob;
use crate::storage::scratch::{BLOCK, Scratch};
use bytes::{Buf, Bytes};
use std::cell::OnceCell;
use std::io;

/// Why a state that fails the test cannot be stored.
pub(super) const CHANGES: &str = "it changes when it is serialized and deserialized";

/// An encoded state under test.
pub(super) struct RoundTrip<'a> {
    machine_type: MachineType,
    scratch: &'a Scratch,
    encoding: &'a Blob,
    digest: OnceCell<Result<Digest, String>>,
}

/// What a state contains that has stayed the same.
pub(super) struct Contents {
    /// The fields that occur outside the values of hidden ones.
    pub(super) present: Occurrences,
    /// Whether it has a map whose [order](super::map_order) may count.
    pub(super) has_large_custom_map: bool,
}

impl<'a> RoundTrip<'a> {
    pub(super) fn new(machine_type: MachineType, scratch: &'a Scratch, encoding: &'a Blob) -> RoundTrip<'a> {
        RoundTrip { machine_type, scratch, encoding, digest: OnceCell::new() }
    }

    /// Decodes the state as if it did not contain the `hidden` fields, and encodes it again. Returns `None`
    /// if the result is another state.
    ///
    /// Fails if the state cannot be decoded or encoded.
    pub(super) fn run(
        &self,
        hidden: &FieldSet,
        representation: Representation,
    ) -> Result<Option<Contents>, String> {
        let (state, present) =
            decode_with_fields(self.machine_type, self.encoding, &|field| hidden.contains(field))?;
        let mut comparison = Comparison::new(self.encoding);
        let notes = state.write(representation, &mut |piece| {
            comparison.push(piece);
            self.scratch.activity.add(piece.len());
        })?;
        drop(state);
        let is_same = match comparison.finish().map_err(|error| error.to_string())? {
            Outcome::SameBytes => true,
            Outcome::OtherBytes(digest) => digest.content == self.digest()?.content,
        };
        Ok(is_same.then_some(Contents { present, has_large_custom_map: notes.has_large_custom_map }))
    }

    fn digest(&self) -> Result<Digest, String> {
        self.digest.get_or_init(|| Digest::of(self.encoding)).clone()
    }
}

/// Compares an encoding that arrives in pieces with an original.
///
/// Comparing bytes is cheapest, and suffices for most states. But a `HashMap` or `HashSet` has another order
/// each time, so from the first difference on, this computes a digest instead.
struct Comparison<'a> {
    original: &'a Blob,
    progress: io::Result<Progress>,
}

enum Progress {
    /// The rest of the original consists of `block` and `unread`.
    SameSoFar {
        block: Bytes,
        unread: Blob,
    },
    Differs(Digester),
}

enum Outcome {
    SameBytes,
    OtherBytes(Digest),
}

impl<'a> Comparison<'a> {
    fn new(original: &'a Blob) -> Comparison<'a> {
        let progress = Progress::SameSoFar { block: Bytes::new(), unread: original.clone() };
        Comparison { original, progress: Ok(progress) }
    }

    fn push(&mut self, piece: &[u8]) {
        if let Ok(progress) = &mut self.progress
            && let Err(error) = progress.advance(self.original, piece)
        {
            self.progress = Err(error);
        }
    }

    /// No CBOR value is a prefix of another, so an encoding that has not differed is the whole original.
    fn finish(self) -> io::Result<Outcome> {
        Ok(match self.progress? {
            Progress::SameSoFar { .. } => Outcome::SameBytes,
            Progress::Differs(digester) => Outcome::OtherBytes(digester.finish()),
        })
    }
}

impl Progress {
    fn advance(&mut self, original: &Blob, mut piece: &[u8]) -> io::Result<()> {
        while !piece.is_empty() {
            let (block, unread) = match self {
                Progress::SameSoFar { block, unread } => (block, unread),
                Progress::Differs(digester) => {
                    digester.push(piece);
                    break;
                }
            };
            if block.is_empty() {
                *block = unread.split_to(BLOCK as u64).into_bytes()?;
            }
            let len = block.len().min(piece.len());
            if len > 0 && block[..len] == piece[..len] {
                block.advance(len);
                piece.advance(len);
            } else {
                let same_len = original.len() - unread.len() - block.len() as u64;
                let mut digester = Digester::default();
                digester.push_blob(original.clone().split_to(same_len))?;
                *self = Progress::Differs(digester);
            }
        }
        Ok(())
    }
}
