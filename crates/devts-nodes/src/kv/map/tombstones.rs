//! Which tombstones a map keeps.
//!
//! A tombstone stops an older write from bringing its key back. Each [`Cause`] has a bound of its own, so
//! that a flood of unimportant tombstones cannot displace the important ones.
//!
//! | cause | always kept | the surplus is discarded |
//! |---|---|---|
//! | `Expired`, `Blind`, `Unverified` | [`KEPT`] | at once |
//! | `Deleted` | [`KEPT`] | once every replica has received it |
//! | `Revoked` | [`KEPT`] | once every replica has received it, and its retention has passed |
//! | `Renamed` | none | once every replica has received it |
//!
//! The node knows who has received what, so it releases the surplus (`kv::retention`). The map only enforces
//! the [maximum](KvMap::max_tombstones).

use super::KvMap;
use crate::format::logout::is_session_key;
use crate::kv::entry::{Entry, UNTIL_RECEIVED, UNVERIFIED};
use crate::kv::version::Version;
use devts_store::__private::stamp::RawStamp;
use devts_store::Stamp;
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) const KEPT: usize = 100_000;
/// The maximum number of tombstones of one cause, unless the map may have more keys than this.
const MAX: usize = 1_000_000;
/// The shortest retention of a revocation. A replica that is cut off keeps renewing its value, so the TTL
/// alone is not enough.
const MIN_RETENTION: Duration = Duration::from_hours(7 * 24);

/// Why a key has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It has expired, or was evicted.
    Expired,
    /// It was deleted on a node that had no value for it, or by 0.1.0.
    Blind,
    /// It was revoked, but this node has seen no sign that it ever had a value. Any client can log out of
    /// made-up sessions, which must not displace the revocations of real ones.
    Unverified,
    Deleted,
    Revoked,
    Renamed,
}

impl Cause {
    /// The causes whose surplus the node releases.
    pub(crate) const HELD: [Cause; 3] = [Cause::Deleted, Cause::Revoked, Cause::Renamed];

    fn of(key: &str, tombstone: &Entry) -> Cause {
        match (tombstone.version.is_derived(), tombstone.retention()) {
            (true, None) => Cause::Expired,
            (true, Some(_)) => Cause::Renamed,
            (false, None) if is_session_key(key) => Cause::Unverified,
            (false, None) => Cause::Blind,
            (false, Some(UNVERIFIED)) => Cause::Unverified,
            (false, Some(UNTIL_RECEIVED)) => Cause::Deleted,
            (false, Some(_)) => Cause::Revoked,
        }
    }
}

pub(crate) fn is_revocation(key: &str, entry: &Entry) -> bool {
    entry.is_delete() && (entry.retention() > Some(UNTIL_RECEIVED) || is_session_key(key))
}

/// Returns for how long the revocation of a key with this entry must be kept, or `None` if the entry is no
/// evidence that the key has had a value. An expired value counts, because another node may have renewed it.
pub(crate) fn needed_retention(entry: &Entry) -> Option<Duration> {
    let needed = match entry.is_delete() {
        true => entry.retention().filter(|retention| *retention != UNVERIFIED)?,
        false => entry.lifetime().unwrap_or_default(),
    };
    Some(needed.max(MIN_RETENTION))
}

/// Returns the longer retention that a tombstone needs after it has won against another write of its key.
///
/// An ordinary delete must not shorten the revocation that it replaces, and a revocation is verified once it
/// meets the value. The retention affects neither the order of writes nor the digest.
pub(super) fn extended_retention(key: &str, winner: &Entry, loser: &Entry) -> Option<Duration> {
    if !winner.is_delete() || !(is_revocation(key, winner) || is_revocation(key, loser)) {
        return None;
    }
    let needed = needed_retention(winner).max(needed_retention(loser)).unwrap_or(UNVERIFIED);
    (Some(needed) > winner.retention()).then_some(needed)
}

/// The tombstones that were discarded at a bound, and are not reported yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Discarded {
    /// Those of all [held](Cause::HELD) causes.
    pub(crate) held: u64,
    revoked: u64,
    unverified: u64,
    /// The timestamp of the newest unverified revocation among them.
    newest_unverified: Stamp,
}

impl Discarded {
    pub(super) fn add(&mut self, other: Discarded) {
        self.held += other.held;
        self.revoked += other.revoked;
        self.unverified += other.unverified;
        self.newest_unverified = self.newest_unverified.max(other.newest_unverified);
    }

    /// Returns the number of revocations that were discarded too early. A map keeps unverified ones until
    /// they are displaced, which is no loss if they are old.
    pub(crate) fn revocations(&self, wall: Duration) -> u64 {
        let is_early = self.newest_unverified > Stamp::at(wall.saturating_sub(MIN_RETENTION));
        self.revoked + if is_early { self.unverified } else { 0 }
    }
}

/// The tombstones of each cause, in the order in which they are discarded.
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones {
    by_cause: [BTreeSet<(Version, String)>; 6],
    pub(super) discarded: Discarded,
}

/// Ignores the counts, which are local to a node.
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
        self.by_cause[Cause::of(key, tombstone) as usize].insert((position(tombstone), key.to_owned()));
    }

    pub(super) fn remove(&mut self, key: &str, tombstone: &Entry) {
        self.by_cause[Cause::of(key, tombstone) as usize].remove(&(position(tombstone), key.to_owned()));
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
            let stamp = self.discard_first_tombstone(cause);
            // The tombstone of a rename is released within minutes, which wrong clocks can exceed.
            if cause != Cause::Renamed {
                self.newest_released = self.newest_released.max(stamp);
            }
        }
    }

    pub(crate) fn has_discarded_tombstones(&self) -> bool {
        self.tombstones.discarded != Discarded::default()
    }

    /// Returns what was discarded at a bound since the last call.
    pub(crate) fn take_discarded_tombstones(&mut self) -> Discarded {
        std::mem::take(&mut self.tombstones.discarded)
    }

    /// Enforces the bounds after a tombstone was added.
    pub(super) fn bound_tombstones(&mut self) {
        for cause in [Cause::Expired, Cause::Blind] {
            if self.count_tombstones(cause) > KEPT {
                self.discard_first_tombstone(cause);
            }
        }
        if self.count_tombstones(Cause::Unverified) > KEPT
            && let Some(newest_unverified) = self.discard_first_tombstone(Cause::Unverified)
        {
            self.tombstones.discarded.add(Discarded {
                unverified: 1,
                newest_unverified,
                ..Discarded::default()
            });
        }
        for cause in Cause::HELD {
            if self.count_tombstones(cause) > self.max_tombstones() {
                self.discard_first_tombstone(cause);
                self.tombstones.discarded.held += 1;
                self.tombstones.discarded.revoked += u64::from(cause == Cause::Revoked);
            }
        }
    }

    /// Returns the timestamp of the discarded tombstone.
    fn discard_first_tombstone(&mut self, cause: Cause) -> Option<Stamp> {
        let (_, key) = self.tombstones.of(cause).first().cloned()?;
        let stamp = self.remove(&key)?.version.stamp;
        self.newest_evicted = self.newest_evicted.max(Some(stamp));
        Some(stamp)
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
        assert_eq!((map.entries(), map.take_discarded_tombstones().held), (MAX + 1, 3));
        assert!(map.entry("0").is_some() && map.entry("3").is_none() && map.entry("4").is_some());
    }

    #[test]
    fn stored_retentions_identify_their_causes() {
        let mut map = KvMap::default();
        add(&mut map, 0, Duration::from_millis(1));
        add(&mut map, 1, Duration::from_millis(2));
        let cause = |key| Cause::of(key, map.entry(key).unwrap());
        assert_eq!([cause("0"), cause("1")], [Cause::Deleted, Cause::Unverified]);
    }

    #[test]
    #[ignore = "slow"]
    fn revocations_that_are_discarded_early_are_counted() {
        let mut map = KvMap::default();
        (0..KEPT + 2).for_each(|key| add(&mut map, key, UNVERIFIED));
        (KEPT + 2..KEPT + MAX + 5).for_each(|key| add(&mut map, key, MIN_RETENTION));
        let discarded = map.take_discarded_tombstones();
        assert_eq!([HOUR, MIN_RETENTION + HOUR].map(|wall| discarded.revocations(wall)), [5, 3]);
    }
}
