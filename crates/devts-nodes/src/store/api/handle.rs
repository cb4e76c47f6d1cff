//! `StoreHandle`: reads, writes and commands from any task.

use super::lease_builder::LeaseBuilder;
use super::node::Store;
use crate::store::client::Client;
use crate::store::error::StoreError;
use crate::store::lease::LeaseClient;
use crate::store::machine::Machine;
use crate::store::machine::erased::downcast_state;
use crate::store::machine::format::encode_checked;
use crate::store::server::context::Handle;
use crate::store::storage::map::{Only, Versioned, Write};
use crate::store::waiters::watchers::Change;
use bytes::Bytes;
use devts::{Feed, NodeHandle};
use std::any::Any;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::Pin;

/// A handle to a [`Store`] node, for use from any task. Cheap to clone. See the [module](crate::store).
#[derive(Debug)]
pub struct StoreHandle<M: Machine = ()> {
    node: NodeHandle<Store<M>>,
    client: Client,
}

impl<M: Machine> Clone for StoreHandle<M> {
    fn clone(&self) -> StoreHandle<M> {
        StoreHandle { node: self.node.clone(), client: self.client.clone() }
    }
}

impl<M: Machine> From<NodeHandle<Store<M>>> for StoreHandle<M> {
    fn from(node: NodeHandle<Store<M>>) -> StoreHandle<M> {
        let client = Client::new(Handle::new(node.clone()));
        StoreHandle { node, client }
    }
}

impl<M: Machine> StoreHandle<M> {
    /// The handle of the node itself: to see the members, and to stop it.
    pub fn node(&self) -> &NodeHandle<Store<M>> {
        &self.node
    }

    /// Sets a key. Await it. Once it returns the new version, a majority of the disks has the value.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn put(&self, key: impl Into<String>, value: impl AsRef<[u8]>) -> Put<M> {
        self.write(key.into(), Some(Bytes::copy_from_slice(value.as_ref())))
    }

    /// Deletes a key. Await it.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn delete(&self, key: impl Into<String>) -> Put<M> {
        self.write(key.into(), None)
    }

    fn write(&self, key: String, value: Option<Bytes>) -> Put<M> {
        Put {
            client: self.client.clone(),
            write: Write { key, value, only: Only::Always },
            machine: PhantomData,
        }
    }

    /// The newest value of a key.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn get(&self, key: &str) -> Result<Option<Versioned>, StoreError> {
        self.client.get(key).await
    }

    /// All keys that begin with `prefix` with their newest values, sorted by key.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn scan(&self, prefix: &str) -> Result<Vec<(String, Versioned)>, StoreError> {
        self.client.scan(prefix).await
    }

    /// The same as [`StoreHandle::scan`], and a stream of the later changes.
    ///
    /// A node that was away for long gets the map instead of each change. Then the stream has [`Fed::Lagged`](crate::Fed::Lagged), with 1 because
    /// nobody knows the number, and the newest value of each key that has changed.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn watch(&self, prefix: &str) -> Result<(Vec<(String, Versioned)>, Feed<Change>), StoreError> {
        self.client.watch(prefix).await
    }

    /// A lease: at most one node of the cluster has it.
    pub fn lease(&self, name: &str) -> LeaseBuilder<M> {
        LeaseBuilder::new(LeaseClient::new(self.client.clone(), name))
    }

    /// Applies a command, once. When it returns the reply, a majority of the disks has the command.
    ///
    /// # Errors
    /// See [`StoreError`]. Only after `Unknown` and `Stopped` the command may have happened, or may still happen.
    pub async fn apply(&self, command: M::Command) -> Result<M::Reply, StoreError> {
        let makes_room = M::makes_room(&command);
        let encoded = encode_checked(&command);
        drop(command);
        let reply: Box<dyn Any> = self.client.apply(M::NAME, encoded, makes_room).await?;
        Ok(*reply.downcast().expect("the node runs a machine of this type"))
    }

    /// Reads the state, with all commands that had ended before. The closure holds up the node, so keep it short.
    ///
    /// # Errors
    /// See [`StoreError`]. If the closure panics, this call returns [`StoreError::Panicked`] and the node keeps running.
    pub async fn read<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&M) -> T + Send + 'static,
    {
        self.client.read(move |state| read(downcast_state(state))).await
    }

    /// Reads the state as this node has it, without a message. It has each command of this node that has returned a reply, and may lack the last ones of
    /// others.
    ///
    /// # Errors
    /// `NoMajority` if this node has no state in time, as before the first start of the store. `Stopped` if it has stopped.
    /// `Panicked` if the closure panics.
    pub async fn read_local<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&M) -> T + Send + 'static,
    {
        self.client.read_local(move |state| read(downcast_state(state))).await
    }

    /// Follows a part of the state, as this node has it: its value now, and each later one that differs. If commands come fast, it skips some
    /// values, but not the last. `see` runs after each write, so keep it short.
    ///
    /// # Errors
    /// As [`StoreHandle::read_local`].
    pub async fn observe<T, F>(&self, see: F) -> Result<Feed<T>, StoreError>
    where
        T: Clone + PartialEq + Send + 'static,
        F: Fn(&M) -> T + Send + 'static,
    {
        self.client.observe(move |state| see(downcast_state(state))).await
    }
}

/// A write that happens once it is awaited.
#[must_use = "a write does nothing until it is awaited"]
#[derive(Clone, Debug)]
pub struct Put<M: Machine = ()> {
    client: Client,
    write: Write,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Put<M> {
    /// Writes only if the key has this [version](Versioned::version). 0: only if it has no value.
    pub fn if_version(mut self, version: u64) -> Put<M> {
        self.write.only = Only::Version(version);
        self
    }
}

impl<M: Machine> IntoFuture for Put<M> {
    type Output = Result<u64, StoreError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        self.client.put(self.write)
    }
}
