//! Quotas: a capacity for the keys with one prefix, and the index that finds the key to evict.
//!
//! Writes keep the index up to date. The keys that a map has when it gets a quota, or from a snapshot, are
//! indexed in steps. Until the last step, the quota counts too few keys and evicts too few.

use super::KvMap;
use super::policy::Policies;
use super::rows::KEYS_PER_STEP;
use super::table::Row;
use crate::kv::entry::Entry;
use crate::limits::Limits;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// Keys that are not in use may always fill this fraction of a quota, and at least this many entries.
/// Otherwise, a quota that is full of keys in use would evict each new key before its first use.
const RESERVE_DIVISOR: usize = 100;
const MIN_RESERVE: usize = 2;
/// Keys that are indexed in steps are ordered by the times of their writes in microseconds, which are below
/// this number. Later writes are counted from here.
const FIRST_ARRIVAL: u64 = 1 << 63;

/// A capacity of their own for the keys with one prefix, at which a write evicts other keys instead of
/// failing. See [`Kv::set_quota`](crate::Kv::set_quota) for an example.
///
/// Eviction takes keys that are not [in use](EvictionClass::is_in_use) first, unless they fill less than 1 %
/// of the quota. Among the candidates it picks the largest [group](EvictionClass::group), and in that group
/// the key that was least recently written or renewed.
#[derive(Clone, Debug)]
pub struct Quota {
    prefix: String,
    limits: Limits,
    classify: fn(&Entry) -> EvictionClass,
}

/// Decides how early a [`Quota`] evicts a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvictionClass {
    /// Whether the key has proved useful, for example because it was read again.
    pub is_in_use: bool,
    /// The kind of the key. The largest group is evicted from, so that a flood of one kind displaces only
    /// that kind.
    pub group: u8,
}

/// How much of a [`Quota`] is used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaUsage {
    /// The number of keys, and the total size of the keys and their values.
    pub used: Limits,
    /// The capacity of the quota.
    pub limits: Limits,
}

impl Quota {
    /// Creates a quota for the keys that start with `prefix`. All of them count as in use, in one group.
    pub fn new(prefix: impl Into<String>, limits: Limits) -> Quota {
        Quota { prefix: prefix.into(), limits, classify: |_| EvictionClass { is_in_use: true, group: 0 } }
    }

    /// Sets the function that classifies each value. It runs in the node's turns for every write under the
    /// prefix, so it must be fast and must not panic.
    #[must_use]
    pub fn classify(self, classify: fn(&Entry) -> EvictionClass) -> Quota {
        Quota { classify, ..self }
    }
}

/// Where a key is in the index of a quota.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuotaPlace {
    /// Identifies the quota, because the prefixes of one key differ in length.
    prefix_len: u16,
    class: EvictionClass,
    arrival: u64,
}

/// The keys of one class, by the order of their arrival.
#[derive(Clone, Debug, Default)]
struct Group {
    keys: BTreeSet<(u64, Arc<str>)>,
    bytes: usize,
}

/// A quota, with the keys that count against it.
#[derive(Clone, Debug)]
pub(super) struct Index {
    quota: Quota,
    groups: BTreeMap<EvictionClass, Group>,
    /// Counts the writes. Unlike their timestamps, this does not depend on the clocks of other nodes.
    arrivals: u64,
    used: Limits,
    /// The key at which the next step of indexing starts, or `None` if the index is complete.
    next_step: Option<Arc<str>>,
}

impl Index {
    fn new(quota: Quota) -> Index {
        let used = Limits { entries: 0, bytes: 0 };
        Index { quota, groups: BTreeMap::new(), arrivals: FIRST_ARRIVAL, used, next_step: None }
    }

    pub(super) fn empty_copy(&self) -> Index {
        Index::new(self.quota.clone())
    }

    pub(super) fn covers(&self, key: &str) -> bool {
        key.starts_with(&self.quota.prefix)
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.quota.limits
    }

    fn restart(&mut self) {
        self.next_step = Some(self.quota.prefix.as_str().into());
    }

    fn insert(&mut self, key: &Arc<str>, entry: &Entry, arrival: u64) -> QuotaPlace {
        let class = (self.quota.classify)(entry);
        self.used.entries += 1;
        self.used.bytes += key.len() + entry.len();
        let group = self.groups.entry(class).or_default();
        group.bytes += key.len() + entry.len();
        group.keys.insert((arrival, key.clone()));
        let prefix_len = u16::try_from(self.quota.prefix.len()).expect("the prefix of a key is short");
        QuotaPlace { prefix_len, class, arrival }
    }

    fn remove(&mut self, key: &Arc<str>, entry: &Entry, place: QuotaPlace) {
        self.used.entries -= 1;
        self.used.bytes -= key.len() + entry.len();
        let group = self.groups.get_mut(&place.class).expect("groups are never removed");
        group.bytes -= key.len() + entry.len();
        group.keys.remove(&(place.arrival, key.clone()));
    }

    /// Returns the key to evict if the quota is exceeded. Writes after the arrival `spared` are exempt.
    fn victim(&self, spared: u64) -> Option<(&Arc<str>, EvictionClass)> {
        let limits = &self.quota.limits;
        let (weight, reserve): (fn(&Group) -> usize, _) = if self.used.entries > limits.entries {
            (|group| group.keys.len(), MIN_RESERVE.max(limits.entries / RESERVE_DIVISOR))
        } else if self.used.bytes > limits.bytes {
            (|group| group.bytes, limits.bytes / RESERVE_DIVISOR)
        } else {
            return None;
        };
        let unused = self.groups.iter().filter(|(class, _)| !class.is_in_use);
        let takes_keys_in_use = unused.map(|(_, group)| weight(group)).sum::<usize>() <= reserve;
        let candidates = self.groups.iter().filter_map(|(class, group)| {
            let (arrival, key) = group.keys.first().filter(|(arrival, _)| *arrival <= spared)?;
            let urgency = (class.is_in_use == takes_keys_in_use, weight(group), std::cmp::Reverse(*arrival));
            Some((urgency, key, *class))
        });
        candidates.max_by_key(|(urgency, ..)| *urgency).map(|(_, key, class)| (key, class))
    }
}

impl Policies {
    /// Indexes a write that has just arrived, if it is a value with a quota.
    pub(super) fn index_write(&mut self, key: &Arc<str>, entry: &Entry) -> Option<QuotaPlace> {
        let index = self.index_for(key, entry)?;
        index.arrivals += 1;
        Some(index.insert(key, entry, index.arrivals))
    }

    /// Indexes an existing row by the time of its write.
    fn reindex_row(&mut self, row: &Row) -> Option<QuotaPlace> {
        self.unindex_row(row);
        let (key, slot) = row;
        let written_at = slot.entry().ttl_start().as_micros().min(FIRST_ARRIVAL.into());
        Some(self.index_for(key, slot.entry())?.insert(key, slot.entry(), written_at as u64))
    }

    fn index_for(&mut self, key: &str, entry: &Entry) -> Option<&mut Index> {
        self.quotas_mut().find(|index| index.covers(key)).filter(|_| entry.value.is_some())
    }

    pub(super) fn unindex_row(&mut self, (key, slot): &Row) {
        if let Some(place) = slot.quota_place {
            let prefix = &key[..usize::from(place.prefix_len)];
            let index = self.quotas_mut().find(|index| index.quota.prefix == prefix);
            index.expect("quotas are never removed").remove(key, slot.entry(), place);
        }
    }
}

/// A key that a quota must evict.
pub(crate) struct Victim {
    pub(crate) key: String,
    pub(crate) prefix: String,
    pub(crate) is_in_use: bool,
}

impl KvMap {
    /// Returns the usage of the [`Quota`] with this prefix, or `None` if this node has no such quota.
    pub fn quota_usage(&self, prefix: &str) -> Option<QuotaUsage> {
        let index = self.policies.quotas().find(|index| index.quota.prefix == prefix)?;
        Some(QuotaUsage { used: index.used.clone(), limits: index.quota.limits.clone() })
    }

    /// Returns the keys and bytes that count against the limits of the map, because no quota covers them.
    pub(crate) fn usage(&self) -> Limits {
        let total = Limits { entries: self.live_keys(), bytes: self.bytes };
        self.policies.quotas().fold(total, |rest, index| Limits {
            entries: rest.entries - index.used.entries,
            bytes: rest.bytes - index.used.bytes,
        })
    }

    /// Adds or replaces a quota, and takes the first step of indexing its keys.
    pub(crate) fn set_quota(&mut self, quota: Quota) {
        self.policies.edit(&quota.prefix, |policy| {
            let index = policy.quota.get_or_insert_with(|| Index::new(quota.clone()));
            index.quota = quota.clone();
            index.restart();
        });
        self.index_quotas();
    }

    /// Starts ordering the keys of all quotas by the times of their writes. A snapshot delivers them by key.
    pub(crate) fn reindex_quotas(&mut self) {
        self.policies.quotas_mut().for_each(Index::restart);
        self.index_quotas();
    }

    pub(crate) fn is_indexing_quotas(&self) -> bool {
        self.policies.quotas().any(|index| index.next_step.is_some())
    }

    /// Takes the next step for each quota that is being indexed.
    pub(crate) fn index_quotas(&mut self) {
        let mut positions = Vec::new();
        for Index { quota, next_step, .. } in self.policies.quotas_mut() {
            let Some(first) = next_step.take() else { continue };
            let mut keys =
                self.table.keys(Bound::Included(&first)).take_while(|key| key.starts_with(&quota.prefix));
            positions.extend(keys.by_ref().take(KEYS_PER_STEP).filter_map(|key| self.table.find(key)));
            *next_step = keys.next().cloned();
        }
        for position in positions {
            let place = self.policies.reindex_row(&self.table.rows()[position]);
            self.table.set_quota_place(position, place);
        }
    }

    pub(crate) fn has_quota_for(&self, key: &str) -> bool {
        self.policies.quota_for(key).is_some()
    }

    /// Returns the key to evict if the quota of `written` is exceeded. It is never that key or a newer one.
    pub(crate) fn victim_of(&self, written: &str) -> Option<Victim> {
        let index = self.policies.quota_for(written)?;
        let place = self.table.get(written)?.quota_place?;
        let (key, class) = index.victim(place.arrival.checked_sub(1)?)?;
        Some(Victim { key: key.to_string(), prefix: index.quota.prefix.clone(), is_in_use: class.is_in_use })
    }
}
