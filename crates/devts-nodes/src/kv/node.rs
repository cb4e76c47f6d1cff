//! The state of a `Kv` node, its puts and deletes, and how it applies a write to its own map.

use super::config::KvConfig;
use super::digest::Publications;
use super::entry::{Entry, UNTIL_RECEIVED};
use super::error::KvError;
use super::map::deadlines::DeadlineSource;
use super::map::{Change, KvMap, Write};
use super::notice::{Notice, Notifier};
use super::remote_writes::RemoteWrites;
use super::snapshot::Countdowns;
use super::staging::Staging;
use super::version::Version;
use crate::limits::{KEY_MAX, WriteError};
use bytes::Bytes;
use devts::toolkit::SharedState;
use devts::{Context, Feed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The status that a `Kv` publishes when its map has stopped changing. Nodes with equal digests held the same
/// map then. It normally appears within a second in a small cluster, and at worst after about a second per
/// member.
///
/// Read it with [`devts::Member::status`] from a current view.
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
/// - A delete leaves a tombstone. The newest 100 000 are kept, and up to a million while a replica is down or
///   cut off. Beyond that, a warning is logged and deleted keys can reappear. Expired keys and
///   [revoked](crate::KvHandle::revoke) keys have separate bounds.
/// - A read-modify-write inside [`NodeHandle::with`](devts::NodeHandle::with) is atomic on its own node only.
///   Concurrent increments on different nodes overwrite each other, so use a [`Store`](crate::store::Store)
///   for counters and compare-and-swap, or give each node its own key and add up the values.
///
/// The bounds of a million tombstones, for deleted and for revoked keys, rise with the number of keys in
/// [`KvConfig::limits`]. Expired and evicted keys share a bound of 100 000 tombstones, and deletes of keys
/// that had no value have another one.
///
/// Tombstones are held while fewer replicas run than [expected](devts::Builder::expect), and otherwise for 14
/// days after a replica has gone. The map records such an absence as a tombstone under the reserved prefix
/// `devts/absent/`. A replica that stops gracefully is not waited for if the expected number remains.
///
/// A replica that returns later normally receives the map of the others. If it has so many unreplicated
/// writes that the maps would have to be merged, and the others have discarded tombstones meanwhile, it fails
/// to join or stops, and keeps its files. If its writes fit into the event history, they are delivered
/// instead, and a key that it has written itself can reappear.
///
/// If more than 100 000 keys expire while a replica is cut off, and that replica has an earlier value of such
/// a key with a longer TTL or none, the value can reappear, with a warning. If it is older than a discarded
/// delete, that replica stops instead.
///
/// # Expiry
///
/// Expiry uses monotonic clocks, so it does not depend on synchronized wall clocks.
///
/// - A joining node receives the remaining time with the snapshot, and a node that restarts from disk queries
///   the other members for it. Where a write's timestamp agrees with their countdown, to within 2 to 10 s
///   depending on the TTL, the node uses the timestamp.
/// - If all nodes were down at once, each uses its own wall clock to determine how much time has passed, and
///   they take the median, or the later of two deadlines. A node waits for up to 10 s for the
///   [expected](devts::Builder::expect) nodes before it removes entries on that basis.
/// - If no node has a countdown for an entry, as after a crash of all nodes during their join, its timestamp
///   gives the deadline, at most one TTL from then.
/// - A node that was offline does not bring expired entries back.
/// - Each node starts its countdown when it receives the write. If a partition delays the write and the
///   writing node is then replaced, the entry expires later by the length of that delay.
///
/// An entry expires on all nodes together, normally within half a second of its deadline. Watchers see the
/// expiry as a delete.
///
/// After all nodes were down, one wrong clock among three has no effect, provided that `expect` is set to the
/// number of nodes and that they start within 10 s of each other. Without `expect`, the first node to start
/// goes by its own clock.
///
/// # Large maps
///
/// Checkpoints and snapshots for other nodes do not delay reads or writes, because another thread encodes
/// them. While it does, the node needs additional memory for one encoded copy of the map.
///
/// A node that has missed more writes than the event history holds fetches a snapshot, and keeps serving
/// reads from its stale replica meanwhile. If the snapshot can replace its map, its writes wait until it has.
/// If the node has to merge the snapshot, they continue. Either way, it confirms the writes of other nodes
/// only afterwards.
///
/// All changes of a snapshot become visible at once. If it changes more than a few thousand keys, the node
/// builds a second map for that, which shares the keys and values of the first. Watchers are notified after
/// the switch, and can receive the current value of a key twice.
///
/// To check whether replicas have converged, compare the digests in their `KvInfo`.
///
/// # Limits and persistence
///
/// A key can have up to 1 KiB, and a value up to 1 MiB. By default the map accepts a million keys and 256 MiB
/// in total, which [`KvConfig::limits`] can raise. The map is lost when the last node stops, unless the nodes
/// have a [data directory](devts::Builder::data).
///
/// A warning is logged at 80 % of the capacity. The capacity counts only keys and values, and each entry
/// takes additional memory for its version and the indexes. A write beyond a limit fails with
/// [`KvError::Write`]. A web service should respond to any other error with status 503.
///
/// A cluster can have several maps. A `Kv` that is joined under a [name](devts::Builder::name) replicates
/// only with those of the same name.
///
/// # Examples
///
/// ```no_run
/// use devts_nodes::{Kv, KvHandle};
///
/// # async fn example() -> devts::Result {
/// let process = devts::Process::from_env()?;
/// let node = process.join(Kv::default()).data(process.path("settings")?).await?;
/// let kv = KvHandle::from(node);
/// kv.put("flags/dark-mode", "on").await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Kv {
    pub(super) map: SharedState<KvMap>,
    pub(super) staging: Staging,
    pub(super) notifier: Notifier,
    pub(super) expiry: ExpiryState,
    pub(super) retention: RetentionState,
    /// This process's boot number, known once it has joined.
    pub(super) boot: u64,
    pub(super) digests: Publications<KvInfo>,
    pub(super) remote_writes: RemoteWrites,
    /// Whether a later turn continues with `remote_writes`.
    pub(super) is_round_scheduled: bool,
}

/// The expiry state of a `Kv`.
#[derive(Debug, Default)]
pub(super) struct ExpiryState {
    /// Countdowns from snapshots and from the journal that have not been converted to deadlines yet, because
    /// a node has no clock until it has joined.
    pub(super) received: Vec<Countdowns>,
    /// Whether a snapshot was taken before the join, and therefore without those countdowns.
    pub(super) has_omitted_countdowns: AtomicBool,
    /// Whether estimates are being checked with other members.
    pub(super) is_checking: bool,
    /// When this node joined, on its monotonic clock.
    pub(super) joined_at: Duration,
}

/// The progress of releasing tombstones. The counts are in the order of `Cause::HELD`.
#[derive(Debug, Default)]
pub(super) struct RetentionState {
    pub(super) next_check: Duration,
    /// The surplus at the last check, if no replica was missing.
    pub(super) candidates: [usize; 3],
    /// The part of the surplus that the next turns release.
    pub(super) releasable: [usize; 3],
    /// The replicas that were missing at the last check for [absences](super::absence).
    pub(super) missing: BTreeSet<String>,
}

impl Default for Kv {
    fn default() -> Kv {
        Kv::new(KvConfig::default())
    }
}

impl Kv {
    /// Creates an empty map.
    pub fn new(config: KvConfig) -> Kv {
        Kv {
            map: SharedState::new(KvMap::new(config.limits)),
            staging: Staging::default(),
            notifier: Notifier::new(config.watch_bound),
            expiry: ExpiryState::default(),
            retention: RetentionState::default(),
            boot: 0,
            digests: Publications::new(),
            remote_writes: RemoteWrites::default(),
            is_round_scheduled: false,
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
    /// Fails if the key is reserved, a limit is exceeded, or the event cannot be emitted. Unlike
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
        self.map.check_removable(key)?;
        let had_value = self.map.value(key).is_some();
        self.commit_if_any(self.prepare_delete(key, cx)?, cx)?;
        Ok(had_value)
    }

    pub(super) fn prepare_delete(
        &self,
        key: &str,
        cx: &Context<Self>,
    ) -> Result<Option<Vec<Write>>, WriteError> {
        // Write a tombstone even if the key has no value, because an older put may still be in flight. An
        // oversized key cannot have a value anywhere.
        (key.len() <= KEY_MAX).then(|| self.prepare_batch(None, vec![(key.to_owned(), None)], cx)).transpose()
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
        let values = Vec::from_iter(values);
        values.iter().try_for_each(|(key, _)| self.map.check_unreserved(key))?;
        self.commit(self.prepare_batch(None, values, cx)?, cx)
    }

    /// Builds puts and deletes, with an optional TTL for the values.
    pub(super) fn prepare_batch(
        &self,
        ttl: Option<Duration>,
        values: Vec<(String, Option<Bytes>)>,
        cx: &Context<Self>,
    ) -> Result<Vec<Write>, WriteError> {
        let mut writes = self.prepare(ttl, values, cx)?;
        for Write { key, entry } in writes.iter_mut().filter(|write| write.entry.value.is_none()) {
            // A repeated delete must not shorten the retention of the first one.
            let inherited = |previous: &Entry| match previous.value {
                Some(_) => Some(UNTIL_RECEIVED),
                None => previous.retention(),
            };
            if let Some(retention) = self.map.entry(key).and_then(inherited) {
                entry.set_retention(retention);
            }
        }
        Ok(writes)
    }

    /// Builds original writes with one timestamp.
    pub(super) fn prepare(
        &self,
        ttl: Option<Duration>,
        values: Vec<(String, Option<Bytes>)>,
        cx: &Context<Self>,
    ) -> Result<Vec<Write>, WriteError> {
        let mut stamp = self.map.stamp(values.iter().map(|(key, _)| key.as_str()), cx.wall());
        if values.iter().any(|(_, value)| value.is_none()) {
            stamp = stamp.max(self.map.min_delete_stamp(cx.wall()));
        }
        let version = Version { stamp, node: cx.id().get(), boot: self.boot };
        self.map.prepare_with_ttl(ttl, version, values)
    }

    /// Sets whether the writes to the keys with a prefix are confirmed before their fsync, which makes them
    /// faster. By default, no write is.
    ///
    /// This applies to [`create`](crate::KvHandle::create), [`update`](crate::KvHandle::update), renewals,
    /// expiries and evictions. They are in the journal when they return, so they survive a crash of all
    /// processes. A power loss within a second can lose them: see [`devts::Context::without_fsync`]. Puts and
    /// deletes always wait for their fsync.
    ///
    /// A read or a watcher can see such a write before it is confirmed, while a crash could still undo it.
    ///
    /// The setting is not replicated or stored, so set it on every node, before or after it joins.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// kv.node().with(|kv, _| kv.set_deferred_fsync("cart/", true)).await?;
    /// kv.create("cart/7", "tea").everywhere().await?;
    /// kv.update("cart/7", "tea, paid").with_fsync().everywhere().await?;
    /// # Ok(()) }
    /// ```
    pub fn set_deferred_fsync(&mut self, prefix: &str, is_deferred: bool) {
        if let Some(copy) = &mut self.staging.copy {
            copy.set_deferred_fsync(prefix, is_deferred);
        }
        self.map.set_deferred_fsync(prefix, is_deferred);
    }

    /// Reserves the keys with a prefix for one component, as the session store does with its own.
    ///
    /// Reads, scans, watches, notices and backups on this node then leave these keys out, and writes fail
    /// with [`WriteError::Reserved`]. The component uses a handle from
    /// [`with_reserved_keys`](crate::KvHandle::with_reserved_keys), or reads the [entries](KvMap::entry).
    ///
    /// The setting is not replicated or stored, so set it on every node, before or after it joins.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// kv.node().with(|kv, _| kv.reserve_prefix("codes/")).await?;
    /// kv.with_reserved_keys().put("codes/ada", "1815").await?;
    /// assert_eq!(kv.get("codes/ada").await?, None);
    /// # Ok(()) }
    /// ```
    pub fn reserve_prefix(&mut self, prefix: &str) {
        if let Some(copy) = &mut self.staging.copy {
            copy.reserve(prefix);
        }
        self.map.reserve(prefix);
    }

    /// Streams all later changes of keys that start with `prefix`.
    pub fn watch(&mut self, prefix: impl Into<String>) -> Feed<Change> {
        self.notifier.changes.listen(prefix.into())
    }

    /// Streams all later [notices](Notice) about lost and rejected writes.
    pub fn notices(&mut self) -> Feed<Notice> {
        self.notifier.notices.listen(String::new())
    }

    /// Applies a write from an event, and starts its TTL countdown.
    pub(super) fn apply(&mut self, write: Write, source: DeadlineSource) {
        if self.staging.copy.is_some() {
            self.staging.mirror(&write, source, &self.notifier);
        }
        let version = write.entry.version;
        let key = self.apply_to_map(write);
        // During replay the node has no clock yet, and `joined` estimates the deadline instead.
        if let Some(cluster) = &self.notifier.cluster {
            self.map.start_countdown(&key, version, source, cluster);
        }
    }

    /// Applies a write and reports the outcome. Returns its key.
    pub(super) fn apply_to_map(&mut self, Write { key, entry }: Write) -> String {
        let version = entry.version;
        match self.map.apply_entry(&key, entry) {
            Ok(outcome) => self.notifier.applied(&self.map, &key, outcome),
            Err(error) => self.notifier.refused(key.clone(), version, error),
        }
        key
    }
}
