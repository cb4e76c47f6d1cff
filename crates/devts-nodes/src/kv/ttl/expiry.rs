//! TTL expiry.
//!
//! Each node counts an entry's TTL down on its own monotonic clock, so wall clocks may differ. The countdown
//! starts when the write arrives, and snapshots pass it on. Checkpoints and the journal store it with the
//! time of the node's own wall clock. After a restart, the node estimates the deadline from that clock, and
//! queries the other members for a better one (`estimates`).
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
use crate::kv::snapshot::{Clocks, Countdown, Countdowns};
use bytes::Bytes;
use devts::__private::{record_time, replayed_time, request_checkpoint};
use devts::{Cluster, Context, Member};
use std::time::Duration;

/// A node delays expiry by this much for each longer-running node, so that normally only one node emits a
/// tombstone.
const EXPIRY_STAGGER: Duration = Duration::from_secs(1);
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
        let key = key.into();
        self.map.check_unreserved(&key)?;
        self.commit(self.prepare_batch(Some(ttl), vec![(key, Some(value.into()))], cx)?, cx)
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

    /// Stores in the journal when the writes of an event have arrived, or reads that time back during replay.
    pub(crate) fn journal_arrival(&mut self, writes: &[Write], source: DeadlineSource, cx: &Context<Self>) {
        if !has_ttl(writes) {
            return;
        }
        match replayed_time(cx) {
            Some(wall) => self.adopt_countdowns(countdowns_since(wall, writes, cx)),
            None => record_time(cx, (source == DeadlineSource::Measured).then(|| cx.wall())),
        }
    }

    /// Gives every entry with a TTL a deadline, once the node has joined and has a clock.
    pub(crate) async fn resume_countdowns(&mut self, cluster: &Cluster) {
        self.expiry.joined_at = cluster.now();
        // Other tasks of the runtime get a chance between the steps.
        let mut keys = 0;
        for countdowns in std::mem::take(&mut self.expiry.received) {
            if keys >= KEYS_PER_STEP {
                keys = 0;
                cluster.sleep(Duration::ZERO).await;
            }
            keys += countdowns.entries.len();
            self.adopt_countdowns(countdowns);
        }
        for first in (0..self.map.entries()).step_by(KEYS_PER_STEP) {
            let missing = self.map.missing_deadlines(first..first + KEYS_PER_STEP);
            if first > 0 && !missing.is_empty() {
                cluster.sleep(Duration::ZERO).await;
            }
            missing.iter().for_each(|key| self.estimate_deadline(key));
        }
        // A checkpoint without countdowns may have replaced the files that had them.
        if std::mem::take(self.expiry.has_omitted_countdowns.get_mut()) {
            request_checkpoint(cluster);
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
    pub(crate) fn estimate_deadline(&mut self, key: &str) {
        let Some(cluster) = &self.notifier.cluster else { return };
        let map = self.staging.target(&mut self.map);
        if let Some(version) = map.entry(key).map(|entry| entry.version) {
            map.estimate_countdown(key, version, Duration::ZERO, cluster);
        }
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

fn has_ttl(writes: &[Write]) -> bool {
    writes.iter().any(|write| write.entry.lifetime().is_some())
}

/// Returns the source of the deadlines for the writes of the event that is being handled.
///
/// If the writer has exited since, the event may have sat on its disk for any length of time, so its arrival
/// says nothing about when the TTL started.
pub(crate) fn deadline_source(writes: &[Write], cx: &Context<Kv>) -> DeadlineSource {
    let has_exited = || cx.view().member(cx.from()).is_none_or(|writer| writer.life() != cx.origin());
    if has_ttl(writes) && has_exited() { DeadlineSource::Assumed } else { DeadlineSource::Measured }
}

/// Returns the countdowns of writes that arrived when this node's wall clock showed `wall`.
fn countdowns_since(wall: Duration, writes: &[Write], node: &Cluster) -> Countdowns {
    let countdown = |Write { key, entry }: &Write| {
        let remaining = RemainingTtl { time: entry.lifetime()?, source: DeadlineSource::Measured };
        Some(Countdown { key: key.as_str().into(), version: entry.version, remaining })
    };
    let clocks = Clocks { node: node.id().get(), wall, now: Duration::ZERO };
    Countdowns { clocks, entries: writes.iter().filter_map(countdown).collect() }
}
