//! The entries of all members by topic and key. Every change passes through here, and is reported to the
//! subscribers of its topic.

use super::changes::Decode;
use super::events::Record;
use super::line::Line;
use super::listing::{DECODED_AT_ONCE, Listing};
use super::sorted::SortedEntries;
use super::stored::StoredEntry;
use crate::api::cluster::Cluster;
use crate::parts::handle::PartHandle;
use crate::parts::subscribers::{Subscriber, Subscribers};
use crate::parts::value::{Encoded, Source, Undecodable};
use devts_proto::Life;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, OnceLock};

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

/// A change to one entry, with its value still encoded.
#[derive(Clone, Debug)]
pub(crate) struct EncodedChange {
    pub(crate) kind: ChangeKind,
    pub(crate) entry: Arc<StoredEntry>,
    pub(crate) value: Encoded,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ChangeKind {
    Added { is_first: bool },
    Updated,
    Removed { is_last: bool },
}

#[derive(Debug)]
struct Topic {
    source: Arc<Source>,
    entries: SortedEntries,
    /// Created when the topic is first listed while it is large.
    line: OnceLock<Arc<Line>>,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    /// The entries of each member that has any, by number.
    owners: BTreeMap<Life, BTreeMap<u64, Arc<StoredEntry>>>,
    /// Invariant: lists exactly the entries of `owners`, and has no empty topic.
    topics: BTreeMap<Arc<str>, Topic>,
    /// The changes that wait for [`Index::notify`].
    unreported: Vec<(ChangeKind, Arc<StoredEntry>)>,
    subscribers: Arc<Subscribers<EncodedChange>>,
    /// The number of changes that were dropped for slow subscribers.
    pub(crate) dropped: u64,
    pub(super) undecodable: Arc<Undecodable>,
}

impl Index {
    pub(super) fn start<P: 'static>(&self, handle: &PartHandle<P>) {
        self.undecodable.start(handle);
        self.subscribers.start(handle);
    }

    pub(crate) fn len(&self) -> usize {
        self.owners.values().map(BTreeMap::len).sum()
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(|topic| &**topic)
    }

    pub(super) fn listing<T>(&self, topic: &str, cluster: &Cluster, decode: Decode<T>) -> Listing<T> {
        Listing {
            cluster: cluster.clone(),
            entries: self.topics.get(topic).map(|topic| topic.entries.clone()).unwrap_or_default(),
            hidden: BTreeSet::new(),
            line: self.line(topic),
            decode,
        }
    }

    /// Returns the line of a topic's readers, if it is too large to be decoded at once.
    pub(super) fn line(&self, topic: &str) -> Option<Arc<Line>> {
        let large = self.topics.get(topic).filter(|topic| topic.entries.len() > DECODED_AT_ONCE)?;
        Some(large.line.get_or_init(Arc::default).clone())
    }

    pub(crate) fn subscribe(&self, topic: Arc<str>) -> Subscriber<EncodedChange> {
        debug_assert!(
            self.unreported.is_empty(),
            "the subscriber would get changes from before its snapshot"
        );
        self.subscribers.subscribe(topic)
    }

    pub(crate) fn get(&self, id: EntryId) -> Option<&StoredEntry> {
        self.owners.get(&id.owner)?.get(&id.number).map(Arc::as_ref)
    }

    /// Returns the entries of a member whose numbers are above `after`, in ascending order.
    pub(crate) fn entries_of(&self, owner: Life, after: u64) -> impl Iterator<Item = &StoredEntry> {
        let entries = self.owners.get(&owner).into_iter();
        entries
            .flat_map(move |entries| entries.range((Excluded(after), Unbounded)))
            .map(|(_, entry)| &**entry)
    }

    /// Adds an entry or updates its value. An entry never changes its topic or key.
    pub(crate) fn put(&mut self, owner: Life, record: &Record) {
        let id = EntryId { owner, number: record.number };
        let entries = self.owners.entry(owner).or_default();
        let current = entries.get(&id.number);
        if current.is_some_and(|current| current.value() == &*record.meta) {
            return;
        }
        let (name, key) =
            current.map_or((&*record.topic, &*record.key), |entry| (entry.topic(), entry.key()));
        let topic = match self.topics.get_mut(name) {
            Some(topic) => topic,
            None => {
                let name = Arc::<str>::from(name);
                let source = Arc::new(Source { undecodable: self.undecodable.clone(), topic: name.clone() });
                let topic = Topic { source, entries: SortedEntries::default(), line: OnceLock::new() };
                self.topics.entry(name).or_insert(topic)
            }
        };
        let kind = match current {
            Some(_) => ChangeKind::Updated,
            None => ChangeKind::Added { is_first: !topic.entries.has_key(key.as_bytes()) },
        };
        let entry = Arc::new(StoredEntry::new(id, topic.source.clone(), key, &record.meta));
        topic.entries.put(entry.clone());
        entries.insert(id.number, entry.clone());
        self.unreported.push((kind, entry));
    }

    pub(crate) fn remove(&mut self, id: EntryId) -> Option<Arc<StoredEntry>> {
        let entries = self.owners.get_mut(&id.owner)?;
        let entry = entries.remove(&id.number)?;
        if entries.is_empty() {
            self.owners.remove(&id.owner);
        }
        let topic = self.topics.get_mut(entry.topic()).expect("every entry is listed in its topic");
        topic.entries.remove(&entry);
        let is_last = !topic.entries.has_key(entry.key_bytes());
        if topic.entries.is_empty() {
            self.topics.remove(entry.topic());
        }
        self.unreported.push((ChangeKind::Removed { is_last }, entry.clone()));
        Some(entry)
    }

    /// Reports the changes so far. Whatever changes entries calls this when it is done, so that a subscriber
    /// is woken once instead of once for each change.
    pub(crate) fn notify(&mut self) {
        let mut changes = std::mem::take(&mut self.unreported);
        // The sort is stable, so it keeps the order within each topic.
        changes.sort_by(|(_, left), (_, right)| left.topic().cmp(right.topic()));
        for changes in changes.chunk_by(|(_, left), (_, right)| left.topic() == right.topic()) {
            let items = changes.iter().map(|(kind, entry)| {
                let value = Encoded::changed(entry.clone());
                (EncodedChange { kind: *kind, entry: entry.clone(), value }, entry.size())
            });
            self.dropped += self.subscribers.extend(changes[0].1.topic(), items);
        }
    }
}

impl Drop for Index {
    fn drop(&mut self) {
        self.subscribers.close();
    }
}
