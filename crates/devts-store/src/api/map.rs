//! The methods of `StoreHandle` that read and write the keys of the map.

use super::handle::StoreHandle;
use super::put::Put;
use crate::error::StoreError;
use crate::machine::Machine;
use crate::storage::map::Versioned;
use crate::waiters::watchers::Change;
use bytes::Bytes;
use devts::Feed;

/// # The map
impl<M: Machine> StoreHandle<M> {
    /// Sets the value of a key. Awaiting the result performs the write and returns the key's new version.
    ///
    /// When the write completes, it is committed and durable on a quorum. Use [`Put::if_version`] for a
    /// compare-and-swap.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::StoreHandle) -> devts::Result {
    /// let version = store.put("limits/api", "100").await?;
    ///
    /// // Fails with `StoreError::Changed` if the key was written in the meantime.
    /// store.put("limits/api", "200").if_version(version).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// After [`StoreError::Unknown`] or [`StoreError::Stopped`], the write may have been applied, or may
    /// still be applied later. After any other error it was not applied:
    ///
    /// - [`StoreError::Changed`] if the condition of [`Put::if_version`] does not hold.
    /// - [`StoreError::NoMajority`] if there was no leader with a quorum before the timeout.
    /// - [`StoreError::Busy`] if the store gets more writes than it can commit.
    /// - [`StoreError::Full`] or [`StoreError::StorageFull`] if the map or the leader's disk is full.
    /// - [`StoreError::Invalid`] if the key exceeds 1 KiB or starts with a NUL character, or the value
    ///   exceeds 1 MiB.
    /// - [`StoreError::InTurn`] if this is awaited in one of the node's own turns.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops its retries, but does not revoke a write that has already been sent to the
    /// leader. Treat a cancelled write like [`StoreError::Unknown`]: it is applied at most once, possibly
    /// after the future was dropped. To retry it safely, use [`Put::if_version`].
    pub fn put(&self, key: impl Into<String>, value: impl AsRef<[u8]>) -> Put<M> {
        Put::new(self.client.clone(), key.into(), Some(Bytes::copy_from_slice(value.as_ref())))
    }

    /// Deletes a key. Awaiting the result performs the write and returns its version.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::put`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`StoreHandle::put`].
    pub fn delete(&self, key: impl Into<String>) -> Put<M> {
        Put::new(self.client.clone(), key.into(), None)
    }

    /// Returns the value and the version of a key.
    ///
    /// The read is linearizable: it reflects every write that completed, on any node, before this call
    /// started.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::StoreHandle) -> devts::Result {
    /// if let Some(limit) = store.get("limits/api").await? {
    ///     println!("{:?} at version {}", limit.value, limit.version);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`StoreError::NoMajority`] if no leader had a quorum, or this node did not catch up, before the
    ///   timeout.
    /// - [`StoreError::Busy`] if this node gets more reads than it can run, or its machine is far behind.
    /// - [`StoreError::StorageFull`] if this node cannot catch up because its disk is full.
    /// - [`StoreError::Stopped`] if the node is stopping.
    /// - [`StoreError::InTurn`] if this is awaited in one of the node's own turns.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn get(&self, key: &str) -> Result<Option<Versioned>, StoreError> {
        self.client.get(key).await
    }

    /// Returns all entries whose key starts with `prefix`, sorted by key. The read is linearizable.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Versioned)>, StoreError> {
        self.client.scan(prefix).await
    }

    /// Returns the current entries under `prefix`, and a stream of all later changes to keys with that
    /// prefix. In a busy store, a follower learns of a change a few milliseconds after the leader.
    ///
    /// A watcher that falls behind by more than 1 MiB gets [`FeedItem::Lagged`](devts::FeedItem::Lagged) in
    /// place of the oldest changes. If the node catches up from a snapshot, the number of missed changes is
    /// unknown. The stream then yields `Lagged(1)`, followed by the latest value of each key that changed.
    /// The same happens after a restore or a recovery, where a value can go back.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::StoreHandle) -> devts::Result {
    /// use devts::FeedItem;
    ///
    /// loop {
    ///     let (limits, mut changes) = store.watch("limits/").await?;
    ///     println!("{} limits are set", limits.len());
    ///     // After `Lagged`, start over with the current entries.
    ///     while let Some(FeedItem::Item(change)) = changes.next().await {
    ///         println!("{} is now {:?}", change.key, change.value);
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Dropping the future or the stream unsubscribes.
    pub async fn watch(&self, prefix: &str) -> Result<(Vec<(String, Versioned)>, Feed<Change>), StoreError> {
        self.client.watch(prefix).await
    }
}
