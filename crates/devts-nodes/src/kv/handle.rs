//! `KvHandle`: access to a `Kv` node from tasks, which wait when the node's outgoing buffer is full.

use super::job::Job;
use super::map::Change;
use super::node::{Kv, KvError, Written};
use super::notice::Notice;
use super::writing::Writing;
use bytes::Bytes;
use devts::{Feed, NodeHandle};
use std::time::Duration;

/// A handle to a [`Kv`] node, for use from any task. Cheap to clone.
///
/// ```
/// use devts_nodes::{Kv, KvHandle};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let node = devts::join((), Kv::default()).await?;
/// let kv = KvHandle::from(node.clone());
/// kv.put("drink", "tea").await?;
/// assert_eq!(kv.get("drink").await?.as_deref(), Some(&b"tea"[..]));
/// # Ok(node.stop().await?) }) }
/// ```
#[derive(Clone, Debug)]
pub struct KvHandle {
    node: NodeHandle<Kv>,
}

impl From<NodeHandle<Kv>> for KvHandle {
    fn from(node: NodeHandle<Kv>) -> KvHandle {
        KvHandle { node }
    }
}

impl KvHandle {
    /// The handle of the node itself: to run closures on it, see the members, and stop it.
    pub fn node(&self) -> &NodeHandle<Kv> {
        &self.node
    }

    /// Sets a key: on this node at once, on the others when the event arrives, a few milliseconds later. Add [`everywhere`](Writing::everywhere) to wait
    /// for them, and [`ttl`](Writing::ttl) for a value that ends.
    ///
    /// # Errors
    ///
    /// When the key or value is too long, the map or the disk is full, or the node is stopping. Nothing is changed then. After
    /// [`devts::TurnError::Unacknowledged`] the disk may have the write: then the map has it again once the node is started again.
    pub fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Writing<'_> {
        self.put_all([(key, value)])
    }

    /// Sets several keys with one event: all of them, or none.
    ///
    /// # Errors
    ///
    /// As [`KvHandle::put`], and when the writes together exceed the longest event.
    pub fn put_all<K, V>(&self, values: impl IntoIterator<Item = (K, V)>) -> Writing<'_>
    where
        K: Into<String>,
        V: Into<Bytes>,
    {
        let values = values.into_iter().map(|(key, value)| (key.into(), Some(value.into())));
        Writing::new(self, Job::Write(values.collect(), None), |_| ())
    }

    /// Gives a key this time from now on, and returns false if it has no value: see [`Kv::touch`].
    ///
    /// # Errors
    ///
    /// As [`KvHandle::put`].
    pub fn touch(&self, key: &str, ttl: Duration) -> Writing<'_, bool> {
        Writing::new(self, Job::Touch(key.to_owned(), ttl), |had| had)
    }

    /// Deletes a key, and returns whether it had a value.
    ///
    /// # Errors
    ///
    /// When the node is stopping.
    pub fn delete(&self, key: &str) -> Writing<'_, bool> {
        Writing::new(self, Job::Delete(key.to_owned()), |had| had)
    }

    /// The value of a key on this node. If the node keeps data, this waits until its earlier writes are on the disk.
    ///
    /// # Errors
    ///
    /// When the node is stopping.
    pub async fn get(&self, key: &str) -> Result<Option<Bytes>, KvError> {
        let key = key.to_owned();
        Ok(self.node.with(move |kv, _| kv.store().get(&key).cloned()).await?)
    }

    /// All keys that start with `prefix` and their values at one moment, sorted by key.
    ///
    /// # Errors
    ///
    /// When the node is stopping.
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Bytes)>, KvError> {
        let prefix = prefix.to_owned();
        Ok(self.node.with(move |kv, _| scan(kv, &prefix)).await?)
    }

    /// Returns the same as [`KvHandle::scan`], and a stream of all later changes.
    ///
    /// # Errors
    ///
    /// When the node is stopping.
    pub async fn watch(&self, prefix: &str) -> Result<(Vec<(String, Bytes)>, Feed<Change>), KvError> {
        let prefix = prefix.to_owned();
        Ok(self.node.with(move |kv, _| (scan(kv, &prefix), kv.watch(prefix))).await?)
    }

    /// Streams all later [notices](Notice) about lost and refused writes.
    ///
    /// # Errors
    ///
    /// When the node is stopping.
    pub async fn notices(&self) -> Result<Feed<Notice>, KvError> {
        Ok(self.node.with(|kv, _| kv.notices()).await?)
    }

    /// Waits for room in the outgoing buffer by emitting an empty event, since `emit` waits outside of handlers.
    pub(crate) async fn room(&self) -> Result<(), KvError> {
        Ok(self.node.emit(Written::default()).await?)
    }
}

fn scan(kv: &Kv, prefix: &str) -> Vec<(String, Bytes)> {
    kv.store().scan(prefix).map(|(key, value)| (key.to_owned(), value.clone())).collect()
}
