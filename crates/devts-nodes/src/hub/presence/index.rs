//! The entries of all hubs by topic and key. Every change passes through here, and is reported to the
//! subscribers of its topic.

use super::events::Record;
use crate::hub::support::payload::Payload;
use crate::hub::support::subscribers::{Subscriber, Subscribers};
use devts::membership::Life;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Identifies one presence entry, such as one browser tab. It is the same on all instances, and does not
/// change when the entry's metadata is updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    pub(crate) hub: Life,
    pub(crate) number: u64,
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.hub, self.number)
    }
}

/// The entries of one topic, by key. A key rarely has more than a few entries, which are sorted by id.
pub(crate) type Keys = BTreeMap<String, Vec<(EntryId, Arc<Payload>)>>;

/// A change to one entry, with its metadata still encoded.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) kind: ChangeKind,
    pub(crate) key: Arc<str>,
    pub(crate) id: EntryId,
    pub(crate) meta: Arc<Payload>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ChangeKind {
    Joined { is_first: bool },
    Updated,
    Left { is_last: bool },
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    records: BTreeMap<EntryId, Record>,
    /// Invariant: lists exactly the entries of `records`, and has no empty topic or key.
    topics: BTreeMap<String, Keys>,
    subscribers: Arc<Subscribers<Change>>,
    /// The number of changes that were dropped for slow subscribers.
    pub(crate) dropped: u64,
}

impl Index {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn list(&self, topic: &str) -> Keys {
        self.topics.get(topic).cloned().unwrap_or_default()
    }

    pub(crate) fn subscribe(&self, topic: Arc<str>) -> Subscriber<Change> {
        self.subscribers.subscribe(topic)
    }

    pub(crate) fn get(&self, id: EntryId) -> Option<&Record> {
        self.records.get(&id)
    }

    pub(crate) fn records_of(&self, hub: Life) -> impl Iterator<Item = &Record> {
        let ids = EntryId { hub, number: 0 }..=EntryId { hub, number: u64::MAX };
        self.records.range(ids).map(|(_, record)| record)
    }

    /// Adds an entry or updates its metadata. An entry never changes its topic or key.
    pub(crate) fn put(&mut self, hub: Life, record: Record) {
        let id = EntryId { hub, number: record.number };
        if self.get(id).is_some_and(|current| current.meta == record.meta) {
            return;
        }
        let meta = Payload::new(record.meta.clone());
        let entries =
            self.topics.entry(record.topic.clone()).or_default().entry(record.key.clone()).or_default();
        let kind = match entries.binary_search_by_key(&id, |(id, _)| *id) {
            Ok(at) => {
                entries[at].1 = meta.clone();
                ChangeKind::Updated
            }
            Err(at) => {
                entries.insert(at, (id, meta.clone()));
                ChangeKind::Joined { is_first: entries.len() == 1 }
            }
        };
        self.report(&record, Change { kind, key: record.key.as_str().into(), id, meta });
        self.records.insert(id, record);
    }

    pub(crate) fn remove(&mut self, id: EntryId) -> Option<Record> {
        let record = self.records.remove(&id)?;
        let keys = self.topics.get_mut(&record.topic)?;
        let entries = keys.get_mut(&record.key)?;
        let (_, meta) = entries.remove(entries.binary_search_by_key(&id, |(id, _)| *id).ok()?);
        let is_last = entries.is_empty();
        if is_last {
            keys.remove(&record.key);
        }
        if keys.is_empty() {
            self.topics.remove(&record.topic);
        }
        let kind = ChangeKind::Left { is_last };
        self.report(&record, Change { kind, key: record.key.as_str().into(), id, meta });
        Some(record)
    }

    /// Replaces all entries of a hub, and reports only the differences.
    pub(crate) fn replace(&mut self, hub: Life, records: Vec<Record>) {
        let mut stale: BTreeSet<u64> = self.records_of(hub).map(|record| record.number).collect();
        // Adding comes first, so that a user who closed one tab and opened another never appears offline.
        for record in records {
            stale.remove(&record.number);
            self.put(hub, record);
        }
        for number in stale {
            self.remove(EntryId { hub, number });
        }
    }

    fn report(&mut self, record: &Record, change: Change) {
        self.dropped += self.subscribers.push(&record.topic, &change, record.size());
    }
}

impl Drop for Index {
    fn drop(&mut self) {
        self.subscribers.close();
    }
}
