//! The `Kv` node, which replicates a `KvMap` through events and snapshots. None of its handlers awaits.

use super::backup::{Export, Import, Imported, SavedEntry};
use super::entry::Version;
use super::error::KvError;
use super::everywhere::events::{Has, HasAll};
use super::everywhere::pending::PendingConfirmations;
use super::everywhere::rounds::{Confirmation, Rounds};
use super::job::{Condition, Job, Written};
use super::map::deadlines::Source;
use super::map::{Change, KvMap, Snapshot, Write};
use super::notice::{Notice, Reports};
use super::remote::{self, Follow, Lend, Page, Put, Read};
use super::ttl::countdowns;
use super::ttl::estimates::{AskRemaining, Remaining};
use super::ttl::expiry::Expiry;
use crate::clock::Stamp;
use crate::limits::{KEY_MAX, Limits};
use bytes::Bytes;
use devts::toolkit::{SharedState, log_line, share_state};
use devts::{Context, Deferred, EmitError, Feed, Node, Reply};
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// The interval at which a node expires entries and publishes its digest. Only operators and tests read the
/// digest, so publishing it after every write would be wasteful.
const PERIOD: Duration = Duration::from_millis(500);

/// The configuration of a [`Kv`]. Use the same on every node of a cluster.
#[derive(Clone, Debug)]
pub struct KvConfig {
    /// The capacity of the map. Default: a million keys and 256 MiB. Both can be raised.
    pub limits: Limits,
    /// Has no effect.
    #[deprecated = "no write is refused for its timestamp"]
    pub max_drift: Duration,
    /// How many bytes are queued for each watcher. Default: 4 MiB.
    ///
    /// When the queue is full, its oldest changes are dropped and the watcher gets
    /// [`FeedItem::Lagged`](crate::FeedItem::Lagged).
    pub watch_bound: usize,
}

#[allow(deprecated, reason = "the deprecated field needs a value")]
impl Default for KvConfig {
    fn default() -> KvConfig {
        KvConfig { limits: Limits::default(), max_drift: Duration::from_secs(60), watch_bound: 4 << 20 }
    }
}

/// The member info that a `Kv` publishes, at most half a second after a change. Nodes with equal digests hold
/// the same map.
///
/// Read it with [`devts::Member::info`] from a current view. A new digest is not a membership change, so
/// neither [`devts::Cluster::membership`] nor the `peer` hook reports it.
// `devts` recognises this info by the names and types of its fields, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvInfo {
    /// The number of keys, including tombstones.
    pub entries: u64,
    /// The [digest](KvMap::digest) of the map.
    pub digest: u64,
}

/// An eventually consistent key-value map. Every node holds a full replica in memory.
///
/// `Kv` is a last-writer-wins (LWW) CRDT with tombstones. Reads and writes are local, so it stays available
/// during a network partition, and the replicas converge once they can communicate again. Tasks use it
/// through a [`KvHandle`](crate::KvHandle).
///
/// # Consistency
///
/// - If two nodes write a key concurrently, every replica keeps the write with the later timestamp. The other
///   write is lost, and reported as a [`Notice`].
/// - A write always supersedes the writes that its node has already seen, regardless of clock skew.
/// - An [update](crate::KvHandle::update) applies only while its key has a value, and loses against a
///   concurrent delete.
/// - A delete leaves a tombstone. The newest 100 000 are kept, and as many for expired keys. After a
///   partition with more deletes than that, deleted keys can reappear.
/// - A read-modify-write inside [`NodeHandle::with`](devts::NodeHandle::with) is atomic on its own node only.
///   Concurrent increments on different nodes overwrite each other, so use a [`Store`](crate::store::Store)
///   for counters and compare-and-swap.
///
/// # Limits and persistence
///
/// A key can have up to 1 KiB, and a value up to 1 MiB. By default the map accepts a million keys and 256 MiB
/// in total, which [`KvConfig::limits`] can raise. The map is lost when the last node stops, unless the nodes
/// have a [data directory](devts::Builder::data).
///
/// # Examples
///
/// ```no_run
/// use devts_nodes::{Kv, KvHandle};
///
/// # async fn example() -> devts::Result {
/// let node = devts::join((), Kv::default()).data("/var/lib/sessions").await?;
/// let kv = KvHandle::from(node);
/// kv.put("session/7", "Ada").await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Kv {
    pub(crate) map: SharedState<KvMap>,
    pub(crate) reports: Reports,
    pub(crate) expiry: Expiry,
    /// This process's boot number, known once it has joined.
    pub(crate) boot: u64,
    published: Option<KvInfo>,
    /// The confirmations that this node's writers wait for.
    rounds: Rounds,
    /// The confirmations that other nodes wait for.
    confirmations: PendingConfirmations,
    /// Remote writes that wait for capacity in the outgoing buffer, in arrival order.
    /// `Config::engine.requests` bounds their number per client.
    jobs: VecDeque<(Job, Reply<bool>)>,
    /// Whether a task is already waiting for capacity on behalf of `jobs`.
    awaits_capacity: bool,
}

/// The snapshot of a `Kv`, as it is sent to a joining node and stored [on disk](devts::Builder::data).
///
/// **This schema is frozen**, including all nested types. Existing data directories use it, and nodes of
/// release 0.1 read it. postcard has no field names and cannot skip a field, so adding one would break both.
#[derive(Debug, Serialize, Deserialize)]
struct Given {
    map: Snapshot,
    /// Extra writes, each with a number. They carry what the frozen schema has no field for:
    ///
    /// * a copy of one write of `map`, with [`KvMap::forgotten`] as its number;
    /// * the markers of [`countdowns`].
    ///
    /// In a snapshot of release 0.1, these are the writes that it rejected for their timestamps, each with
    /// its age in milliseconds.
    refused: Vec<(Write, i64)>,
}

impl Default for Kv {
    fn default() -> Kv {
        Kv::new(KvConfig::default())
    }
}

#[devts::node("kv")]
impl Node for Kv {
    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        self.reports.cluster = Some((**cx).clone());
        self.reports.changes.wait_for_disk(cx);
        self.boot = cx.origin().boot;
        share_state(cx, |kv| &mut kv.map);
        self.resume_countdowns(true);
        self.tick(cx);
        cx.every(PERIOD, Kv::tick);
        cx.set_event_sourced();
        Ok(())
    }

    #[on]
    fn written(&mut self, event: Written, cx: &mut Context<Self>) {
        // If the writer has exited since, the event may have sat on its disk for any length of time, so its
        // arrival says nothing about when the TTL started.
        let is_late = event.writes.iter().any(|write| write.entry.lifetime().is_some())
            && cx.view().member(cx.from()).is_none_or(|writer| writer.life() != cx.origin());
        let source = if is_late { Source::Assumed } else { Source::Measured };
        event.writes.into_iter().for_each(|write| self.apply(write, source));
        self.confirmations.applied(cx.from(), &self.map);
    }

    #[on]
    fn remaining(&mut self, request: AskRemaining, cx: &mut Context<Self>) -> Vec<Option<Remaining>> {
        self.remaining_ttls(&request, cx.now())
    }

    #[on]
    fn read(&mut self, read: Read) -> Page {
        read.answer(&self.map)
    }

    #[on]
    fn has(&mut self, Has { key, version }: Has) -> bool {
        self.map.has(&key, version)
    }

    #[on]
    fn has_all(&mut self, request: HasAll, cx: &mut Context<Self>) -> Deferred<bool> {
        let (reply, deferred) = cx.defer();
        self.confirmations.add(cx.from(), request, reply, &self.map);
        deferred
    }

    #[on]
    fn put_from(&mut self, put: Put, cx: &mut Context<Self>) -> Deferred<bool> {
        let (reply, deferred) = cx.defer();
        self.run_remote_jobs(Some((put.into(), reply)), cx);
        deferred
    }

    #[on]
    fn lend(&mut self, lend: Lend, cx: &mut Context<Self>) -> Deferred<bool> {
        let (reply, deferred) = cx.defer();
        self.run_remote_jobs(Some((lend.into(), reply)), cx);
        deferred
    }

    #[on]
    fn follow(&mut self, Follow { prefix }: Follow, cx: &mut Context<Self>) -> devts::Result {
        let changes = self.watch(prefix);
        let channel = cx.accept()?;
        cx.spawn(remote::follow(changes, channel, |change| change));
        Ok(())
    }

    #[on]
    fn export(&mut self, export: Export, cx: &mut Context<Self>) -> Vec<SavedEntry> {
        export.answer(&self.map, cx)
    }

    #[on]
    fn import(&mut self, import: Import, cx: &mut Context<Self>) -> Deferred<Imported> {
        let (reply, deferred) = cx.defer();
        let imported = import.run(&self.map, cx.handle().into());
        cx.spawn(async move {
            match imported.await {
                Ok(imported) => reply.send(imported),
                Err(error) => reply.fail(error),
            }
        });
        deferred
    }

    #[snapshot]
    fn snapshot(&self) -> Given {
        let map = self.map.snapshot();
        let shortest = map.writes().min_by_key(|(_, entry)| entry.len());
        let forgotten = self.map.forgotten.zip(shortest).map(|(stamp, (key, entry))| {
            let write = Write { key: key.to_owned(), entry: entry.clone() };
            (write, i64::try_from(stamp.get()).unwrap_or(i64::MAX))
        });
        Given { refused: forgotten.into_iter().chain(self.countdown_markers(&map)).collect(), map }
    }

    #[restore]
    fn restore(&mut self, snapshot: Given) -> devts::Result {
        self.map.retain(&snapshot.map, |change| self.reports.changed(&change));
        self.merge(snapshot)
    }

    #[merge]
    fn merge(&mut self, Given { map, refused }: Given) -> devts::Result {
        let countdowns = countdowns::decode(&map, &refused);
        self.map.merge_cells(map, |map, key, outcome| self.reports.applied(map, &key, outcome))?;
        self.expiry.received.extend(countdowns);
        for (write, forgotten) in refused.into_iter().filter(|(write, _)| !countdowns::is_marker(write)) {
            // In a snapshot of release 0.1 the number is an age. That is harmless, because an age is lower
            // than any real timestamp.
            let forgotten = u64::try_from(forgotten).ok().map(Stamp::of);
            self.map.forgotten = self.map.forgotten.max(forgotten);
            self.apply_to_map(write);
        }
        self.resume_countdowns(false);
        Ok(())
    }
}

impl Kv {
    /// Creates an empty map.
    pub fn new(config: KvConfig) -> Kv {
        Kv {
            map: SharedState::new(KvMap::new(config.limits)),
            reports: Reports::new(config.watch_bound),
            expiry: Expiry::default(),
            boot: 0,
            published: None,
            rounds: Rounds::default(),
            confirmations: PendingConfirmations::default(),
            jobs: VecDeque::new(),
            awaits_capacity: false,
        }
    }

    /// Returns the local replica, for reading.
    pub fn store(&self) -> &KvMap {
        &self.map
    }

    /// Sets the value of a key from within a turn, such as a [`NodeHandle::with`](devts::NodeHandle::with)
    /// closure.
    ///
    /// # Errors
    ///
    /// Fails if the key or value is too long, the map is full, or the event cannot be emitted. Unlike
    /// [`KvHandle::put`](crate::KvHandle::put), this does not wait when the outgoing buffer is full, but
    /// returns a [retryable](KvError::is_retryable) error. The map is unchanged after an error.
    pub fn put(
        &mut self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
        cx: &mut Context<Self>,
    ) -> Result<(), KvError> {
        self.write([(key.into(), Some(value.into()))], cx)
    }

    /// Deletes a key, and returns whether it had a value.
    ///
    /// # Errors
    ///
    /// The same as [`Kv::put`].
    pub fn delete(&mut self, key: &str, cx: &mut Context<Self>) -> Result<bool, KvError> {
        let had_value = self.map.get(key).is_some();
        // Write a tombstone even if the key has no value, because an older put may still be in flight. An
        // oversized key cannot have a value anywhere.
        if key.len() <= KEY_MAX {
            self.write([(key.to_owned(), None)], cx)?;
        }
        Ok(had_value)
    }

    /// Sets several keys atomically, in one event. A value of `None` deletes the key.
    ///
    /// # Errors
    ///
    /// The same as [`Kv::put`].
    pub fn write(
        &mut self,
        values: impl IntoIterator<Item = (String, Option<Bytes>)>,
        cx: &mut Context<Self>,
    ) -> Result<(), KvError> {
        self.write_with_ttl(None, values, cx)
    }

    /// Like [`Kv::write`], with an optional TTL for the values.
    pub(crate) fn write_with_ttl(
        &mut self,
        lifetime: Option<Duration>,
        values: impl IntoIterator<Item = (String, Option<Bytes>)>,
        cx: &mut Context<Self>,
    ) -> Result<(), KvError> {
        let values: Vec<_> = values.into_iter().collect();
        let mut stamp = self.map.stamp(values.iter().map(|(key, _)| key.as_str()), cx.wall());
        if values.iter().any(|(_, value)| value.is_none()) {
            stamp = stamp.max(self.map.delete_stamp(cx.wall()));
        }
        let version = Version { stamp, node: cx.id().get(), boot: self.boot };
        self.send(self.map.prepare_with_ttl(lifetime, version, values)?, cx)
    }

    /// Emits the writes, then applies them locally. With this order, a failed emit leaves the map unchanged.
    pub(crate) fn send(&mut self, writes: Vec<Write>, cx: &mut Context<Self>) -> Result<(), KvError> {
        cx.emit(Written { writes: writes.clone() })?;
        writes.into_iter().for_each(|write| self.apply(write, Source::Measured));
        Ok(())
    }

    /// Streams all later changes of keys that start with `prefix`.
    pub fn watch(&mut self, prefix: impl Into<String>) -> Feed<Change> {
        self.reports.changes.listen(prefix.into())
    }

    /// Streams all later [notices](Notice) about lost and rejected writes.
    pub fn notices(&mut self) -> Feed<Notice> {
        self.reports.notices.listen(String::new())
    }

    /// Performs a write. For a delete or a touch, returns whether the key had a value. For a conditional
    /// write, returns whether it was applied.
    pub(crate) fn run_job(&mut self, job: &Job, cx: &mut Context<Kv>) -> Result<bool, KvError> {
        match job {
            Job::Write(values, ttl) => self.write_with_ttl(*ttl, values.clone(), cx).map(|()| true),
            Job::WriteIf(Condition::Absent, key, value, ttl) => self.create(key, value.clone(), *ttl, cx),
            Job::WriteIf(Condition::Present, key, value, ttl) => self.update(key, value.clone(), *ttl, cx),
            Job::Delete(key) => self.delete(key, cx),
            Job::Touch(key, ttl) => self.touch(key, *ttl, cx),
            Job::RenewIfDue(key, ttl) => self.renew_if_due(key, *ttl, cx),
        }
    }

    /// Starts confirming the current version of each key of a job that has just returned `result`.
    pub(crate) fn confirm(&mut self, job: &Job, result: bool, cx: &Context<Kv>) -> Confirmation {
        // The keys travel in one event, but one of them cannot stand for the others: a member also confirms a
        // key if it has a later write of that key from another node.
        let write_id = |key: &str| Some((key.to_owned(), self.map.entry(key)?.version));
        let writes = job.keys().into_iter().filter_map(write_id).collect();
        let has_emitted = result || matches!(job, Job::Delete(_));
        if has_emitted { self.rounds.confirm(writes, cx) } else { Confirmation::of_existing(writes) }
    }

    /// Performs the queued remote writes in arrival order, until the outgoing buffer is full.
    fn run_remote_jobs(&mut self, new: Option<(Job, Reply<bool>)>, cx: &mut Context<Self>) {
        // Drop the writes whose caller has timed out. It may have written the key again, even through another
        // node, and applying the stale write now would undo that.
        self.jobs.retain(|(_, reply)| reply.is_awaited());
        self.jobs.extend(new);
        while let Some((job, reply)) = self.jobs.pop_front() {
            match reply.in_span(|| self.run_job(&job, cx)) {
                Err(KvError::Emit(EmitError::Full(_))) => {
                    self.jobs.push_front((job, reply));
                    return self.await_capacity(cx);
                }
                Ok(had_value) => reply.send(had_value),
                Err(error) => reply.fail(error),
            }
        }
    }

    fn await_capacity(&mut self, cx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.awaits_capacity, true) {
            // Outside of a turn, `emit` waits for capacity.
            let node = cx.handle();
            cx.then(async move { node.emit(Written::default()).await }, |kv, cx, _| {
                kv.awaits_capacity = false;
                kv.run_remote_jobs(None, cx);
            });
        }
    }

    /// Applies a write from an event, and starts its TTL countdown.
    fn apply(&mut self, write: Write, source: Source) {
        let version = write.entry.version;
        let key = self.apply_to_map(write);
        // During replay the node has no clock yet, and `joined` estimates the deadline instead.
        if let Some(cluster) = &self.reports.cluster {
            self.map.start_countdown(&key, version, source, cluster.now());
        }
    }

    /// Applies a write and reports the outcome. Returns its key.
    fn apply_to_map(&mut self, Write { key, entry }: Write) -> String {
        let version = entry.version;
        match self.map.apply_entry(&key, entry) {
            Ok(outcome) => self.reports.applied(&self.map, &key, outcome),
            Err(error) => self.reports.refused(key.clone(), version, error),
        }
        key
    }

    fn tick(&mut self, cx: &mut Context<Self>) {
        self.check_estimates(cx);
        self.expire_entries(cx);
        self.confirmations.flush(&self.map);
        self.publish(cx);
        self.set_gauges(cx);
    }

    fn set_gauges(&self, cx: &Context<Self>) {
        let keys = self.map.live_keys() as u64;
        let bytes = self.map.bytes() as u64;
        cx.set_gauge("devts_kv_keys", "keys that have a value in this node's replica", keys);
        cx.set_gauge("devts_kv_bytes", "total size of those keys and their values", bytes);
    }

    fn publish(&mut self, cx: &mut Context<Self>) {
        let info = KvInfo { entries: self.map.entries() as u64, digest: self.map.digest() };
        if self.published == Some(info) {
            return;
        }
        match cx.set_info(&info) {
            Ok(()) => self.published = Some(info),
            Err(error) => {
                log_line(cx, Level::Debug, "devts::kv", format_args!("cannot publish the digest: {error}"));
            }
        }
    }
}

#[cfg(test)]
mod tests;
