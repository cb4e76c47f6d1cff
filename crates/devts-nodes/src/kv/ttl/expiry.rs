//! TTL expiry.
//!
//! Each node counts an entry's TTL down on its own monotonic clock, so wall clocks may differ. The countdown
//! starts when the write arrives, and snapshots pass it on (`countdowns`). Where it was interrupted, a node
//! estimates the deadline from wall clocks, and queries the other members for a better one (`estimates`).
//!
//! The longest-running node emits the tombstones for expired entries. The other nodes take over if it does
//! not.

use super::countdowns::{self, Countdowns};
use super::deadlines::{Deadline, Deadlines, Source};
use crate::kv::entry::{Entry, Version};
use crate::kv::map::{Snapshot, Write};
use crate::kv::node::{Kv, KvError};
use bytes::Bytes;
use devts::{Cluster, Context, Member, Node};
use std::time::Duration;

/// A node delays expiry by this much for each longer-running node, so that normally only one node emits a
/// tombstone.
const EXPIRY_STAGGER: Duration = Duration::from_secs(1);
/// The clock skew that is assumed when a deadline is estimated from another node's timestamp.
const SKEW: Duration = Duration::from_secs(24 * 3600);
/// The maximum number of keys that one turn expires.
const BATCH: usize = 1000;

/// The expiry state of a `Kv`.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    pub(crate) deadlines: Deadlines,
    /// Countdowns from snapshots that have not been converted to deadlines yet, because a node has no clock
    /// until it has joined.
    pub(crate) received: Vec<Countdowns>,
    /// Whether estimates are being checked with other members.
    pub(crate) is_checking: bool,
}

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
        self.write_with_ttl(Some(ttl), [(key.into(), Some(value.into()))], cx)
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
        let Some(entry) = self.store().entry(key).filter(|entry| entry.value.is_some()) else {
            return Ok(false);
        };
        let entry = entry.renewed(ttl, cx.wall());
        self.send(vec![Write { key: key.to_owned(), entry }], cx)?;
        Ok(true)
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
        let entry = self.map.entry(key)?;
        let lifetime = entry.lifetime()?;
        let deadline = self.expiry.deadlines.get(key, entry.version);
        Some(deadline.map_or(lifetime, |deadline| deadline.at.saturating_sub(cx.now())))
    }

    /// Starts the countdown of a write that has just been applied, if it is the current one and has a TTL.
    pub(crate) fn start_countdown(&mut self, key: &str, version: Version, source: Source) {
        let Some(cluster) = &self.reports.cluster else { return }; // `joined` estimates the deadline
        let deadlines = &mut self.expiry.deadlines;
        match self.map.entry(key).map(|entry| (entry.version, entry.lifetime())) {
            Some((current, Some(ttl))) => {
                // A duplicate says nothing about when the entry was written.
                if current == version && deadlines.get(key, version).is_none() {
                    deadlines.offer(key, Deadline { version, source, at: cluster.now().saturating_add(ttl) });
                }
            }
            _ => deadlines.remove(key),
        }
    }

    /// Returns the remaining TTLs of the entries in a snapshot, encoded as markers.
    pub(crate) fn countdown_markers(&self, map: &Snapshot) -> Vec<(Write, i64)> {
        let Some(cluster) = &self.reports.cluster else { return Vec::new() };
        let now = cluster.now();
        countdowns::encode(map, cluster.id().get(), cluster.wall(), |key, entry| {
            match self.expiry.deadlines.get(key, entry.version) {
                Some(deadline) => (deadline.source, deadline.at.saturating_sub(now)),
                None => (Source::Assumed, entry.lifetime().unwrap_or_default()),
            }
        })
    }

    /// Gives every entry with a TTL a deadline, after snapshots were restored or merged.
    pub(crate) fn resume_countdowns(&mut self, is_start: bool) {
        let Some(cluster) = self.reports.cluster.clone() else { return }; // `joined` calls this again
        for countdowns in std::mem::take(&mut self.expiry.received) {
            self.adopt_countdowns(countdowns, &cluster);
        }
        self.estimate_missing_deadlines(is_start && self.older_nodes(&cluster) == 0, &cluster);
    }

    fn adopt_countdowns(&mut self, Countdowns { node, wall, entries }: Countdowns, cluster: &Cluster) {
        // A donor's snapshot is fresh. One with this node's id comes from its disk, and only the wall clock
        // knows how long the node was down.
        let is_from_disk = node == cluster.id().get();
        let downtime = if is_from_disk { cluster.wall().saturating_sub(wall) } else { Duration::ZERO };
        let now = cluster.now();
        for countdown in entries {
            if self.map.entry(&countdown.key).is_some_and(|entry| entry.version == countdown.version) {
                let source =
                    if is_from_disk { countdown.source.max(Source::Estimated) } else { countdown.source };
                let at = now.saturating_add(countdown.remaining.saturating_sub(downtime));
                self.expiry
                    .deadlines
                    .offer(&countdown.key, Deadline { version: countdown.version, source, at });
            }
        }
    }

    /// Estimates the missing deadlines from the timestamps of the writes.
    ///
    /// Another node's clock may be wrong, so its writes get up to their full TTL again. The exception is
    /// `is_first`: this node has just started as the longest-running one, so no member can know better.
    fn estimate_missing_deadlines(&mut self, is_first: bool, cluster: &Cluster) {
        let now = cluster.now();
        let wall = cluster.wall();
        let deadlines = &mut self.expiry.deadlines;
        for (key, entry) in self.map.writes() {
            let version = entry.version;
            if let Some(ttl) = entry.lifetime()
                && deadlines.get(key, version).is_none()
            {
                let is_own = version.node == cluster.id().get();
                let source = if is_own { Source::Estimated } else { Source::Assumed };
                let skew = if is_first || is_own { Duration::ZERO } else { SKEW };
                let remaining =
                    entry.ttl_start().saturating_add(ttl).saturating_add(skew).saturating_sub(wall);
                let at = now.saturating_add(remaining.min(ttl));
                deadlines.offer(key, Deadline { version, source, at });
            }
        }
    }

    /// Emits tombstones for expired entries. If the outgoing buffer is full, the rest is left for the next
    /// tick.
    pub(crate) fn expire_entries(&mut self, cx: &mut Context<Self>) {
        let now = cx.now();
        if self.expiry.deadlines.due(now).next().is_none() {
            return;
        }
        let expired = self.expiry.deadlines.due(now.saturating_sub(EXPIRY_STAGGER * self.older_nodes(cx)));
        let expired: Vec<(String, Version)> = expired.take(BATCH).collect();
        let is_full = expired.len() == BATCH;
        for (key, version) in expired {
            let entry =
                self.map.entry(&key).filter(|entry| entry.version == version).map(Entry::expiry_tombstone);
            if let Some(entry) = entry
                && self.send(vec![Write { key: key.clone(), entry }], cx).is_err()
            {
                return;
            }
            self.expiry.deadlines.remove(&key);
        }
        if is_full {
            cx.then(async {}, |kv, cx, ()| kv.expire_entries(cx)); // yield to other turns
        }
    }

    /// Returns the number of `Kv` nodes that have been running longer than this one.
    fn older_nodes(&self, cluster: &Cluster) -> u32 {
        let seniority = (self.boot, cluster.id());
        let is_older = |member: &&Member| member.kind == Kv::kind() && (member.boot, member.id) < seniority;
        cluster.view().iter().filter(is_older).count() as u32
    }
}
