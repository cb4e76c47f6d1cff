//! `create` and `update`: writes that depend on whether the key has a value, and that lose against a delete.
//!
//! Both write derived entries. [`super::order`] explains why those lose against a concurrent delete.

use super::entry::Entry;
use super::error::KvError;
use super::map::{KvMap, Write};
use super::node::Kv;
use super::version::Version;
use crate::limits::WriteError;
use bytes::Bytes;
use devts::Context;
use devts_store::Stamp;
use std::time::Duration;

impl Kv {
    /// Sets a key that has no value on this node, from within a turn. Returns whether it was set. See
    /// [`KvHandle::create`](crate::KvHandle::create).
    ///
    /// # Errors
    ///
    /// The same as [`Kv::put`].
    pub fn create(
        &mut self,
        key: &str,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
        cx: &mut Context<Self>,
    ) -> Result<bool, KvError> {
        self.map.check_unreserved(key)?;
        self.commit_if_any(self.prepare_create(key, value, ttl, cx)?, cx)
    }

    pub(super) fn prepare_create(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
        cx: &Context<Self>,
    ) -> Result<Option<Vec<Write>>, WriteError> {
        if self.map.value(key).is_some() {
            return Ok(None);
        }
        let stamp = self.map.backdated_stamp(key, cx.wall());
        let version = Version { stamp, node: cx.id().get(), boot: self.boot };
        // The original write is never sent, because a TTL cannot be estimated from a backdated timestamp. Its
        // first update carries the value and the real time.
        let context = self.map.entry(key).map(Entry::context).unwrap_or_default();
        self.derive_update(key, &Entry::new(version, None, &context, None), value.into(), ttl, cx).map(Some)
    }

    /// Replaces the value and the TTL of a key, from within a turn. Returns `false` if the key has no value.
    /// See [`KvHandle::update`](crate::KvHandle::update).
    ///
    /// # Errors
    ///
    /// The same as [`Kv::put`].
    pub fn update(
        &mut self,
        key: &str,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
        cx: &mut Context<Self>,
    ) -> Result<bool, KvError> {
        self.map.check_unreserved(key)?;
        self.commit_if_any(self.prepare_update(key, value, ttl, cx)?, cx)
    }

    pub(super) fn prepare_update(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
        cx: &Context<Self>,
    ) -> Result<Option<Vec<Write>>, WriteError> {
        let Some(current) = self.map.entry(key).filter(|entry| entry.value.is_some()) else {
            return Ok(None);
        };
        self.derive_update(key, current, value.into(), ttl, cx).map(Some)
    }

    fn derive_update(
        &self,
        key: &str,
        previous: &Entry,
        value: Bytes,
        ttl: Option<Duration>,
        cx: &Context<Self>,
    ) -> Result<Vec<Write>, WriteError> {
        self.map.check_limits([(key, Some(&value))])?;
        let entry = previous.updated(value, ttl, cx.wall()).ok_or(WriteError::TooManyUpdates)?;
        Ok(vec![Write { key: key.to_owned(), entry }])
    }
}

impl KvMap {
    /// Returns the timestamp for creating a key: halfway between the newest evicted tombstone and now.
    ///
    /// The lower the timestamp, the further behind a deleting node's clock may be. But it must stay well
    /// above the tombstones that other nodes have evicted, or [`KvMap::has_applied`] on those nodes would
    /// confirm the write before it has arrived.
    fn backdated_stamp(&self, key: &str, wall: Duration) -> Stamp {
        let evicted = Duration::from_millis(self.newest_evicted.unwrap_or_default().millis());
        self.stamp([key], evicted.saturating_add(wall) / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::context::CausalContext;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const HOUR: Duration = Duration::from_secs(3600);
    const CLOCKS: [Duration; 3] = [Duration::ZERO, NOW, Duration::MAX];

    fn put() -> Entry {
        let version = Version { stamp: Stamp::at(NOW), node: u64::MAX, boot: 1 };
        Entry::new(version, Some("put".into()), &CausalContext::default(), Some(HOUR))
    }

    /// The lowest delete that a node with this entry can write: its clock and its id are minimal.
    fn delete_after(entry: &Entry) -> Entry {
        let mut map = KvMap::default();
        map.apply(Write { key: "k".into(), entry: entry.clone() }).unwrap();
        let version = Version { stamp: map.stamp(["k"], Duration::ZERO), node: 1, boot: 0 };
        Entry::new(version, None, &entry.context(), None)
    }

    #[test]
    fn update_is_ordered_between_renewals_and_deletes_with_any_clocks() {
        for (updater, renewer) in CLOCKS.into_iter().flat_map(|first| CLOCKS.map(|second| (first, second))) {
            let mut previous = put();
            for _ in 0..3 {
                let update = previous.updated("new".into(), Some(HOUR), updater).unwrap();
                let renewed = previous.renewed(HOUR, renewer);
                let renewed_again = renewed.renewed(HOUR, renewer);
                assert!(previous.expiry_tombstone().order() < renewed.order());
                for loser in [previous.expiry_tombstone(), renewed_again.expiry_tombstone(), renewed_again] {
                    assert!(loser.version < update.version);
                }
                let delete = delete_after(&put());
                assert!(update.renewed(HOUR, renewer).version < delete.version);
                assert!(delete.has_seen(&update) && update.has_seen(&previous), "no conflict is reported");
                previous = update;
            }
        }
    }

    #[test]
    fn ttl_of_an_update_starts_at_the_update_or_its_renewal() {
        let update = put().updated("new".into(), Some(HOUR), NOW + HOUR / 2).unwrap();
        assert_eq!(update.ttl_start(), NOW + HOUR / 2);
        assert_eq!(update.renewed(2 * HOUR, NOW + HOUR).ttl_start(), NOW + HOUR);
    }

    #[test]
    fn created_key_is_stamped_between_evicted_tombstones_and_new_deletes() {
        let mut writer = KvMap::default();
        writer.newest_evicted = Some(Stamp::at(NOW - 4 * HOUR));
        let version = Version { stamp: writer.backdated_stamp("k", NOW), node: 1, boot: 1 };
        // The other node has evicted more tombstones, and its clock is behind.
        let mut other = KvMap::default();
        other.newest_evicted = Some(Stamp::at(NOW - 3 * HOUR));
        assert!(!other.has_applied("k", version), "a write that has not arrived is not confirmed");
        assert!(other.stamp(["k"], NOW - HOUR) > version.stamp);
    }
}
