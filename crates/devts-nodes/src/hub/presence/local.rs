//! The entries that this hub tracks. Each change gets the next version, and is sent to the other hubs.

use super::events::{Delta, Record, Snapshot};
use super::index::{EntryId, Index};
use crate::hub::support::error::HubError;
use crate::hub::support::lock;
use crate::hub::support::peers::broadcast;
use devts::membership::Life;
use devts::{Bytes, Context};
use std::sync::{Arc, Mutex};

/// The maximum total size of a hub's own entries. A [`Snapshot`] must fit in one message of 16 MiB.
const BYTES_MAX: usize = 12 << 20;

/// The numbers of the entries whose guards were dropped, and that no turn has removed yet. A destructor
/// cannot wait for a turn. The list is bounded by the number of entries.
pub(crate) type Released = Arc<Mutex<Vec<u64>>>;

#[derive(Debug, Default)]
pub(crate) struct LocalEntries {
    pub(crate) version: u64,
    pub(crate) bytes: usize,
    pub(crate) released: Released,
    last_number: u64,
    /// This process, known once the hub has joined.
    life: Option<Life>,
}

impl LocalEntries {
    pub(crate) fn start(&mut self, life: Life) {
        self.life = Some(life);
    }

    pub(crate) fn track<N>(
        &mut self,
        topic: String,
        key: String,
        meta: Bytes,
        index: &mut Index,
        cx: &mut Context<N>,
    ) -> Result<EntryId, HubError> {
        self.last_number += 1;
        self.put(Record { number: self.last_number, topic, key, meta }, index, cx)?;
        Ok(self.id(self.last_number))
    }

    pub(crate) fn update<N>(
        &mut self,
        id: EntryId,
        meta: Bytes,
        index: &mut Index,
        cx: &mut Context<N>,
    ) -> Result<(), HubError> {
        let current = index.get(id).filter(|current| current.meta != meta).cloned();
        current.map_or(Ok(()), |current| self.put(Record { meta, ..current }, index, cx))
    }

    /// Removes the entries whose guards were dropped. They share one delta, so that thousands of connections
    /// that close at once do not overflow the outgoing buffers.
    pub(crate) fn remove_released<N>(&mut self, index: &mut Index, cx: &mut Context<N>) {
        let removed = std::mem::take(&mut *lock(&self.released));
        if removed.is_empty() {
            return;
        }
        for number in &removed {
            self.bytes -= index.remove(self.id(*number)).map_or(0, |record| record.size());
        }
        self.replicate(None, removed, cx);
    }

    pub(crate) fn snapshot(&self, index: &Index) -> Snapshot {
        let life = self.life();
        Snapshot {
            boot: life.boot,
            version: self.version,
            records: index.records_of(life).cloned().collect(),
        }
    }

    fn put<N>(&mut self, record: Record, index: &mut Index, cx: &mut Context<N>) -> Result<(), HubError> {
        let replaced = index.get(self.id(record.number)).map_or(0, Record::size);
        let bytes = self.bytes - replaced + record.size();
        if bytes > BYTES_MAX {
            return Err(HubError::TooManyEntries);
        }
        self.bytes = bytes;
        index.put(self.life(), record.clone());
        self.replicate(Some(record), Vec::new(), cx);
        Ok(())
    }

    fn replicate<N>(&mut self, put: Option<Record>, removed: Vec<u64>, cx: &mut Context<N>) {
        self.version += 1;
        broadcast(cx, Delta { version: self.version, put, removed });
    }

    fn id(&self, number: u64) -> EntryId {
        EntryId { hub: self.life(), number }
    }

    fn life(&self) -> Life {
        self.life.expect("`joined` is the first turn")
    }
}
