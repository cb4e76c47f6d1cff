//! Takes, restores and merges the snapshots of a `Kv`. No turn takes time in proportion to the size of the
//! map, but all changes of a snapshot become visible in one turn, because any two of them can belong to one
//! atomic batch.
//!
//! 1. The snapshot is compared with the map, and only the difference is kept.
//! 2. A small difference is applied in one step. A large one is applied to a copy of the map, which shares
//!    its keys and values, receives the writes between the steps too, and finally replaces the map.
//! 3. Watchers are notified.
//!
//! A node that has not joined has no readers, so it applies each step directly.

use super::map::rows::{BYTES_PER_STEP, KEYS_PER_STEP};
use super::map::table::Row;
use super::node::Kv;
use super::snapshot::{Clocks, Countdown, Countdowns, NodeSnapshot, Phase};
use super::staging::Staging;
use devts::toolkit::{unblock_disk, warn_throttled};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What a snapshot does to the keys that it does not contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// It removes them.
    Restore,
    /// It keeps them.
    Merge,
}

impl Kv {
    pub(super) fn freeze(&self) -> NodeSnapshot {
        let cluster = self.notifier.cluster.as_ref();
        let clocks = cluster.map(|node| Clocks { node: node.id().get(), wall: node.wall(), now: node.now() });
        if clocks.is_none() && !self.expiry.received.is_empty() {
            self.expiry.has_omitted_countdowns.store(true, Relaxed);
        }
        let snapshot = NodeSnapshot::new(self.map.freeze(), self.map.newest_evicted, clocks);
        NodeSnapshot { newest_released: self.map.newest_released, ..snapshot }
    }

    /// Takes the next step of applying a snapshot, and returns what is left to do.
    pub(super) fn transfer_step(
        &mut self,
        mut snapshot: NodeSnapshot,
        mode: Mode,
    ) -> devts::Result<Option<NodeSnapshot>> {
        if let Some(error) = snapshot.error {
            return Err(error.into());
        }
        let next = match snapshot.phase.clone() {
            Phase::Start => {
                self.staging = Staging::default(); // a panic may have interrupted the previous snapshot
                match mode {
                    Mode::Restore => self.find_removals(&mut snapshot, ""),
                    Mode::Merge => self.check_merge(&mut snapshot, "")?,
                }
            }
            Phase::CheckOwnKeys(first) => self.check_merge(&mut snapshot, &first)?,
            Phase::CheckRows(first) => self.check_rest(&mut snapshot, first)?,
            Phase::FindRemovals(first) => self.find_removals(&mut snapshot, &first),
            Phase::Compare => self.compare_rows(&mut snapshot, mode),
            Phase::Copy(first) => {
                let copy = self.staging.copy.get_or_insert_with(|| Box::new(self.map.empty_copy()));
                Some(copy.copy_step(&self.map, &first).map_or(Phase::Apply, Phase::Copy))
            }
            Phase::Apply if self.staging.has_changes() => {
                self.apply_next_changes(snapshot.clocks);
                Some(Phase::Apply)
            }
            Phase::Apply => self.publish(&mut snapshot),
            Phase::Announce => self.announce_changes(),
        };
        Ok(next.map(|phase| NodeSnapshot { phase, ..snapshot }))
    }

    fn has_readers(&self) -> bool {
        self.notifier.cluster.is_some()
    }

    /// Both checks precede the first change. A small map passes them in the step that also compares it.
    fn check_merge(&mut self, snapshot: &mut NodeSnapshot, first: &str) -> devts::Result<Option<Phase>> {
        match self.check_own_keys(snapshot, first)? {
            Some(next) => Ok(Some(next)),
            None => self.check_rest(snapshot, 0),
        }
    }

    fn check_rest(&mut self, snapshot: &mut NodeSnapshot, first: usize) -> devts::Result<Option<Phase>> {
        Ok(self.check_rows(snapshot, first)?.or_else(|| self.compare_rows(snapshot, Mode::Merge)))
    }

    fn find_removals(&mut self, snapshot: &mut NodeSnapshot, first: &str) -> Option<Phase> {
        let (missing, next) = self.map.missing_from(&mut snapshot.rows, first);
        self.staging.removals.extend(missing);
        if !self.has_readers() {
            self.apply_next_changes(snapshot.clocks);
        }
        next.map(Phase::FindRemovals).or_else(|| self.compare_rows(snapshot, Mode::Restore))
    }

    fn compare_rows(&mut self, snapshot: &mut NodeSnapshot, mode: Mode) -> Option<Phase> {
        let (mut rows, has_more) = snapshot.rows.take_step();
        if mode == Mode::Merge {
            self.staging.possibly_deleted += rows.iter().filter(|row| self.map.may_have_deleted(row)).count();
        }
        if self.has_readers() {
            let (changes, known): (Vec<_>, _) = rows.into_iter().partition(|row| self.map.is_changed_by(row));
            self.staging.batches.extend((!changes.is_empty()).then_some(changes));
            // These can still contribute a causal context or a better deadline.
            rows = known;
        }
        self.merge_rows(rows, snapshot.clocks);
        if has_more {
            return Some(Phase::Compare);
        }
        if !self.staging.fits_one_step() {
            return Some(Phase::Copy("".into()));
        }
        while self.staging.has_changes() {
            self.apply_next_changes(snapshot.clocks);
        }
        self.publish(snapshot)
    }

    /// Removals come first, so that removed tombstones do not count against the bounds of new ones.
    fn apply_next_changes(&mut self, clocks: Option<Clocks>) {
        if self.staging.removals.is_empty()
            && let Some(rows) = self.staging.batches.pop_front()
        {
            return self.merge_rows(rows, clocks);
        }
        for _ in 0..KEYS_PER_STEP {
            let Some(key) = self.staging.removals.pop_front() else { return };
            if self.staging.target(&mut self.map).remove(&key).is_some_and(|entry| entry.value.is_some()) {
                self.note_change(&key);
            }
        }
    }

    fn merge_rows(&mut self, rows: Vec<Row>, clocks: Option<Clocks>) {
        let mut entries = Vec::new();
        for (key, slot) in rows {
            let version = slot.entry().version;
            let remaining = slot.countdown(clocks.map(|clocks| clocks.now).unwrap_or_default());
            let outcome = self.staging.target(&mut self.map).merge_row((key.clone(), slot));
            if outcome.is_change {
                self.note_change(&key);
            }
            self.notifier.lost(outcome.lost);
            match remaining {
                Some(remaining) if clocks.is_some() => entries.push(Countdown { key, version, remaining }),
                Some(_) => self.estimate_deadline(&key),
                None => {}
            }
        }
        if let Some(clocks) = clocks {
            self.adopt_countdowns(Countdowns { clocks, entries });
        }
    }

    /// A change of the copy is recorded even if it has no watcher, because one can subscribe before the swap.
    fn note_change(&mut self, key: &Arc<str>) {
        match self.staging.copy {
            Some(_) => _ = self.staging.unannounced.insert(key.clone()),
            None => self.notifier.changed(&self.map, key),
        }
    }

    /// Completes the turn in which the snapshot becomes visible.
    fn publish(&mut self, snapshot: &mut NodeSnapshot) -> Option<Phase> {
        if let Some(cluster) = &self.notifier.cluster {
            if let Some(copy) = self.staging.copy.take() {
                let previous = self.map.replace_with(*copy);
                // Freeing a large map takes too long for a turn.
                cluster.spawn(unblock_disk(cluster, move || drop(previous)));
            }
            if let count @ 1.. = self.staging.possibly_deleted {
                let text = format_args!(
                    "merged {count} keys from another replica that may have been deleted here, because they \
                     are older than a discarded tombstone. If that replica was away for long, check for keys \
                     that have reappeared"
                );
                warn_throttled(cluster, "devts::kv", "reappeared", text);
            }
        }
        self.map.newest_evicted = self.map.newest_evicted.max(snapshot.newest_evicted);
        self.map.newest_released = self.map.newest_released.max(snapshot.newest_released);
        for write in std::mem::take(&mut snapshot.extra_writes) {
            let key = self.apply_to_map(write);
            self.estimate_deadline(&key);
        }
        self.map.reindex_quotas();
        self.announce_changes()
    }

    /// Reports current values, so that no notification contradicts that of a write since the swap.
    fn announce_changes(&mut self) -> Option<Phase> {
        let mut bytes = 0;
        for _ in 0..KEYS_PER_STEP {
            let Some(key) = self.staging.unannounced.pop_first() else {
                self.staging = Staging::default();
                return None;
            };
            self.notifier.changed(&self.map, &key);
            // The queues of watchers are bounded in bytes, and drain between the steps.
            bytes += self.map.get(&key).map_or(0, |value| value.len());
            if bytes >= BYTES_PER_STEP {
                break;
            }
        }
        Some(Phase::Announce)
    }
}
