//! The entries that this member owns. Each change gets the next version, and is sent to the peers.

use super::Entries;
use super::events::{Delta, Record, Snapshot};
use super::index::{EntryId, Keys};
use crate::message::bytes::Bytes;
use crate::parts::error::PartError;
use crate::sync::lock;
use devts_proto::Life;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// The maximum total size of a member's own entries. A [`Snapshot`] must fit in one message of 16 MiB.
const BYTES_MAX: usize = 12 << 20;

/// The entries whose guards were dropped, and that no turn has removed yet. A destructor cannot wait for a
/// turn. The set is bounded by the number of entries.
pub(super) type Released = Arc<Mutex<BTreeSet<EntryId>>>;

#[derive(Debug, Default)]
pub(super) struct LocalEntries {
    pub(super) bytes: usize,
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
        for id in &released {
            self.local.bytes -= self.index.remove(*id).map_or(0, |record| record.size());
        }
        self.replicate(None, released.iter().map(|id| id.number).collect());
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
        let bytes = self.local.bytes - self.index.get(id).map_or(0, Record::size) + record.size();
        if bytes > BYTES_MAX {
            return Err(PartError::Full);
        }
        self.local.bytes = bytes;
        self.index.put(id.owner, record.clone());
        self.replicate(Some(record), Vec::new());
        Ok(id)
    }

    fn replicate(&mut self, put: Option<Record>, removed: Vec<u64>) {
        self.local.version += 1;
        let handle = self.handle().expect("only a started part has entries");
        handle.send_to_peers(Delta { version: self.local.version, put, removed });
    }
}
