//! The entries that this member owns. Each change gets the next version, and is sent to the peers.

use super::Entries;
use super::events::{Delta, Record, Snapshot};
use super::index::{EntryId, Keys};
use super::usage::Usage;
use crate::message::bytes::Bytes;
use crate::parts::congestion::Congestion;
use crate::parts::error::PartError;
use crate::sync::lock;
use devts_proto::Life;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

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
        self.remove_released();
        self.local.last_number += 1;
        self.put(Record { number: self.local.last_number, topic, key, meta })
    }

    pub(super) fn update(&mut self, id: EntryId, meta: Bytes) -> Result<(), PartError> {
        self.handle()?;
        self.remove_released();
        let current = self.index.get(id).filter(|current| current.meta != meta).cloned();
        current.map_or(Ok(()), |current| self.put(Record { meta, ..current }).map(drop))
    }

    /// Lists a topic without the entries whose guards were dropped, so that dropping a guard takes effect
    /// immediately on its own member.
    pub(super) fn list(&self, topic: &str) -> Result<Keys, PartError> {
        self.handle()?;
        let mut keys = self.index.list(topic);
        let released = lock(&self.local.released);
        keys.retain(|_, entries| {
            entries.retain(|(id, _)| !released.contains(id));
            !entries.is_empty()
        });
        Ok(keys)
    }

    /// Removes the entries whose guards were dropped. They share one delta, so that thousands of connections
    /// that close at once do not overflow the outgoing buffers.
    pub(super) fn remove_released(&mut self) {
        let released = std::mem::take(&mut *lock(&self.local.released));
        if released.is_empty() {
            return;
        }
        for record in released.iter().filter_map(|id| self.index.remove(*id)) {
            self.local.usage.release(&record.topic, record.size());
        }
        self.replicate(None, released.iter().map(|id| id.number).collect());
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

    pub(in crate::parts) fn snapshot(&self, life: Life) -> Snapshot {
        let records = self.index.records_of(life).cloned().collect();
        Snapshot { boot: life.boot, version: self.local.version, records }
    }

    fn put(&mut self, record: Record) -> Result<EntryId, PartError> {
        let id = EntryId { owner: self.handle()?.life(), number: record.number };
        self.local.usage.resize(&record.topic, self.index.get(id).map_or(0, Record::size), record.size())?;
        self.index.put(id.owner, record.clone());
        self.replicate(Some(record), Vec::new());
        Ok(id)
    }

    fn replicate(&mut self, put: Option<Record>, removed: Vec<u64>) {
        self.local.version += 1;
        let handle = self.handle.as_ref().expect("only a started part has entries");
        // A peer that is skipped notices the missing version, and fetches a snapshot.
        let skipped = put.as_ref().map_or_else(Vec::new, |record| {
            self.local.congestion.peers_to_skip(handle, &record.topic, record.key.len() + record.meta.len())
        });
        let delta = Delta { version: self.local.version, put, removed };
        handle.for_each_peer(|peer| {
            if !skipped.contains(&peer.node) {
                handle.send_or_warn(peer.node, delta.clone());
            }
        });
    }
}
