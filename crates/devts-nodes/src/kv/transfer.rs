//! Takes, restores and merges the snapshots of a `Kv`. No turn takes time in proportion to the size of the
//! map.

use super::map::table::Row;
use super::node::Kv;
use super::snapshot::{Clocks, Countdown, Countdowns, NodeSnapshot};
use crate::limits::WriteError;

impl Kv {
    pub(super) fn freeze(&self) -> NodeSnapshot {
        let cluster = self.notifier.cluster.as_ref();
        let clocks = cluster.map(|node| Clocks { node: node.id().get(), wall: node.wall(), now: node.now() });
        NodeSnapshot::new(self.map.freeze(), self.map.newest_evicted, clocks)
    }

    /// Removes the keys that are not in the snapshot, and then merges it. Returns what is left to do.
    pub(super) fn restore_step(
        &mut self,
        mut snapshot: NodeSnapshot,
    ) -> Result<Option<NodeSnapshot>, WriteError> {
        if let Some(first) = snapshot.retain_from.take().filter(|_| snapshot.error.is_none()) {
            let removed = |change| self.notifier.changed(&change);
            snapshot.retain_from = self.map.retain_step(&mut snapshot.rows, &first, removed);
        }
        if snapshot.retain_from.is_some() { Ok(Some(snapshot)) } else { self.merge_step(snapshot) }
    }

    /// Merges the first rows of a snapshot, and returns the rest.
    pub(super) fn merge_step(
        &mut self,
        mut snapshot: NodeSnapshot,
    ) -> Result<Option<NodeSnapshot>, WriteError> {
        if let Some(error) = snapshot.error {
            return Err(error);
        }
        self.map.newest_evicted = self.map.newest_evicted.max(snapshot.newest_evicted);
        let (rows, has_more) = snapshot.rows.take_step();
        self.merge_rows(rows, snapshot.clocks);
        if has_more {
            return Ok(Some(snapshot));
        }
        for write in snapshot.extra_writes {
            let key = self.apply_to_map(write);
            self.estimate_deadline(&key, false);
        }
        self.map.reindex_quotas();
        Ok(None)
    }

    fn merge_rows(&mut self, rows: Vec<Row>, clocks: Option<Clocks>) {
        let mut entries = Vec::new();
        for (key, slot) in rows {
            let version = slot.entry().version;
            let remaining = slot.countdown(clocks.map(|clocks| clocks.now).unwrap_or_default());
            let outcome = self.map.merge_row((key.clone(), slot));
            self.notifier.applied(&self.map, &key, outcome);
            match remaining {
                Some(remaining) if clocks.is_some() => entries.push(Countdown { key, version, remaining }),
                Some(_) => self.estimate_deadline(&key, false),
                None => {}
            }
        }
        if let Some(clocks) = clocks {
            self.adopt_countdowns(Countdowns { clocks, entries });
        }
    }
}
