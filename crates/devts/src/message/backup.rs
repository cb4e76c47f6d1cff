//! The built-in request with which `devts_nodes::backup` saves and restores the state of any node.
//!
//! Its types are encoded with postcard, so changing any of them requires a new version of the request.
//!
//! A requester repeats a request whose response it has lost. So a transfer keeps the response to the request
//! that has ended it, and returns that response again.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

pub use crate::event_set::Generation;

use crate::event_set::{EventSet, Gaps};
use crate::message::event::Event;
use bytes::{Buf, BufMut, Bytes};
use devts_proto::{Life, NodeId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Returns a [`Report`].
    Survey,
    /// Fails unless the node can restore a state with this schema. Returns a [`Report`].
    Check { schema: String },
    /// Starts a transfer with the node's [`SavedState`], which contains the events up to `after`.
    Save { after: Vec<Position> },
    /// Returns a piece of a transfer. The last piece ends the transfer.
    Read { transfer: u64, offset: u64 },
    /// Starts an empty transfer.
    Create,
    /// Appends to a transfer, and returns its new length in a `Transfer`.
    Write { transfer: u64, piece: Bytes },
    /// Ends a transfer, and fails unless the node can read the version of its [`SavedState`].
    Verify { transfer: u64 },
    /// Restores the [`SavedState`] in a transfer, once the node has handled the events up to `after` and has
    /// reached `generation`. Returns a [`Report`].
    Install { transfer: u64, mode: Mode, after: Vec<Position>, generation: Generation },
    /// Names a replica that has a restored state, in case that the two have no link. Returns a [`Report`].
    Follow { donor: Position, generation: Generation },
}

#[diagnostic::do_not_recommend] // otherwise rustc suggests it for every missing derive
impl Event for BackupRequest {
    const NAME: &'static str = "devts.backup";
    type Reply = BackupResponse;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupResponse {
    Done,
    /// The node is missing events or a restore that the request requires. The requester retries.
    Behind,
    Report(Report),
    Transfer {
        transfer: u64,
        len: u64,
    },
    Piece(Bytes),
    Verified {
        /// Whether the state has a version or fields that only a later release can read.
        is_read_in_part: bool,
    },
}

/// What a restore does with the current state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    Replace,
    /// Replaces a state without data, and otherwise merges. Fails if that needs a `merge` hook which the node
    /// does not have.
    Keep,
}

/// What a node reports about its state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// Whether the node has a data directory.
    pub is_persistent: bool,
    pub can_merge: bool,
    /// Whether the state is known to have no data. Only the response to a `Check` determines this.
    pub is_empty: bool,
    /// Whether `is_empty` is certain. Other nodes only guess it.
    pub knows_initial_state: bool,
    /// The number of events that the state is missing or has left unread.
    pub missing_events: u64,
    /// The last event that the node has emitted.
    pub emitted: Position,
    pub generation: Generation,
    /// Whether the last snapshot or backup that the node has applied is in a durable checkpoint.
    pub is_durable: bool,
    /// The size limit of a piece.
    pub max_piece: u64,
}

/// A process, and the sequence number of one of its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    node: NodeId,
    boot: u64,
    pub(crate) last: u64,
}

impl Position {
    pub(crate) fn new(Life { node, boot }: Life, last: u64) -> Position {
        Position { node, boot, last }
    }

    pub fn origin(self) -> Life {
        Life { node: self.node, boot: self.boot }
    }
}

/// Describes a state in a backup file. This schema is frozen.
///
/// It follows the encoded state, so that a large state need not be copied: the description in postcard, its
/// length in 4 bytes, the format number in 1 byte, and the CRC-32C of everything before in 4 bytes.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedState {
    pub schema: String,
    /// The number of events whose data the backup is missing, in whole or in part.
    pub missing_events: u64,
    /// The version vector of the state, with the markers of its lineages.
    pub(crate) positions: Vec<Position>,
    pub(crate) gaps: Gaps,
}

const FORMAT: u8 = 1;

impl SavedState {
    pub(crate) fn events(&self) -> EventSet {
        let listed = self.positions.iter().map(|position| (position.origin(), position.last)).collect();
        EventSet { listed, gaps: self.gaps.clone(), ..EventSet::default() }
    }

    pub(crate) fn append_to(&self, mut state: Vec<u8>) -> Vec<u8> {
        let description = postcard::to_vec(self).expect("all lengths are known");
        state.extend_from_slice(&description);
        state.put_u32_le(description.len() as u32);
        state.put_u8(FORMAT);
        state.put_u32_le(crc32c::crc32c(&state));
        state
    }

    /// Returns the description and the encoded state, or `None` if they are damaged or of a later format.
    pub fn split(mut saved: Bytes) -> Option<(SavedState, Bytes)> {
        let take_end = |bytes: &mut Bytes, len| Some(bytes.split_off(bytes.len().checked_sub(len)?));
        let crc = take_end(&mut saved, 4)?.get_u32_le();
        if crc != crc32c::crc32c(&saved) || take_end(&mut saved, 1)?.get_u8() != FORMAT {
            return None;
        }
        let len = take_end(&mut saved, 4)?.get_u32_le() as usize;
        Some((postcard::from_bytes(&take_end(&mut saved, len)?).ok()?, saved))
    }
}

#[cfg(test)]
mod tests {
    use super::{Gaps, NodeId, Position, SavedState};

    /// All future releases must be able to read these bytes.
    #[test]
    fn saved_state_format_1_is_stable() {
        const SAMPLE: &[u8] = b"state\x02u8\x03\x01\x07\x08\x09\x04\0\0\0\0\x0d\0\0\0\x01\xf2\x12\xaa\xf9";
        let positions = vec![Position { node: NodeId::new(7).unwrap(), boot: 8, last: 9 }];
        let saved = SavedState { schema: "u8".into(), missing_events: 3, positions, gaps: Gaps::default() };
        assert_eq!(saved.append_to(b"state".into()), SAMPLE);
        assert_eq!(SavedState::split(SAMPLE.into()), Some((saved, "state".into())));
        assert!((1..=SAMPLE.len()).all(|start| SavedState::split(SAMPLE[start..].into()).is_none()));
    }
}
