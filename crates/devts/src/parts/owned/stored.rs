//! [`StoredEntry`], the one copy of an entry that the index, its snapshots and its changes share.

use super::events::{Record, record_size};
use super::index::EntryId;
use crate::parts::value::Source;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// An update replaces the whole entry, so a snapshot never sees its entries change.
#[derive(Debug)]
pub(crate) struct StoredEntry {
    pub(crate) id: EntryId,
    /// Shared by all entries of the topic.
    pub(in crate::parts) source: Arc<Source>,
    /// The key, followed by the encoded value.
    content: Box<[u8]>,
    key_len: u32,
    /// Whether a reader has reported that it cannot decode the value.
    pub(in crate::parts) is_reported: AtomicBool,
}

impl StoredEntry {
    pub(super) fn new(id: EntryId, source: Arc<Source>, key: &str, value: &[u8]) -> StoredEntry {
        StoredEntry {
            id,
            source,
            content: [key.as_bytes(), value].concat().into(),
            key_len: key.len().try_into().expect("a key is shorter than a message"),
            is_reported: AtomicBool::new(false),
        }
    }

    pub(super) fn topic(&self) -> &str {
        &self.source.topic
    }

    pub(super) fn key(&self) -> &str {
        str::from_utf8(self.key_bytes()).expect("the key was a string")
    }

    /// Returns the key for comparisons, which give the same order as for strings.
    pub(super) fn key_bytes(&self) -> &[u8] {
        &self.content[..self.key_len as usize]
    }

    pub(in crate::parts) fn value(&self) -> &[u8] {
        &self.content[self.key_len as usize..]
    }

    /// Returns what the entry counts against the limits.
    pub(super) fn size(&self) -> usize {
        record_size(self.topic(), self.content.len())
    }

    pub(super) fn to_record(&self) -> Record {
        Record {
            number: self.id.number,
            topic: self.topic().to_owned(),
            key: self.key().to_owned(),
            meta: self.value().into(),
        }
    }
}
