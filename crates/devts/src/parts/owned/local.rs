//! The entries that this member owns. Each change gets the next version, and is sent to the peers.

use super::changes::Decode;
use super::events::{Delta, Record, Snapshot};
use super::index::EntryId;
use super::listing::Listing;
use super::stored::StoredEntry;
use super::usage::Usage;
use super::{CHANGES_PER_TURN, Entries};
use crate::message::bytes::Bytes;
use crate::parts::congestion::Congestion;
use crate::parts::error::{PartError, check_name};
use crate::sync::lock;
use devts_proto::Life;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// The size at which a page of a snapshot ends. It bounds the turns that write and apply the page, and the
/// time for which other replies wait behind it.
const PAGE_BYTES: usize = 256 << 10;

/// The entries whose guards were dropped, and that no turn has removed yet. A destructor cannot wait for a
/// turn. The set is bounded by the number of entries.
pub(super) type Released = Arc<Mutex<BTreeSet<EntryId>>>;

#[derive(Debug, Default)]
pub(super) struct LocalEntries {
    pub(super) usage: Usage,
    congestion: Congestion,
    pub(super) released: Released,
    version: u64,
    last_number: u64,
}

impl Entries {
    pub(super) fn insert(&mut self, topic: String, key: String, meta: Bytes) -> Result<EntryId, PartError> {
        self.local.last_number += 1;
        let record = Record { number: self.local.last_number, topic, key, meta };
        self.after_releases(|entries| entries.put(&record))
    }

    pub(super) fn update(&mut self, id: EntryId, meta: Bytes) -> Result<(), PartError> {
        self.handle()?;
        self.after_releases(|entries| {
            let current = entries.index.get(id).filter(|current| current.value() != &*meta);
            let record = current.map(|current| Record { meta: meta.clone(), ..current.to_record() });
            record.map_or(Ok(()), |record| entries.put(&record).map(drop))
        })
    }

    /// Makes a change, for which the space of all entries whose guards were dropped is available.
    fn after_releases<R>(
        &mut self,
        change: impl Fn(&mut Entries) -> Result<R, PartError>,
    ) -> Result<R, PartError> {
        loop {
            let has_more = self.remove_released();
            match change(self) {
                Err(PartError::Full) if has_more => {}
                result => return result,
            }
        }
    }

    /// Lists a topic without the entries whose guards were dropped, so that dropping a guard takes effect
    /// immediately on its own member.
    pub(super) fn listing<T>(&self, topic: &str, decode: Decode<T>) -> Result<Listing<T>, PartError> {
        check_name("topic", topic)?;
        let listing = self.index.listing(topic, self.handle()?, decode);
        Ok(Listing { hidden: lock(&self.local.released).clone(), ..listing })
    }

    /// Removes entries whose guards were dropped. They share one delta, so that thousands of connections that
    /// close at once do not overflow the outgoing buffers. Returns whether more are left for a later turn.
    pub(super) fn remove_released(&mut self) -> bool {
        let mut released = lock(&self.local.released);
        let removed: Vec<EntryId> =
            std::iter::from_fn(|| released.pop_first()).take(CHANGES_PER_TURN).collect();
        let has_more = !released.is_empty();
        drop(released);
        if removed.is_empty() {
            return false;
        }
        for entry in removed.iter().filter_map(|id| self.index.remove(*id)) {
            self.local.usage.release(entry.topic(), entry.size());
        }
        self.replicate(None, removed.iter().map(|id| id.number).collect());
        if has_more {
            self.in_later_turn(|entries| _ = entries.remove_released());
        }
        has_more
    }

    pub(in crate::parts) fn tick(&mut self) {
        // The `peer` hook can report a departure several seconds after the view does.
        self.remove_departed();
        self.local.congestion.decay();
        self.handle.iter().for_each(|handle| self.local.usage.report(handle));
    }

    pub(in crate::parts) fn version(&self) -> u64 {
        self.local.version
    }

    /// Returns the page of this member's entries that follows the number `after`.
    pub(in crate::parts) fn snapshot(&self, life: Life, after: u64) -> Snapshot {
        let mut snapshot =
            Snapshot { boot: life.boot, version: self.version(), records: Vec::new(), next: None };
        let mut bytes = 0;
        for entry in self.index.entries_of(life, after) {
            if bytes >= PAGE_BYTES {
                snapshot.next = snapshot.records.last().map(|record| record.number);
                break;
            }
            bytes += entry.size();
            snapshot.records.push(entry.to_record());
        }
        snapshot
    }

    fn put(&mut self, record: &Record) -> Result<EntryId, PartError> {
        let id = EntryId { owner: self.handle()?.life(), number: record.number };
        let previous_size = self.index.get(id).map_or(0, StoredEntry::size);
        self.local.usage.resize(&record.topic, previous_size, record.size())?;
        self.index.put(id.owner, record);
        self.replicate(Some(record.clone()), Vec::new());
        Ok(id)
    }

    /// Reports a change to the local subscribers and to the peers.
    fn replicate(&mut self, put: Option<Record>, removed: Vec<u64>) {
        self.index.notify();
        self.local.version += 1;
        let handle = self.handle.as_ref().expect("only a started part has entries");
        // A peer that is skipped notices the missing version, and fetches a snapshot.
        let skipped = put.as_ref().map_or_else(Vec::new, |record| {
            self.local.congestion.peers_to_skip(handle, &record.topic, record.key.len() + record.meta.len())
        });
        let delta = Delta { version: self.local.version, put, removed };
        handle.for_each_peer(|peer| {
            if !skipped.contains(&peer.node) {
                handle.send_paced(peer, delta.clone(), delta.size());
            }
        });
    }
}
