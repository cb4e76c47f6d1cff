//! The methods of `KvHandle` that read and renew the TTL of a key.

use super::error::KvError;
use super::handle::KvHandle;
use super::map::KvMap;
use super::operation::Operation;
use super::ttl::renewal::Renewal;
use super::writing::Writing;
use bytes::Bytes;
use devts::Cluster;
use devts::errors::EmitError;
use std::time::Duration;

/// # TTLs
impl KvHandle {
    /// Sets the TTL of a key to `ttl`, counted from now. Returns `false` if the key has no value.
    ///
    /// A concurrent write of the key on another node wins over the renewal. Every call replicates the value
    /// again, so use [`get_and_renew`](KvHandle::get_and_renew) to renew a key each time it is read.
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::put`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`KvHandle::put`].
    pub fn touch(&self, key: &str, ttl: Duration) -> Writing<'_, bool> {
        self.write(Operation::Touch { key: key.to_owned(), ttl }, |had_value| had_value)
    }

    /// Returns the value of a key and its remaining TTL, which is `None` if the key never expires.
    ///
    /// Unlike [`get`](KvHandle::get), this does not return a key in the short time between its deadline and
    /// its removal.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// if let Some((_, Some(remaining))) = kv.get_with_ttl("token/7").await? {
    ///     println!("the token expires in {remaining:?}");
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
    /// This method is cancel safe. It has no side effects.
    pub async fn get_with_ttl(&self, key: &str) -> Result<Option<(Bytes, Option<Duration>)>, KvError> {
        let lookup: fn(&KvMap, &str, &Cluster) -> _ = match self.has_reserved_keys {
            true => value_with_ttl,
            false => |map, key, node| value_with_ttl(map, key, node).filter(|_| !map.is_reserved(key)),
        };
        self.read(key, lookup).await
    }

    /// Returns the value of a key, and keeps the key from expiring for about `ttl` (*sliding expiry*).
    ///
    /// The renewal is replicated only once a minute has passed since the last one, or a tenth of `ttl` if
    /// that is shorter. All other calls are as fast as [`get`](KvHandle::get). In exchange, an unused key can
    /// expire early by up to that interval. Like [`touch`](KvHandle::touch), a renewal also shortens a longer
    /// TTL, gives a TTL to a key without one, and never overwrites a concurrent write.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// use std::time::Duration;
    ///
    /// // The token expires after half an hour without a request.
    /// let user = kv.get_and_renew("token/7", Duration::from_mins(30)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::get`], and the same as [`KvHandle::put`] if a renewal is due. A full
    /// disk is not an error if the renewal would extend the TTL: it is left to a later call.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If the future is dropped, the key may or may not have been renewed.
    pub async fn get_and_renew(&self, key: &str, ttl: Duration) -> Result<Option<Bytes>, KvError> {
        let Some((value, remaining)) = self.get_with_ttl(key).await? else { return Ok(None) };
        match Renewal::choose(remaining.unwrap_or(Duration::MAX), ttl) {
            Renewal::Skip => {}
            Renewal::Extend => self.extend_ttl(key, ttl).await?,
            Renewal::Shorten => _ = self.renew_if_due(key, ttl).await?,
        }
        Ok(Some(value))
    }

    /// Keeps a key from expiring for about `ttl`, like [`get_and_renew`](KvHandle::get_and_renew). Returns
    /// `false` if the key has no value or has expired.
    ///
    /// A call that shortens the TTL waits for its fsync and for [all replicas](Writing::everywhere), so that
    /// none of them keeps a credential for longer than requested. A call that extends it never waits for
    /// another node.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(kv: devts_nodes::KvHandle) -> devts::Result {
    /// let is_alive = kv.renew("token/7", std::time::Duration::from_mins(30)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`KvHandle::get_and_renew`], and [`KvError::Unconfirmed`] if a shorter TTL is not
    /// confirmed in time.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If the future is dropped, the key may or may not have been renewed.
    pub async fn renew(&self, key: &str, ttl: Duration) -> Result<bool, KvError> {
        let Some((_, remaining)) = self.get_with_ttl(key).await? else { return Ok(false) };
        match Renewal::choose(remaining.unwrap_or(Duration::MAX), ttl) {
            Renewal::Skip => Ok(true),
            Renewal::Extend => self.extend_ttl(key, ttl).await.map(|()| true),
            Renewal::Shorten => self.touch(key, ttl).with_fsync().everywhere().await,
        }
    }

    /// Extends the TTL of a key that was just read.
    ///
    /// On a full disk the renewal is left to a later read, here or on another node, so that reads keep
    /// working. The node has already logged that the disk is full.
    async fn extend_ttl(&self, key: &str, ttl: Duration) -> Result<(), KvError> {
        // Even a turn that emits nothing waits for earlier events, which a full disk may not have taken yet.
        if self.node.is_disk_full() {
            return Ok(());
        }
        match self.renew_if_due(key, ttl).await {
            Ok(_) | Err(KvError::Emit(EmitError::StorageFull(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Touches a key, unless it has expired or was renewed recently. Returns whether it did.
    fn renew_if_due(&self, key: &str, ttl: Duration) -> Writing<'_, bool> {
        self.write(Operation::RenewIfDue { key: key.to_owned(), ttl }, |is_renewed| is_renewed)
    }
}

fn value_with_ttl(map: &KvMap, key: &str, node: &Cluster) -> Option<(Bytes, Option<Duration>)> {
    let (entry, remaining) = map.entry_with_ttl(key, node)?;
    // An entry outlives its deadline until a node emits the tombstone.
    (remaining != Some(Duration::ZERO)).then_some((entry.value.clone()?, remaining))
}
