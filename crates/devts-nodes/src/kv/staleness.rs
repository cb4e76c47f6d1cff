//! Refuses to merge two maps if one of them has missed tombstones that the other has since released.
//!
//! A replica releases tombstones only once every replica that it [waits for](super::absence) has them, and
//! has delivered its own earlier writes. So if another map has an older value for a key of which this one has
//! no trace, that map was not waited for, and its key may have been deleted. Such a key cannot be told from
//! one that was never replicated. A merge would bring the former back, and a restore would lose the latter.

use super::entry::Entry;
use super::map::KvMap;
use super::map::rows::KEYS_PER_STEP;
use super::node::Kv;
use super::snapshot::{NodeSnapshot, Phase};
use devts::__private::UnusableState;
use devts_store::Stamp;

const OWN_MAP_IS_STALE: &str = "this replica was away for so long that the others have discarded deletes which \
    it has missed, and it has writes that they are missing. Merging its map would bring deleted keys and revoked \
    sessions back. Its files are kept. Move the directory of this map away, and start the instance again";
const DONOR_IS_STALE: &str = "that replica has missed deletes which this one has discarded, so merging its map \
    would bring deleted keys back. It has to rejoin with an empty directory";

impl Kv {
    /// Checks the keys of this map for one step, starting at `first`. Returns the next phase, unless all are
    /// checked.
    pub(super) fn check_own_keys(
        &self,
        snapshot: &mut NodeSnapshot,
        first: &str,
    ) -> devts::Result<Option<Phase>> {
        let Some(released) = snapshot.newest_released else { return Ok(None) };
        let (missing, next) = self.map.missing_from(&mut snapshot.rows, first);
        let is_stale = |key: &str| {
            self.map
                .entry(key)
                .is_some_and(|entry| self.map.predates(key, entry, released, self.now(snapshot)))
        };
        match missing.iter().any(|key| is_stale(key)) {
            true => Err(UnusableState(OWN_MAP_IS_STALE).into()),
            false => Ok(next.map(Phase::CheckOwnKeys)),
        }
    }

    /// Like [`check_own_keys`](Kv::check_own_keys), for the rows of the snapshot from position `first` on.
    pub(super) fn check_rows(
        &self,
        snapshot: &mut NodeSnapshot,
        first: usize,
    ) -> devts::Result<Option<Phase>> {
        let Some(released) = self.map.newest_released else { return Ok(None) };
        let now = self.now(snapshot);
        let rows = snapshot.rows.make_sorted();
        let next = rows.len().min(first + KEYS_PER_STEP);
        let mut missing = rows.range(first..next).filter(|(key, _)| self.map.entry(key).is_none());
        match missing.any(|(key, slot)| self.map.predates(key, slot.entry(), released, now)) {
            true => Err(devts::Error::msg(DONOR_IS_STALE)),
            false => Ok((next < rows.len()).then_some(Phase::CheckRows(next))),
        }
    }

    /// A node has no clock until it has joined, and a snapshot has none if no entry has a TTL.
    fn now(&self, snapshot: &NodeSnapshot) -> Stamp {
        let own = self.notifier.cluster.as_ref().map(|node| node.wall());
        let wall = own.or(snapshot.clocks.map(|clocks| clocks.wall));
        wall.map(Stamp::at).or(snapshot.newest_evicted).unwrap_or_default()
    }
}

impl KvMap {
    /// Returns whether a value is older than a released tombstone, and cannot simply have expired or been
    /// evicted. Those tombstones are discarded even while a replica is awaited.
    fn predates(&self, key: &str, entry: &Entry, released: Stamp, now: Stamp) -> bool {
        // A create backdates its timestamp, and a wrong clock its time.
        let written = Stamp::at(entry.ttl_start()).max(entry.version.stamp);
        let has_expired =
            entry.lifetime().is_some_and(|ttl| Stamp::at(entry.ttl_start().saturating_add(ttl)) <= now);
        entry.value.is_some() && written <= released && !has_expired && !self.has_quota_for(key)
    }
}
