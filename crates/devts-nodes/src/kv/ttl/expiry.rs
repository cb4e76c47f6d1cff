//! TTL expiry.
//!
//! Each node counts an entry's TTL down on its own monotonic clock, so wall clocks may differ. The countdown
//! starts when the write arrives, and snapshots pass it on. Where it was interrupted, a node
//! estimates the deadline from wall clocks, and queries the other members for a better one (`estimates`).
//!
//! The longest-running node emits the tombstones for expired entries. The other nodes take over if it does
//! not.

use super::renewal::Renewal;
use crate::kv::entry::Entry;
use crate::kv::error::KvError;
use crate::kv::map::Write;
use crate::kv::map::deadlines::{Deadline, DeadlineSource, RemainingTtl};
use crate::kv::map::rows::KEYS_PER_STEP;
use crate::kv::name::replica_kind;
use crate::kv::node::Kv;
use crate::kv::snapshot::{Countdown, Countdowns};
use bytes::Bytes;
use devts::{Cluster, Context, Member};
use std::time::Duration;

/// A node delays expiry by this much for each longer-running node, so that normally only one node emits a
/// tombstone.
const EXPIRY_STAGGER: Duration = Duration::from_secs(1);
/// The clock skew that is assumed when a deadline is estimated from another node's timestamp.
const ASSUMED_CLOCK_SKEW: Duration = Duration::from_secs(24 * 3600);
/// The maximum number of keys that one turn expires.
const KEYS_PER_TURN: usize = 1000;

impl Kv {
    /// Sets the value of a key, which expires after `ttl`. A later write replaces both the value and the TTL.
    ///
    /// # Errors
    ///
    /// The same as [`Kv::put`].
    pub fn put_with_ttl(
        &mut self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
        ttl: Duration,
        cx: &mut Context<Self>,
    ) -> Result<(), KvError> {
        self.commit(self.prepare_batch(Some(ttl), vec![(key.into(), Some(value.into()))], cx)?, cx)
    }

    /// Sets the TTL of a key to `ttl`, counted from now. Returns `false` if the key has no value.
    ///
    /// The renewal replicates the whole value again. If another node writes the key concurrently, that write
    /// wins, with its own TTL.
    ///
    /// # Errors
    ///
    /// The same as [`Kv::put`].
    pub fn touch(&mut self, key: &str, ttl: Duration, cx: &mut Context<Self>) -> Result<bool, KvError> {
        self.commit_if_any(self.prepare_touch(key, ttl, cx), cx)
    }

    pub(crate) fn prepare_touch(&self, key: &str, ttl: Duration, cx: &Context<Self>) -> Option<Vec<Write>> {
        let entry = self.map.entry(key).filter(|entry| entry.value.is_some())?;
        Some(vec![Write { key: key.to_owned(), entry: entry.renewed(ttl, cx.wall()) }])
    }

    /// Builds a renewal of a key if sliding expiry calls for it.
    ///
    /// The caller has checked this outside of the turn. Checking again keeps the concurrent readers of a key
    /// from all renewing it.
    pub(crate) fn prepare_due_renewal(
        &self,
        key: &str,
        ttl: Duration,
        cx: &Context<Self>,
    ) -> Option<Vec<Write>> {
        let remaining = self.remaining_ttl(key, cx).unwrap_or(Duration::MAX);
        if remaining.is_zero() || Renewal::choose(remaining, ttl) == Renewal::Skip {
            return None;
        }
        self.prepare_touch(key, ttl, cx)
    }

    /// Returns how long a key has left until it expires, or `None` if it has no value or no TTL.
    ///
    /// The result is zero in the short time between the deadline and the removal of the entry.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(node: devts::NodeHandle<devts_nodes::Kv>) -> devts::Result {
    /// let remaining = node.with(|kv, cx| kv.remaining_ttl("token/7", cx)).await?;
    /// # Ok(()) }
    /// ```
    pub fn remaining_ttl(&self, key: &str, cx: &Context<Self>) -> Option<Duration> {
        self.map.remaining_ttl(key, cx)
    }

    /// Gives every entry with a TTL a deadline, once the node has joined and has a clock.
    pub(crate) async fn resume_countdowns(&mut self, cluster: &Cluster) {
        // Other tasks of the runtime get a chance between the steps.
        for (step, countdowns) in std::mem::take(&mut self.expiry.received).into_iter().enumerate() {
            if step > 0 {
                cluster.sleep(Duration::ZERO).await;
            }
            self.adopt_countdowns(countdowns);
        }
        let is_first_node = self.longer_running_nodes(cluster) == 0;
        for first in (0..self.map.entries()).step_by(KEYS_PER_STEP) {
            let missing = self.map.missing_deadlines(first..first + KEYS_PER_STEP);
            if first > 0 && !missing.is_empty() {
                cluster.sleep(Duration::ZERO).await;
            }
            missing.iter().for_each(|key| self.estimate_deadline(key, is_first_node));
        }
    }

    /// Converts countdowns to deadlines, or keeps them until the node has joined.
    pub(crate) fn adopt_countdowns(&mut self, countdowns: Countdowns) {
        let Some(cluster) = &self.notifier.cluster else { return self.expiry.received.push(countdowns) };
        let Countdowns { clocks, entries } = countdowns;
        // A donor's snapshot is fresh. One with this node's id comes from its disk, and only the wall clock
        // knows how long the node was down.
        let is_from_disk = clocks.node == cluster.id().get();
        let downtime = if is_from_disk { cluster.wall().saturating_sub(clocks.wall) } else { Duration::ZERO };
        let now = cluster.now();
        let map = self.staging.target(&mut self.map);
        for Countdown { key, version, remaining: RemainingTtl { time, source } } in entries {
            let source = if is_from_disk { source.max(DeadlineSource::Estimated) } else { source };
            let at = now.saturating_add(time.saturating_sub(downtime));
            map.offer_deadline(&key, version, Deadline::new(source, at));
        }
    }

    /// Estimates the deadline of a key from the timestamp of its write, if it needs one. Before the join,
    /// that is left to [`Kv::resume_countdowns`].
    ///
    /// Another node's clock may be wrong, so its writes get up to their full TTL again. The exception is
    /// `is_first_node`: this node has just started as the longest-running one, so no member can know better.
    pub(crate) fn estimate_deadline(&mut self, key: &str, is_first_node: bool) {
        let Some(cluster) = &self.notifier.cluster else { return };
        let map = self.staging.target(&mut self.map);
        let Some(entry) = map.entry(key) else { return };
        let version = entry.version;
        let Some(ttl) = entry.lifetime().filter(|_| map.deadline(key, version).is_none()) else {
            return;
        };
        let is_own_write = version.node == cluster.id().get();
        let source = if is_own_write { DeadlineSource::Estimated } else { DeadlineSource::Assumed };
        let skew = if is_first_node || is_own_write { Duration::ZERO } else { ASSUMED_CLOCK_SKEW };
        let remaining =
            entry.ttl_start().saturating_add(ttl).saturating_add(skew).saturating_sub(cluster.wall());
        let deadline = Deadline::new(source, cluster.now().saturating_add(remaining.min(ttl)));
        map.offer_deadline(key, version, deadline);
    }

    /// Emits tombstones for expired entries. If the outgoing buffer is full, the rest is left for the next
    /// tick.
    pub(crate) fn expire_entries(&mut self, cx: &mut Context<Self>) {
        let cutoff = cx.now().saturating_sub(EXPIRY_STAGGER * self.longer_running_nodes(cx));
        let expired = self.map.due(cutoff, KEYS_PER_TURN);
        let may_have_more = expired.len() == KEYS_PER_TURN;
        for key in expired {
            if let Some(entry) = self.map.entry(&key).map(Entry::expiry_tombstone)
                && self.commit(vec![Write { key: key.to_string(), entry }], cx).is_err()
            {
                return;
            }
        }
        if may_have_more {
            cx.then(async {}, |kv, cx, ()| kv.expire_entries(cx)); // yield to other turns
        }
    }

    /// Returns the number of replicas of this map that have been running longer than this one.
    fn longer_running_nodes(&self, cluster: &Cluster) -> u32 {
        let seniority = (self.boot, cluster.id());
        let is_older =
            |member: &&Member| member.kind == replica_kind(cluster) && (member.boot, member.id) < seniority;
        cluster.view().iter().filter(is_older).count() as u32
    }
}
