//! Which tombstones a map keeps.
//!
//! A tombstone stops an older write from bringing its key back. Each [`Cause`] has a bound of its own, so
//! that a flood of unimportant tombstones cannot displace the important ones.
//!
//! | cause | always kept | the surplus is discarded |
//! |---|---|---|
//! | `Expired`, `Blind` | [`KEPT`] | at once |
//! | `Deleted` | [`KEPT`] | once every replica has received it |
//! | `Revoked` | [`KEPT`] | once every replica has received it, and its retention has passed |
//! | `Renamed` | none | once every replica has received it |
//!
//! The node knows who has received what, so it releases the surplus (`kv::retention`). The map only enforces
//! the [maximum](KvMap::max_tombstones).

use super::KvMap;
use crate::kv::entry::{Entry, UNTIL_RECEIVED};
use crate::kv::version::Version;
use devts_store::Stamp;
use devts_store::internal::stamp::RawStamp;
use std::collections::BTreeSet;
use std::time::Duration;

const KEPT: usize = 100_000;
/// The maximum number of tombstones of one cause, unless the map may have more keys than this.
const MAX: usize = 1_000_000;

/// Why a key has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It has expired, or was evicted.
    Expired,
    /// It was deleted on a node that had no value for it, or by 0.1.0.
    Blind,
    Deleted,
    Revoked,
    Renamed,
}

impl Cause {
    /// The causes whose surplus the node releases.
    pub(crate) const HELD: [Cause; 3] = [Cause::Deleted, Cause::Revoked, Cause::Renamed];

    fn of(tombstone: &Entry) -> Cause {
        match (tombstone.version.is_derived(), tombstone.retention()) {
            (true, None) => Cause::Expired,
            (true, Some(_)) => Cause::Renamed,
            (false, None) => Cause::Blind,
            (false, Some(UNTIL_RECEIVED)) => Cause::Deleted,
            (false, Some(_)) => Cause::Revoked,
        }
    }
}

/// The tombstones of each cause, in the order in which they are discarded.
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones {
    by_cause: [BTreeSet<(Version, String)>; 5],
    /// How many tombstones were discarded at the maximum, and are not reported yet.
    pub(super) overflowed: u64,
}

/// Ignores the count, which is local to a node.
impl PartialEq for Tombstones {
    fn eq(&self, other: &Tombstones) -> bool {
        self.by_cause == other.by_cause
    }
}

impl Eq for Tombstones {}

impl Tombstones {
    pub(super) fn len(&self) -> usize {
        self.by_cause.iter().map(BTreeSet::len).sum()
    }

    pub(super) fn of(&self, cause: Cause) -> &BTreeSet<(Version, String)> {
        &self.by_cause[cause as usize]
    }

    pub(super) fn insert(&mut self, key: &str, tombstone: &Entry) {
        self.by_cause[Cause::of(tombstone) as usize].insert((position(tombstone), key.to_owned()));
    }

    pub(super) fn remove(&mut self, key: &str, tombstone: &Entry) {
        self.by_cause[Cause::of(tombstone) as usize].remove(&(position(tombstone), key.to_owned()));
    }
}

/// Returns the version of a tombstone, with the timestamp at which its retention ends.
fn position(tombstone: &Entry) -> Version {
    let Some(retention) = tombstone.retention() else { return tombstone.version };
    let end = tombstone.version.stamp.get().saturating_add(Stamp::at(retention).get());
    Version { stamp: Stamp::from_raw(end), ..tombstone.version }
}

impl KvMap {
    /// Returns the number of tombstones of a [held](Cause::HELD) cause at which the first ones are discarded,
    /// even if a replica still needs them.
    pub(crate) fn max_tombstones(&self) -> usize {
        self.limits.entries.max(MAX)
    }

    pub(crate) fn count_tombstones(&self, cause: Cause) -> usize {
        self.tombstones.of(cause).len()
    }

    /// Returns how many tombstones of this cause exceed the number that is always kept.
    pub(crate) fn surplus_tombstones(&self, cause: Cause) -> usize {
        self.count_tombstones(cause).saturating_sub(if cause == Cause::Renamed { 0 } else { KEPT })
    }

    /// Discards up to `limit` surplus tombstones, which every replica must have received.
    pub(crate) fn release_tombstones(&mut self, cause: Cause, limit: usize, wall: Duration) {
        for _ in 0..self.surplus_tombstones(cause).min(limit) {
            let first = self.tombstones.of(cause).first();
            if cause == Cause::Revoked && first.is_some_and(|(end, _)| end.stamp > Stamp::at(wall)) {
                return;
            }
            self.discard_first_tombstone(cause);
        }
    }

    pub(crate) fn has_tombstone_overflow(&self) -> bool {
        self.tombstones.overflowed > 0
    }

    /// Returns how many tombstones were discarded at the maximum since the last call.
    pub(crate) fn take_tombstone_overflow(&mut self) -> u64 {
        std::mem::take(&mut self.tombstones.overflowed)
    }

    /// Enforces the bounds after a tombstone was added.
    pub(super) fn bound_tombstones(&mut self) {
        for cause in [Cause::Expired, Cause::Blind] {
            if self.count_tombstones(cause) > KEPT {
                self.discard_first_tombstone(cause);
            }
        }
        for cause in Cause::HELD {
            if self.count_tombstones(cause) > self.max_tombstones() {
                self.discard_first_tombstone(cause);
                self.tombstones.overflowed += 1;
            }
        }
    }

    fn discard_first_tombstone(&mut self, cause: Cause) {
        if let Some((_, key)) = self.tombstones.of(cause).first().cloned()
            && let Some(tombstone) = self.remove(&key)
        {
            self.newest_evicted = self.newest_evicted.max(Some(tombstone.version.stamp));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::context::CausalContext;

    const HOUR: Duration = Duration::from_secs(3600);

    fn add(map: &mut KvMap, key: usize, retention: Duration) {
        let version = Version { stamp: Stamp::at(Duration::from_millis(1 + key as u64)), node: 1, boot: 1 };
        let tombstone = Entry::new(version, None, &CausalContext::default(), Some(retention));
        map.apply_entry(&key.to_string(), tombstone).unwrap();
    }

    #[test]
    #[ignore = "slow"]
    fn revocations_are_released_in_the_order_in_which_their_retention_ends() {
        let mut map = KvMap::default();
        add(&mut map, 0, 100 * HOUR);
        (1..KEPT + 10).for_each(|key| add(&mut map, key, HOUR));
        map.release_tombstones(Cause::Revoked, usize::MAX, HOUR + Duration::from_millis(4));
        assert_eq!(map.entries(), KEPT + 7);
        map.release_tombstones(Cause::Revoked, usize::MAX, 1000 * HOUR);
        assert_eq!(map.entries(), KEPT);
        assert!(map.entry("0").is_some());
    }

    #[test]
    #[ignore = "slow"]
    fn deletes_beyond_the_maximum_are_counted_and_displace_no_revocation() {
        let mut map = KvMap::default();
        add(&mut map, 0, HOUR);
        (1..=MAX + 3).for_each(|key| add(&mut map, key, UNTIL_RECEIVED));
        assert_eq!((map.entries(), map.take_tombstone_overflow()), (MAX + 1, 3));
        assert!(map.entry("0").is_some() && map.entry("3").is_none() && map.entry("4").is_some());
    }
}
