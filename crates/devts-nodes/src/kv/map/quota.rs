//! Quotas: a capacity for the keys with one prefix, and the index that finds the key to evict.

use super::KvMap;
use crate::kv::entry::Entry;
use crate::limits::Limits;
use indexmap::IndexMap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Keys that are not in use may always fill this fraction of a quota, and at least this many entries.
/// Otherwise, a quota that is full of keys in use would evict each new key before its first use.
const RESERVE_DIVISOR: usize = 100;
const MIN_RESERVE: usize = 2;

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

/// The keys of one class, by the order of their arrival.
#[derive(Clone, Debug, Default)]
struct Group {
    keys: BTreeMap<u64, Arc<str>>,
    bytes: usize,
}

/// A quota, with the keys that count against it.
#[derive(Clone, Debug)]
struct Index {
    quota: Quota,
    groups: BTreeMap<EvictionClass, Group>,
    positions: IndexMap<Arc<str>, (EvictionClass, u64)>,
    /// Counts the writes. Unlike their timestamps, this does not depend on the clocks of other nodes.
    arrivals: u64,
    bytes: usize,
}

impl Index {
    fn new(quota: Quota) -> Index {
        Index { quota, groups: BTreeMap::new(), positions: IndexMap::new(), arrivals: 0, bytes: 0 }
    }

    fn insert(&mut self, key: &str, entry: &Entry) {
        let class = (self.quota.classify)(entry);
        let key = Arc::<str>::from(key);
        self.arrivals += 1;
        self.bytes += key.len() + entry.len();
        let group = self.groups.entry(class).or_default();
        group.bytes += key.len() + entry.len();
        group.keys.insert(self.arrivals, key.clone());
        self.positions.insert(key, (class, self.arrivals));
    }

    fn remove(&mut self, key: &str, entry: &Entry) {
        let (class, arrival) = self.positions.swap_remove(key).expect("every value is indexed");
        self.bytes -= key.len() + entry.len();
        let group = self.groups.get_mut(&class).expect("groups are never removed");
        group.bytes -= key.len() + entry.len();
        group.keys.remove(&arrival);
    }

    /// Returns the key to evict if the quota is exceeded. Writes after the arrival `spared` are exempt.
    fn victim(&self, spared: u64) -> Option<(&Arc<str>, EvictionClass)> {
        let limits = &self.quota.limits;
        let (weight, reserve): (fn(&Group) -> usize, _) = if self.positions.len() > limits.entries {
            (|group| group.keys.len(), MIN_RESERVE.max(limits.entries / RESERVE_DIVISOR))
        } else if self.bytes > limits.bytes {
            (|group| group.bytes, limits.bytes / RESERVE_DIVISOR)
        } else {
            return None;
        };
        let unused = self.groups.iter().filter(|(class, _)| !class.is_in_use);
        let takes_keys_in_use = unused.map(|(_, group)| weight(group)).sum::<usize>() <= reserve;
        let candidates = self.groups.iter().filter_map(|(class, group)| {
            let (arrival, key) = group.keys.first_key_value().filter(|(arrival, _)| **arrival <= spared)?;
            let urgency = (class.is_in_use == takes_keys_in_use, weight(group), std::cmp::Reverse(*arrival));
            Some((urgency, key, *class))
        });
        candidates.max_by_key(|(urgency, ..)| *urgency).map(|(_, key, class)| (key, class))
    }
}

/// The quotas of a map. They are local to a node, so all of them compare as equal.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas(Vec<Index>);

impl PartialEq for Quotas {
    fn eq(&self, _: &Quotas) -> bool {
        true
    }
}

impl Eq for Quotas {}

impl Quotas {
    /// Returns the position of the quota that a key counts against. The longest prefix is first.
    fn find(&self, key: &str) -> Option<usize> {
        self.0.iter().position(|index| key.starts_with(&index.quota.prefix))
    }

    pub(super) fn limits_for(&self, key: &str) -> Option<&Limits> {
        Some(&self.0[self.find(key)?].quota.limits)
    }

    pub(super) fn insert(&mut self, key: &str, entry: &Entry) {
        if let Some(found) = self.find(key) {
            self.0[found].insert(key, entry);
        }
    }

    pub(super) fn remove(&mut self, key: &str, entry: &Entry) {
        if let Some(found) = self.find(key) {
            self.0[found].remove(key, entry);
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
        let index = self.quotas.0.iter().find(|index| index.quota.prefix == prefix)?;
        let used = Limits { entries: index.positions.len(), bytes: index.bytes };
        Some(QuotaUsage { used, limits: index.quota.limits.clone() })
    }

    /// Returns the keys and bytes that count against the limits of the map, because no quota covers them.
    pub(crate) fn usage(&self) -> Limits {
        let total = Limits { entries: self.live_keys(), bytes: self.bytes };
        self.quotas.0.iter().fold(total, |rest, index| Limits {
            entries: rest.entries - index.positions.len(),
            bytes: rest.bytes - index.bytes,
        })
    }

    pub(crate) fn set_quota(&mut self, quota: Quota) {
        self.quotas.0.retain(|index| index.quota.prefix != quota.prefix);
        self.quotas.0.push(Index::new(quota));
        self.quotas.0.sort_by_key(|index| std::cmp::Reverse(index.quota.prefix.len()));
        self.reindex_quotas();
    }

    /// Orders the keys of all quotas by the times of their writes. A snapshot delivers them by key.
    pub(super) fn reindex_quotas(&mut self) {
        if self.quotas.0.is_empty() {
            return;
        }
        self.quotas.0.iter_mut().for_each(|index| *index = Index::new(index.quota.clone()));
        let entries = self.table.iter().map(|(key, slot)| (key, slot.entry()));
        let mut covered: Vec<_> =
            entries.filter(|(key, entry)| entry.value.is_some() && self.quotas.find(key).is_some()).collect();
        covered.sort_by_cached_key(|(_, entry)| entry.ttl_start());
        covered.into_iter().for_each(|(key, entry)| self.quotas.insert(key, entry));
    }

    pub(crate) fn has_quota_for(&self, key: &str) -> bool {
        self.quotas.find(key).is_some()
    }

    /// Returns the key to evict if the quota of `written` is exceeded. It is never that key or a newer one.
    pub(crate) fn victim_of(&self, written: &str) -> Option<Victim> {
        let index = &self.quotas.0[self.quotas.find(written)?];
        let (_, arrival) = index.positions.get(written)?;
        let (key, class) = index.victim(arrival - 1)?;
        Some(Victim { key: key.to_string(), prefix: index.quota.prefix.clone(), is_in_use: class.is_in_use })
    }
}
