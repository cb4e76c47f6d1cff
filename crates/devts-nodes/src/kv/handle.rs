//! `KvHandle`: async access to a `Kv` node, with backpressure when the node's outgoing buffer is full.

use super::error::KvError;
use super::map::{Change, KvMap};
use super::node::Kv;
use super::notice::Notice;
use super::operation::{Operation, WriteOptions};
use super::writing::{Writing, WritingIf};
use bytes::Bytes;
use devts::toolkit::SharedReader;
use devts::{Cluster, Feed, NodeHandle};

/// A handle to a [`Kv`] node, for use from any task. Cheap to clone.
///
/// Reads and writes go to the local replica and do not wait for other nodes. See [`Kv`] for the consistency
/// model.
///
/// # Examples
///
/// ```
/// use devts_nodes::{Kv, KvHandle};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let process = devts::Process::temporary()?;
/// let kv = KvHandle::from(process.join(Kv::default()).await?);
/// kv.put("drink", "tea").await?;
/// assert_eq!(kv.get("drink").await?.as_deref(), Some(&b"tea"[..]));
/// # process.stop().await }) }
/// ```
#[derive(Clone, Debug)]
pub struct KvHandle {
    pub(super) node: NodeHandle<Kv>,
    map: SharedReader<KvMap>,
    pub(super) has_reserved_keys: bool,
}

impl From<NodeHandle<Kv>> for KvHandle {
    fn from(node: NodeHandle<Kv>) -> KvHandle {
        KvHandle { map: node.reader(|kv| &mut kv.map), node, has_reserved_keys: false }
    }
}

/// # Reading
impl KvHandle {
    /// Returns the value of a key in the local replica. It may not reflect recent writes of other nodes.
    ///
    /// The read runs in the caller's task, in parallel with other reads. It waits for the node only while the
    /// node is changing the map. If the node has a data directory, the read also waits until the node's
    /// earlier writes are durable.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// if let Some(banner) = kv.get("banner").await? {
    ///     println!("{}", String::from_utf8_lossy(&banner));
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`KvError::Turn`] if the node has stopped, or if this is awaited in one of the node's own
    /// turns. While the node is stopping, the call may fail too.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn get(&self, key: &str) -> Result<Option<Bytes>, KvError> {
        let lookup: fn(&KvMap, &str, &Cluster) -> _ = match self.has_reserved_keys {
            true => |map, key, _| map.value(key).cloned(),
            false => |map, key, _| map.get(key).cloned(),
        };
        self.read(key, lookup).await
    }

    /// Returns all entries whose key starts with `prefix`, sorted by key, as a consistent snapshot of the
    /// local replica.
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Bytes)>, KvError> {
        let prefix = prefix.to_owned();
        let scan = if self.has_reserved_keys { scan_with_reserved } else { scan };
        Ok(self.node.with(move |kv, _| scan(kv, &prefix)).await?)
    }

    /// Runs `read` on the local replica, which does not change in the meantime. Like
    /// [`get`](KvHandle::get), this normally runs in the caller's task. Keep it short, because it delays
    /// writes.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// let has_both = kv.inspect(|map, _| map.get("left").is_some() && map.get("right").is_some()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn inspect<R: Send + 'static>(
        &self,
        read: impl FnOnce(&KvMap, &Cluster) -> R + Send + 'static,
    ) -> Result<R, KvError> {
        Ok(self.map.lookup(&(), |map, (), cluster| read(map, cluster)).await?)
    }

    /// Looks up a key in the caller's task, or in a turn if the map cannot be read right now.
    pub(super) async fn read<R: Send + 'static>(
        &self,
        key: &str,
        lookup: fn(&KvMap, &str, &Cluster) -> R,
    ) -> Result<R, KvError> {
        Ok(self.map.lookup(key, lookup).await?)
    }
}

/// # Writing
impl KvHandle {
    /// Sets the value of a key.
    ///
    /// The write is applied to the local replica and replicated asynchronously, so other nodes may still
    /// return the old value after this completes. Use [`everywhere`](Writing::everywhere) to wait for them,
    /// and [`ttl`](Writing::ttl) to make the key expire. If the node's outgoing buffer is full, the write
    /// waits for capacity.
    ///
    /// A put can undo a concurrent delete. For a token or another credential, use
    /// [`create`](KvHandle::create), [`update`](KvHandle::update) and [`revoke`](KvHandle::revoke) instead.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// use std::time::Duration;
    ///
    /// kv.put("flags/dark-mode", "on").await?;
    ///
    /// // Expires after 30 minutes, and is readable on every node when the call returns.
    /// kv.put("banner", "Sale").ttl(Duration::from_mins(30)).everywhere().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`KvError::Write`] if the key or value is too long, the key is reserved, or the map is full.
    /// - [`KvError::Emit`] if the write cannot be emitted, for example because the disk is full.
    /// - [`KvError::Turn`] if the node is stopping, or if this is awaited in one of the node's own turns.
    /// - [`KvError::Unconfirmed`] if [`everywhere`](Writing::everywhere) times out. The write was applied.
    ///
    /// After the first three the write was not applied, except for
    /// [`TurnError::Unacknowledged`](devts::errors::TurnError::Unacknowledged): the node stopped before the
    /// write was known to be durable, so it may reappear after a restart.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the write may or may not have been applied. It is never
    /// applied halfway: either nothing changed, or the write is in the local replica and is replicated as
    /// usual. A write that has not started when the future is dropped never starts.
    pub fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Writing<'_> {
        self.put_all([(key, value)])
    }

    /// Sets several keys atomically. The writes are replicated as one event, and either all of them are
    /// applied or none.
    ///
    /// The keys become visible together on each node, even on one that catches up from a snapshot.
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::put`]. Also fails with [`KvError::Emit`] if the batch exceeds the maximum size
    /// of an event.
    ///
    /// # Cancel safety
    ///
    /// The same as [`KvHandle::put`], for the batch as a whole.
    pub fn put_all<K, V>(&self, values: impl IntoIterator<Item = (K, V)>) -> Writing<'_>
    where
        K: Into<String>,
        V: Into<Bytes>,
    {
        let values = values.into_iter().map(|(key, value)| (key.into(), Some(value.into())));
        self.write(Operation::Put { values: values.collect(), ttl: None }, |_| ())
    }

    /// Deletes a key, and returns whether it had a value on this node.
    ///
    /// A tombstone is written even if the key has no value here, so the delete also removes an older write
    /// that has not arrived yet.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// // Returns only once the key is gone on every current member.
    /// kv.delete("banner").everywhere().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::put`], except that only a reserved key causes [`KvError::Write`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`KvHandle::put`].
    pub fn delete(&self, key: &str) -> Writing<'_, bool> {
        self.write(Operation::Delete { key: key.to_owned() }, |had_value| had_value)
    }
}

/// # Keys that must stay deleted
impl KvHandle {
    /// Sets a key that has no value on this node. Returns `false`, and writes nothing, if it has one.
    ///
    /// Unlike a put, the write loses against a concurrent put or delete, even if the other node's clock is
    /// behind, provided that the key has never been deleted. Use it with unique keys and
    /// [`update`](KvHandle::update) for entries that must stay deleted.
    ///
    /// The check is local, so this is not a lock. If two nodes create a key concurrently, both calls return
    /// `true` and one value is kept.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// use std::time::Duration;
    ///
    /// let is_new = kv.create("token/7", "read").ttl(Duration::from_secs(3600)).everywhere().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::put`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`KvHandle::put`].
    pub fn create(&self, key: impl Into<String>, value: impl Into<Bytes>) -> WritingIf<'_> {
        WritingIf(
            self.write(Operation::Create { key: key.into(), value: value.into(), ttl: None }, |is_applied| {
                is_applied
            }),
        )
    }

    /// Replaces the value of a key. Returns `false`, and writes nothing, if the key has no value on this
    /// node.
    ///
    /// An update never undoes a delete. If another node that has the key deletes or puts it concurrently,
    /// that write wins on every node, regardless of which happened first and of clock skew. For a key from
    /// [`create`](KvHandle::create), the other node need not have received it yet. An update wins over a
    /// concurrent [`touch`](KvHandle::touch) or expiry. Among concurrent updates, one is kept, normally the
    /// latest. A lost update is not reported as a [`Notice`].
    ///
    /// Like every write, an update replaces the TTL. A key can be updated at least 268 million times. After
    /// that, updates fail with [`KvError::Write`] until the key is written with a put.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// use std::time::Duration;
    ///
    /// if !kv.update("token/7", "read write").ttl(Duration::from_secs(3600)).everywhere().await? {
    ///     println!("the token was revoked, or has expired");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::put`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`KvHandle::put`].
    pub fn update(&self, key: impl Into<String>, value: impl Into<Bytes>) -> WritingIf<'_> {
        WritingIf(
            self.write(Operation::Update { key: key.into(), value: value.into(), ttl: None }, |is_applied| {
                is_applied
            }),
        )
    }

    /// Deletes credentials atomically, and returns whether any of the keys had a value on this node.
    ///
    /// Unlike those of [`delete`](KvHandle::delete), the tombstones are kept for the TTL of the values and
    /// for at least a week, even if the cluster has forgotten a replica that still has the keys. They have a
    /// bound of their own, so no number of other deletes displaces them.
    ///
    /// If this node knows none of the keys, they may be made up. A replica keeps 100 000 such revocations,
    /// not counting those whose value it has received before or since. Each revocation that is discarded
    /// early is logged, and counted in `devts_kv_revocations_discarded_total`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// kv.revoke(["token/7"]).everywhere().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::put_all`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`KvHandle::put_all`].
    pub fn revoke(&self, keys: impl IntoIterator<Item: Into<String>>) -> Writing<'_, bool> {
        let keys = keys.into_iter().map(Into::into).collect();
        self.write(Operation::Revoke { keys }, |had_value| had_value)
    }
}

/// # Following changes
impl KvHandle {
    /// Returns the current entries under `prefix`, and a stream of all later changes to keys with that
    /// prefix.
    ///
    /// Both are taken atomically, so no change falls between them. A watcher that falls behind by more than
    /// [`KvConfig::watch_bound`](crate::KvConfig::watch_bound) gets
    /// [`FeedItem::Lagged`](crate::FeedItem::Lagged) in place of the oldest changes. The stream ends when the
    /// node stops.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// use devts_nodes::FeedItem;
    ///
    /// let (flags, mut changes) = kv.watch("flags/").await?;
    /// println!("{} flags are set", flags.len());
    /// while let Some(next) = changes.next().await {
    ///     match next {
    ///         FeedItem::Item(change) => println!("{} is now {:?}", change.key, change.value),
    ///         FeedItem::Lagged(count) => println!("missed {count} changes"),
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Dropping the future or the stream unsubscribes.
    pub async fn watch(&self, prefix: &str) -> Result<(Vec<(String, Bytes)>, Feed<Change>), KvError> {
        let prefix = prefix.to_owned();
        Ok(self.node.with(move |kv, _| (scan(kv, &prefix), kv.watch(prefix))).await?)
    }

    /// Returns a stream of all later [notices](Notice) about lost and rejected writes.
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::get`].
    pub async fn notices(&self) -> Result<Feed<Notice>, KvError> {
        Ok(self.node.with(|kv, _| kv.notices()).await?)
    }
}

/// # The node
impl KvHandle {
    /// Returns the underlying node handle, which can run closures on the node, list the members and stop the
    /// node.
    pub fn node(&self) -> &NodeHandle<Kv> {
        &self.node
    }

    /// Returns a handle that can also read and write the keys with a [reserved prefix](Kv::reserve_prefix),
    /// for the component that owns them. They cannot be watched.
    #[must_use]
    pub fn with_reserved_keys(&self) -> KvHandle {
        KvHandle { has_reserved_keys: true, ..self.clone() }
    }

    pub(super) fn write<T>(&self, operation: Operation, output: fn(bool) -> T) -> Writing<'_, T> {
        let options = WriteOptions { may_write_reserved: self.has_reserved_keys, ..WriteOptions::default() };
        Writing::new(&self.node, operation, options, output)
    }
}

fn scan_with_reserved(kv: &Kv, prefix: &str) -> Vec<(String, Bytes)> {
    let entries = kv.store().entries_after(prefix, None);
    entries.filter_map(|(key, entry)| Some((key.to_owned(), entry.value.clone()?))).collect()
}

fn scan(kv: &Kv, prefix: &str) -> Vec<(String, Bytes)> {
    kv.store().scan(prefix).map(|(key, value)| (key.to_owned(), value.clone())).collect()
}
