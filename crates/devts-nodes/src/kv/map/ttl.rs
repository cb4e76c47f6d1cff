//! The operations of a map on the deadlines of its entries. Deadlines are local to a node, so they are not
//! part of snapshots, digests or comparisons.

use super::KvMap;
use super::deadlines::{Deadline, DeadlineSource};
use crate::kv::entry::Entry;
use crate::kv::version::Version;
use devts::Cluster;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How far the clock of a writer that has exited may have been behind, without its entries expiring early.
const ASSUMED_CLOCK_SKEW: Duration = Duration::from_hours(24);

impl KvMap {
    /// Returns the deadline of a key, if this version is its current one.
    pub(crate) fn deadline(&self, key: &str, version: Version) -> Option<Deadline> {
        self.table.get(key).filter(|slot| slot.entry().version == version)?.deadline()
    }

    /// Returns the current write of a key, and how long it has left if it has a TTL.
    pub(crate) fn entry_with_ttl(&self, key: &str, node: &Cluster) -> Option<(&Entry, Option<Duration>)> {
        let slot = self.table.get(key)?;
        let entry = slot.entry();
        let (Some(deadline), Some(ttl)) = (slot.deadline(), entry.lifetime()) else {
            return Some((entry, entry.lifetime()));
        };
        let mut remaining = deadline.at().saturating_sub(node.now());
        // An assumed deadline can be late on purpose, so that a wrong clock deletes nothing. Until it has
        // been checked, the timestamp is the better estimate for callers, who may serve the entry or copy its
        // TTL.
        if deadline.source == DeadlineSource::Assumed && !deadline.is_armed {
            remaining = remaining.min(entry.ttl_start().saturating_add(ttl).saturating_sub(node.wall()));
        }
        Some((entry, Some(remaining)))
    }

    /// Returns how long a key has left until it expires, or `None` if it has no value or no TTL. `node` must
    /// be the node that holds this map.
    ///
    /// The result is zero in the short time between the deadline and the removal of the entry.
    pub fn remaining_ttl(&self, key: &str, node: &Cluster) -> Option<Duration> {
        self.entry_with_ttl(key, node)?.1
    }

    /// Starts the countdown of a write that has just been applied, if it is the current one and has a TTL.
    pub(crate) fn start_countdown(
        &mut self,
        key: &str,
        version: Version,
        source: DeadlineSource,
        node: &Cluster,
    ) {
        if source != DeadlineSource::Measured {
            return self.estimate_countdown(key, version, ASSUMED_CLOCK_SKEW, node);
        }
        self.set_first_deadline(key, version, |_, ttl| Deadline::new(source, node.now().saturating_add(ttl)));
    }

    /// Starts the countdown of a write at its timestamp. If another node has made the write, that node's
    /// clock may have been behind by `skew`.
    pub(crate) fn estimate_countdown(&mut self, key: &str, version: Version, skew: Duration, node: &Cluster) {
        let (source, skew) = match version.node == node.id().get() {
            true => (DeadlineSource::Estimated, Duration::ZERO),
            false => (DeadlineSource::Assumed, skew),
        };
        self.set_first_deadline(key, version, |entry, ttl| {
            let end = entry.ttl_start().saturating_add(ttl).saturating_add(skew);
            Deadline::new(source, node.now().saturating_add(end.saturating_sub(node.wall()).min(ttl)))
        });
    }

    /// Computes the deadline of this version of a key from its entry and its TTL, unless it has a deadline.
    fn set_first_deadline(
        &mut self,
        key: &str,
        version: Version,
        deadline: impl Fn(&Entry, Duration) -> Deadline,
    ) {
        self.table.update_deadline(key, |slot| {
            // A duplicate says nothing about when the entry was written.
            let is_new = slot.entry().version == version && slot.deadline().is_none();
            let ttl = slot.entry().lifetime().filter(|_| is_new)?;
            Some(deadline(slot.entry(), ttl))
        });
    }

    /// Records a deadline for this version of a key, unless the key has been overwritten or has a more
    /// accurate deadline.
    pub(crate) fn offer_deadline(&mut self, key: &str, version: Version, new: Deadline) {
        self.table.update_deadline(key, |slot| {
            let is_current = slot.entry().version == version && slot.entry().lifetime().is_some();
            (is_current && slot.deadline().is_none_or(|current| new.is_better_than(current))).then_some(new)
        });
    }

    /// Arms the estimated deadline of this version of a key, given the estimates of other members.
    pub(crate) fn arm_deadline(&mut self, key: &str, version: Version, others: &[Deadline]) {
        self.table.update_deadline(key, |slot| {
            let estimate = slot.deadline().filter(|deadline| !deadline.is_armed)?;
            (slot.entry().version == version).then(|| estimate.armed(others))
        });
    }

    /// Returns the keys in a range of positions that have a TTL but no deadline. The positions are below
    /// [`KvMap::entries`], and stable while no key is removed.
    pub(crate) fn missing_deadlines(&self, positions: Range<usize>) -> Vec<Arc<str>> {
        let rows = positions.map_while(|position| self.table.rows().get(position));
        let missing = rows.filter(|(_, slot)| slot.deadline().is_none() && slot.entry().lifetime().is_some());
        missing.map(|(key, _)| key.clone()).collect()
    }

    /// Returns the entries whose deadlines are not armed yet.
    pub(crate) fn unarmed(&self) -> impl Iterator<Item = (String, Version)> {
        self.table.unarmed().map(|(key, slot)| (key.to_owned(), slot.entry().version))
    }

    /// Returns up to `limit` keys that have expired by `now`.
    pub(crate) fn due(&mut self, now: Duration, limit: usize) -> Vec<Arc<str>> {
        self.table.due(now, limit)
    }
}
