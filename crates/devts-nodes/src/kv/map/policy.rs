//! The table of policies by prefix: which keys have a quota, are reserved, or are confirmed before their
//! fsync.
//!
//! The table is local to a node, and is neither replicated nor stored.

use super::quota::Index;
use super::{KvMap, Write};

/// How a node treats the keys with one prefix. A setting that is absent is inherited from shorter prefixes.
#[derive(Clone, Debug)]
pub(super) struct Policy {
    prefix: String,
    pub(super) quota: Option<Index>,
    defers_fsync: bool,
    /// If the prefix is reserved, a key with that prefix which sorts after almost all others.
    end_of_reservation: Option<String>,
}

/// The policies of a map, longest prefix first.
#[derive(Clone, Debug, Default)]
pub(super) struct Policies(Vec<Policy>);

/// Replicas with the same writes are equal, whatever their policies.
impl PartialEq for Policies {
    fn eq(&self, _: &Policies) -> bool {
        true
    }
}

impl Eq for Policies {}

impl Policies {
    /// Changes the policy of a prefix. The table keeps only policies that have a setting.
    pub(super) fn edit(&mut self, prefix: &str, change: impl FnOnce(&mut Policy)) {
        let mut policy = match self.0.iter().position(|policy| policy.prefix == prefix) {
            Some(position) => self.0.remove(position),
            None => Policy {
                prefix: prefix.to_owned(),
                quota: None,
                defers_fsync: false,
                end_of_reservation: None,
            },
        };
        change(&mut policy);
        if policy.quota.is_some() || policy.defers_fsync || policy.end_of_reservation.is_some() {
            let position = self.0.partition_point(|other| other.prefix.len() >= prefix.len());
            self.0.insert(position, policy);
        }
    }

    /// Returns the same settings, for a map without keys.
    pub(super) fn empty_copy(&self) -> Policies {
        let copy = |policy: &Policy| Policy {
            prefix: policy.prefix.clone(),
            quota: policy.quota.as_ref().map(Index::empty_copy),
            defers_fsync: policy.defers_fsync,
            end_of_reservation: policy.end_of_reservation.clone(),
        };
        Policies(self.0.iter().map(copy).collect())
    }

    pub(super) fn quotas(&self) -> impl Iterator<Item = &Index> {
        self.0.iter().filter_map(|policy| policy.quota.as_ref())
    }

    pub(super) fn quotas_mut(&mut self) -> impl Iterator<Item = &mut Index> {
        self.0.iter_mut().filter_map(|policy| policy.quota.as_mut())
    }

    /// Returns the quota that a key counts against.
    pub(super) fn quota_for(&self, key: &str) -> Option<&Index> {
        self.quotas().find(|index| index.covers(key))
    }

    /// Returns `None` unless the key is reserved.
    #[inline]
    pub(super) fn end_of_reservation(&self, key: &str) -> Option<&str> {
        self.0.iter().find_map(|policy| {
            policy.end_of_reservation.as_deref().filter(|_| key.starts_with(&policy.prefix))
        })
    }

    fn defers_fsync(&self, key: &str) -> bool {
        self.0.iter().any(|policy| policy.defers_fsync && key.starts_with(&policy.prefix))
    }
}

impl KvMap {
    pub(crate) fn reserve(&mut self, prefix: &str) {
        self.policies
            .edit(prefix, |policy| policy.end_of_reservation = Some(format!("{prefix}{}", char::MAX)));
    }

    pub(crate) fn set_deferred_fsync(&mut self, prefix: &str, is_deferred: bool) {
        self.policies.edit(prefix, |policy| policy.defers_fsync = is_deferred);
    }

    /// Returns whether the event with these writes may be fsynced late. Puts and deletes are the only writes
    /// that are not derived from an earlier entry.
    ///
    /// The writer and the other replicas apply the same rule, so the events need no flag for it.
    pub(crate) fn defers_fsync(&self, writes: &[Write]) -> bool {
        writes.iter().all(|write| write.entry.version.is_derived() && self.policies.defers_fsync(&write.key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Limits, Quota};

    #[test]
    fn nested_prefixes_inherit_each_setting_separately() {
        let mut map = KvMap::default();
        map.set_quota(Quota::new("a/", Limits { entries: 1, bytes: 100 }));
        map.set_deferred_fsync("a/b/", true);
        map.set_quota(Quota::new("a/b/c/", Limits { entries: 3, bytes: 100 }));
        map.set_deferred_fsync("a/b/c/", false);
        let keys = ["k", "a/k", "a/b/k", "a/b/c/k"];
        let capacity = |key| map.policies.quota_for(key).map(|index| index.limits().entries);
        assert_eq!(keys.map(capacity), [None, Some(1), Some(1), Some(3)]);
        assert_eq!(keys.map(|key| map.policies.defers_fsync(key)), [false, false, true, true]);
    }
}
