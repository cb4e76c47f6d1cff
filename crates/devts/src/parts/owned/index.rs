//! The entries of all members by topic and key. Every change passes through here, and is reported to the
//! subscribers of its topic.

use super::events::Record;
use crate::parts::subscribers::{Subscriber, Subscribers};
use crate::parts::value::{Encoded, Undecodable};
use devts_proto::Life;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Identifies one entry of an [`Owned`](super::Owned). It is the same on all members, and does not change
/// when the entry's value is updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    pub(crate) owner: Life,
    pub(crate) number: u64,
}

impl EntryId {
    /// Returns the process that owns the entry.
    pub fn owner(&self) -> Life {
        self.owner
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.owner, self.number)
    }
}

/// The entries of one topic, by key. A key rarely has more than a few entries, which are sorted by id.
pub(crate) type Keys = BTreeMap<String, Vec<(EntryId, Encoded)>>;

/// A change to one entry, with its value still encoded.
#[derive(Clone, Debug)]
pub(crate) struct EncodedChange {
    pub(crate) kind: ChangeKind,
    pub(crate) key: Arc<str>,
    pub(crate) id: EntryId,
    pub(crate) value: Encoded,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ChangeKind {
    Added { is_first: bool },
    Updated,
    Removed { is_last: bool },
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    records: BTreeMap<EntryId, Record>,
    /// Invariant: lists exactly the entries of `records`, and has no empty topic or key.
    topics: BTreeMap<String, Keys>,
    subscribers: Arc<Subscribers<EncodedChange>>,
    /// The number of changes that were dropped for slow subscribers.
    pub(crate) dropped: u64,
    pub(super) undecodable: Arc<Undecodable>,
}

impl Index {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    pub(crate) fn list(&self, topic: &str) -> Keys {
        self.topics.get(topic).cloned().unwrap_or_default()
    }

    pub(crate) fn subscribe(&self, topic: Arc<str>) -> Subscriber<EncodedChange> {
        self.subscribers.subscribe(topic)
    }

    pub(crate) fn get(&self, id: EntryId) -> Option<&Record> {
        self.records.get(&id)
    }

    pub(crate) fn records_of(&self, owner: Life) -> impl Iterator<Item = &Record> {
        let ids = EntryId { owner, number: 0 }..=EntryId { owner, number: u64::MAX };
        self.records.range(ids).map(|(_, record)| record)
    }

    /// Adds an entry or updates its value. An entry never changes its topic or key.
    pub(crate) fn put(&mut self, owner: Life, record: Record) {
        let id = EntryId { owner, number: record.number };
        if self.get(id).is_some_and(|current| current.meta == record.meta) {
            return;
        }
        let value = self.undecodable.watch(&record.topic, record.meta.clone());
        let entries =
            self.topics.entry(record.topic.clone()).or_default().entry(record.key.clone()).or_default();
        let kind = match entries.binary_search_by_key(&id, |(id, _)| *id) {
            Ok(at) => {
                entries[at].1 = value.clone();
                ChangeKind::Updated
            }
            Err(at) => {
                entries.insert(at, (id, value.clone()));
                ChangeKind::Added { is_first: entries.len() == 1 }
            }
        };
        self.report(&record, EncodedChange { kind, key: record.key.as_str().into(), id, value });
        self.records.insert(id, record);
    }

    pub(crate) fn remove(&mut self, id: EntryId) -> Option<Record> {
        let record = self.records.remove(&id)?;
        let keys = self.topics.get_mut(&record.topic)?;
        let entries = keys.get_mut(&record.key)?;
        let (_, value) = entries.remove(entries.binary_search_by_key(&id, |(id, _)| *id).ok()?);
        let is_last = entries.is_empty();
        if is_last {
            keys.remove(&record.key);
        }
        if keys.is_empty() {
            self.topics.remove(&record.topic);
        }
        let kind = ChangeKind::Removed { is_last };
        self.report(&record, EncodedChange { kind, key: record.key.as_str().into(), id, value });
        Some(record)
    }

    /// Replaces all entries of a member, and reports only the differences.
    pub(crate) fn replace(&mut self, owner: Life, records: Vec<Record>) {
        let mut stale: BTreeSet<u64> = self.records_of(owner).map(|record| record.number).collect();
        // Adding comes first, so that a key whose entry was replaced by another never appears to be absent.
        for record in records {
            stale.remove(&record.number);
            self.put(owner, record);
        }
        for number in stale {
            self.remove(EntryId { owner, number });
        }
    }

    fn report(&mut self, record: &Record, change: EncodedChange) {
        self.dropped += self.subscribers.push(&record.topic, || (change, record.size()));
    }
}

impl Drop for Index {
    fn drop(&mut self) {
        self.subscribers.close();
    }
}
