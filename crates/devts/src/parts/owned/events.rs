//! The events with which a member replicates its entries.

use crate::message::bytes::Bytes;
use crate::message::event::Event;
use devts_codec::encode::Codec;
use serde::{Deserialize, Serialize};

/// An entry of the sending member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Unique within the sending process.
    pub(crate) number: u64,
    pub(crate) topic: String,
    pub(crate) key: String,
    /// The encoded value.
    pub(crate) meta: Bytes,
}

impl Record {
    /// Returns an upper bound of the record's encoded size.
    pub(crate) fn size(&self) -> usize {
        record_size(&self.topic, self.key.len() + self.meta.len())
    }
}

/// Returns the size of a record whose key and value have `content` bytes together.
pub(super) fn record_size(topic: &str, content: usize) -> usize {
    topic.len() + content + 48
}

/// Takes the sender's entries from `version - 1` to `version`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Delta {
    pub(crate) version: u64,
    /// An entry that was added or updated.
    pub(crate) put: Option<Record>,
    /// The numbers of the entries that were removed.
    pub(crate) removed: Vec<u64>,
}

impl Delta {
    pub(super) fn size(&self) -> usize {
        self.put.as_ref().map_or(0, Record::size) + size_of_val(self.removed.as_slice())
    }
}

impl Event for Delta {
    const NAME: &'static str = "presence.delta";
    // A peer that keeps running detects a loss, and fetches the entries.
    const BACKGROUND: bool = true;
    const CODEC: Codec = Codec::Cbor;
    type Reply = ();
}

/// Requests the entries of a member, after a [`Delta`] was lost.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fetch {
    /// Requests one page, of the entries with higher numbers. The default keeps the field out of the schema
    /// fingerprint, as the lock files of applications expect.
    #[serde(default)]
    pub(crate) after: u64,
}

impl Event for Fetch {
    const NAME: &'static str = "presence.fetch";
    const CODEC: Codec = Codec::Cbor;
    type Reply = Snapshot;
}

/// A page of the entries of one process.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    /// Identifies the process, because a request can reach a successor with the same node id.
    pub(crate) boot: u64,
    pub(crate) version: u64,
    pub(crate) records: Vec<Record>,
    /// The `after` with which to request the next page, if there is one.
    #[serde(default)]
    pub(crate) next: Option<u64>,
}
