//! `revoke` and `rename`, which remove a key that is a credential, and the restore, which must not undo that.

use super::entry::{Entry, UNTIL_RECEIVED, UNVERIFIED};
use super::error::KvError;
use super::map::tombstones::{is_revocation, needed_retention};
use super::map::{KvMap, Write};
use super::node::Kv;
use crate::limits::WriteError;
use bytes::Bytes;
use devts::Context;
use std::time::Duration;

impl KvMap {
    /// Returns whether a restore may write a key. It never undoes a revocation, and never changes a reserved
    /// key, such as a session in a backup of 0.1.6.
    pub(super) fn accepts_restore(&self, key: &str, overwrites: bool) -> bool {
        self.entry(key).is_none_or(|entry| overwrites && !is_revocation(key, entry) && !self.is_reserved(key))
    }
}

impl Kv {
    /// Returns `None` unless the map [accepts](KvMap::accepts_restore) the key.
    pub(super) fn prepare_restore(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
        overwrites: bool,
        cx: &Context<Self>,
    ) -> Result<Option<Vec<Write>>, WriteError> {
        if !self.map.accepts_restore(key, overwrites) {
            return Ok(None);
        }
        // A put would win over a revocation that has not arrived yet. It is needed only to replace another
        // put, which is no credential, and may have rivals on other replicas.
        match self.map.entry(key).filter(|entry| entry.value.is_some()) {
            None => self.prepare_create(key, value, ttl, cx),
            Some(entry) if entry.version.is_derived() => self.prepare_update(key, value, ttl, cx),
            Some(_) => self.prepare_batch(ttl, vec![(key.to_owned(), Some(value))], cx).map(Some),
        }
    }

    /// See [`KvHandle::revoke`](crate::KvHandle::revoke).
    pub(super) fn prepare_revoke(
        &self,
        keys: &[String],
        cx: &Context<Self>,
    ) -> Result<Vec<Write>, WriteError> {
        let needed = keys.iter().filter_map(|key| needed_retention(self.map.entry(key)?));
        let retention = needed.max().unwrap_or(UNVERIFIED);
        let mut writes = self.prepare(None, keys.iter().map(|key| (key.clone(), None)).collect(), cx)?;
        writes.iter_mut().for_each(|write| write.entry.set_retention(retention));
        Ok(writes)
    }

    /// Moves a value and its remaining TTL to another key, from within a turn. Returns whether it has moved.
    ///
    /// The result is `false`, and nothing is written, if `from` has no value or no TTL, or if `to` has a
    /// value or a delete that comes later in the order of writes. To replace those, use [`Kv::put_with_ttl`].
    ///
    /// The value keeps its place in the [order](Entry::order) of writes. Several nodes can therefore rename a
    /// key concurrently, and a later write or a delete of `to` wins, whichever node made it. A concurrent
    /// write of `from` is not moved: it stays under that key. The tombstone of `from` is discarded a few
    /// minutes after every replica has received it, so that the old name disappears from the map.
    ///
    /// Replicas discard a tombstone at different times. If only this node has discarded a later tombstone of
    /// `to`, the other replicas drop the value, so do not rename to a key that was recently vacated.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(node: devts::NodeHandle<devts_nodes::Kv>) -> devts::Result {
    /// node.with(|kv, cx| kv.rename("token/7", "tokens/v2/7", cx)).await??;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`Kv::put`].
    pub fn rename(&mut self, from: &str, to: &str, cx: &mut Context<Self>) -> Result<bool, KvError> {
        if self.map.is_reserved(from) != self.map.is_reserved(to) {
            return Err(WriteError::Reserved.into());
        }
        let Some((entry, Some(remaining))) = self.map.entry_with_ttl(from, cx) else {
            return Ok(false);
        };
        if remaining.is_zero() {
            return Ok(false);
        }
        if from == to {
            return Ok(true);
        }
        let Some(moved) = moved_entry(entry, self.map.entry(to), remaining, cx.wall()) else {
            return Ok(false);
        };
        self.map.check_limits([(from, None), (to, entry.value.as_ref())])?;
        let mut tombstone = entry.expiry_tombstone();
        tombstone.set_retention(UNTIL_RECEIVED);
        let moved = Write { key: to.to_owned(), entry: moved };
        self.commit(vec![Write { key: from.to_owned(), entry: tombstone }, moved], cx)?;
        Ok(true)
    }
}

/// Returns the write that puts the value of `source` in the place of `target`, or `None` if `target` wins.
fn moved_entry(source: &Entry, target: Option<&Entry>, ttl: Duration, wall: Duration) -> Option<Entry> {
    let moved = source.renewed(ttl, wall);
    match target.filter(|target| target.compare(&moved).is_gt()) {
        None => Some(moved),
        Some(target) if target.value.is_some() || target.is_delete() => None,
        // An expiry or a rename has vacated the key. A renewal outranks that tombstone, but no update.
        Some(vacated) => Some(Entry { value: moved.value, ..vacated.renewed(ttl, wall) }),
    }
}
