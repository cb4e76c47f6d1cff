//! Keeps the keys with a [`Quota`] within it.
//!
//! An eviction is an early expiry. Its tombstone is derived from the entry, so it loses against a concurrent
//! renewal or update, and it displaces no tombstone of a delete. The node that writes evicts, and the other
//! replicas apply its tombstones.

use super::entry::Entry;
use super::map::Write;
use super::map::quota::{Quota, Victim};
use super::node::Kv;
use super::operation::WriteOptions;
use devts::Context;
use devts::toolkit::warn_throttled;

/// The maximum number of evictions after one write. It bounds the turn if a quota is far exceeded, for
/// example after a partition. The next writes continue.
const EVICTIONS_PER_WRITE: usize = 256;

impl Kv {
    /// Gives the keys with a prefix a capacity of their own, and replaces an earlier quota for that prefix.
    ///
    /// These keys no longer count against the [limits](crate::KvConfig::limits) of the map. A write that
    /// exceeds the quota succeeds, and evicts other keys of the quota on all nodes. Watchers see an eviction
    /// as a delete. If several prefixes match a key, the longest one applies.
    ///
    /// A quota is not replicated or stored, so set it on every node, before or after it joins. If the map
    /// already has thousands of keys with the prefix, they are counted in the background, which takes a
    /// second or two per million.
    ///
    /// # Examples
    ///
    /// ```
    /// use devts_nodes::{Kv, KvHandle, Limits, Quota};
    ///
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::temporary()?;
    /// let kv = KvHandle::from(process.join(Kv::default()).await?);
    /// let quota = Quota::new("cache/", Limits { entries: 1, bytes: 1 << 20 });
    /// kv.node().with(|kv, _| kv.set_quota(quota)).await?;
    ///
    /// kv.put("cache/first", "1").await?;
    /// kv.put("cache/second", "2").await?;
    /// assert_eq!(kv.get("cache/first").await?, None);
    /// # process.stop().await }) }
    /// ```
    pub fn set_quota(&mut self, quota: Quota) {
        if let Some(copy) = &mut self.staging.copy {
            copy.set_quota(quota.clone());
        }
        self.map.set_quota(quota);
    }

    /// Indexes the keys that the quotas are missing, with one turn per step.
    pub(super) fn index_quotas(&mut self, cx: &mut Context<Self>) {
        if self.map.is_indexing_quotas() {
            self.map.index_quotas();
            cx.then(async {}, |kv, cx, ()| kv.index_quotas(cx));
        }
    }

    /// Evicts keys while the quota of a key that was just written is exceeded.
    pub(super) fn evict_for(&mut self, written: &str, options: WriteOptions, cx: &mut Context<Self>) {
        for _ in 0..EVICTIONS_PER_WRITE {
            let Some(Victim { key, prefix, is_in_use }) = self.map.victim_of(written) else { return };
            let entry = self.map.entry(&key).map(Entry::expiry_tombstone).expect("the victim has a value");
            // The write itself has succeeded, so a full outgoing buffer leaves the rest to the next write.
            if self.commit_with(vec![Write { key, entry }], options, cx).is_err() {
                return;
            }
            report_eviction(&prefix, is_in_use, cx);
        }
    }
}

fn report_eviction(prefix: &str, is_in_use: bool, cx: &Context<Kv>) {
    cx.increment_counter("devts_kv_evicted_total", "keys that this node evicted from a full quota", 1);
    cx.increment_counter("devts_kv_evicted_in_use_total", "evicted keys that were in use", is_in_use.into());
    let kind = if is_in_use { "in use" } else { "unused" };
    let text = format_args!(
        "evicting keys under {prefix:?} that are {kind}, because their part of the map is full. To keep them, \
         raise that capacity on every node"
    );
    warn_throttled(cx, "devts::kv", &format!("evicted {kind} {prefix}"), text);
}
