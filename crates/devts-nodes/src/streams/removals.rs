//! `Removals`: the newest message that each stream has lost, which decides whether a subscriber has lagged.
//!
//! The [`Log`] only has an upper bound for that, because all streams share its floor. This table is not part
//! of the replicated state, whose stored format has no field for it, so no command may depend on it.
//! A replica that starts from a snapshot [backfills](super::backfill) the table from its peers.
//!
//! Invariant: the table may overstate a loss, but never understates one. That also holds if two names have
//! the same hash, because they then share the greater index.

use super::log::{Log, Message};
use devts_store::__private::sync::lock;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// The maximum number of streams. Beyond it, the oldest removal is forgotten.
const CAPACITY: usize = 100_000;
/// The maximum number of streams in a [`RemovalPage`].
const PAGE_LEN: usize = 5000;

/// The table, which a replica shares with the mirror of its process.
#[derive(Debug, Default)]
pub(super) struct Removals(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    /// By the hash of the stream's name, so that long names take no more memory.
    by_stream: BTreeMap<u64, Removal>,
    /// The index and the hash of each entry of `by_stream`.
    by_age: BTreeSet<(u64, u64)>,
    /// Messages up to this index were evicted before the table was created.
    unknown_up_to: u64,
    /// Removals up to this index were dropped at the capacity.
    forgotten_up_to: u64,
    forgotten_count: u64,
    awaits_backfill: bool,
}

#[derive(Clone, Copy, Debug)]
struct Removal {
    index: u64,
    /// Whether the index is from a snapshot, where it may be that of a clearing instead of a message.
    is_estimate: bool,
}

/// The part of a table for a range of hashes.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RemovalPage {
    /// Pairs of a hash and an index.
    entries: Vec<(u64, u64)>,
    /// The entries cover every removed message after this index.
    pub(super) horizon: u64,
    /// The hash at which the next page starts.
    pub(super) next: Option<u64>,
}

/// Peers exchange these hashes, so the function must not change. The store's `hash_bytes` has too many
/// collisions among short numbers.
fn hash_name(stream: &str) -> u64 {
    SipHasher13::new().hash(stream.as_bytes())
}

impl Removals {
    /// Creates a table with what a log reveals about its past.
    pub(super) fn of(log: &Log) -> Removals {
        let mut table = Table { unknown_up_to: log.floor(), ..Table::default() };
        for (stream, index) in log.trimmed_streams() {
            table.raise(hash_name(stream), Removal { index, is_estimate: true });
        }
        table.awaits_backfill = log.floor() > 0 || !table.by_stream.is_empty();
        Removals(Mutex::new(table))
    }

    pub(super) fn record(&self, removed: &Message) {
        // Subscribers do not receive the record of a clearing, so they cannot miss it.
        if removed.payload.is_some() {
            let removal = Removal { index: removed.index, is_estimate: false };
            lock(&self.0).raise(hash_name(&removed.stream), removal);
        }
    }

    /// Returns an index after which the stream has lost no message.
    pub(super) fn complete_after(&self, stream: &str) -> u64 {
        let table = lock(&self.0);
        let removal = table.by_stream.get(&hash_name(stream));
        removal.map_or(0, |removal| removal.index).max(table.horizon())
    }

    pub(super) fn forgotten_count(&self) -> u64 {
        lock(&self.0).forgotten_count
    }

    /// Returns whether the first backfill is pending, so that the table may still overstate a loss.
    pub(super) fn awaits_backfill(&self) -> bool {
        lock(&self.0).awaits_backfill
    }

    pub(super) fn stop_awaiting_backfill(&self) {
        lock(&self.0).awaits_backfill = false;
    }

    pub(super) fn page(&self, from: u64) -> RemovalPage {
        let table = lock(&self.0);
        let mut rest = table.by_stream.range(from..).map(|(hash, removal)| (*hash, removal.index));
        let entries = rest.by_ref().take(PAGE_LEN).collect();
        RemovalPage { entries, horizon: table.horizon(), next: rest.next().map(|(hash, _)| hash) }
    }

    /// Adds a page from a peer. The peer must have applied every command in the snapshot from which this
    /// table started, because its entries replace the estimates from that snapshot.
    pub(super) fn merge(&self, page: &RemovalPage) {
        let mut table = lock(&self.0);
        for &(hash, index) in page.entries.iter().filter(|(_, index)| *index > page.horizon) {
            if table.by_stream.get(&hash).is_some_and(|removal| removal.is_estimate) {
                table.remove(hash);
            }
            table.raise(hash, Removal { index, is_estimate: false });
        }
    }

    /// Records that all pages of a replica are merged. `horizon` is the greatest among them.
    pub(super) fn complete_merge(&self, horizon: u64) {
        let mut table = lock(&self.0);
        table.unknown_up_to = table.unknown_up_to.min(horizon);
    }
}

impl Table {
    fn horizon(&self) -> u64 {
        self.unknown_up_to.max(self.forgotten_up_to)
    }

    fn remove(&mut self, hash: u64) -> Option<u64> {
        let index = self.by_stream.remove(&hash)?.index;
        self.by_age.remove(&(index, hash));
        Some(index)
    }

    fn raise(&mut self, hash: u64, removal: Removal) {
        let index = self.remove(hash).unwrap_or(0).max(removal.index);
        self.by_stream.insert(hash, Removal { index, ..removal });
        self.by_age.insert((index, hash));
        if self.by_stream.len() > CAPACITY
            && let Some((index, oldest)) = self.by_age.pop_first()
        {
            self.by_stream.remove(&oldest);
            self.forgotten_up_to = self.forgotten_up_to.max(index);
            self.forgotten_count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CAPACITY, Log, Message, Removals};

    #[test]
    #[ignore = "slow"]
    fn full_table_and_its_backfilled_copy_overstate_only_the_oldest_removals() {
        let last = CAPACITY as u64 + 10;
        let full = Removals::default();
        for index in 1..=last {
            let payload = Some(bytes::Bytes::new());
            full.record(&Message {
                index,
                millis: 0,
                stream: index.to_string(),
                payload,
                key: None,
                trimmed: 0,
            });
        }
        assert_eq!(full.forgotten_count(), 10);

        let mut log = Log::default();
        log.evict_up_to(last, |_| {});
        let copy = Removals::of(&log);
        for page in std::iter::successors(Some(full.page(0)), |page| Some(full.page(page.next?))) {
            copy.merge(&page);
            assert_eq!(copy.complete_after("quiet"), last);
        }
        copy.complete_merge(full.page(0).horizon);
        for table in [full, copy] {
            assert!((1..=last).all(|index| table.complete_after(&index.to_string()) == index.max(10)));
        }
    }
}
