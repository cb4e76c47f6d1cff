//! `StoreHandle`, and its commands and reads. The neighbouring modules add its other methods.

use super::node::Store;
use crate::client::Client;
use crate::error::StoreError;
use crate::machine::Machine;
use crate::machine::erased::downcast_state;
use crate::machine::format::encode_checked;
use crate::server::context::Handle;
use crate::support::hash::hash_bytes;
use devts::{Feed, NodeHandle};
use std::any::Any;
use std::time::Duration;

/// A handle to a [`Store`] node, for use from any task. Cheap to clone.
///
/// Calls work on any node of the store. They are forwarded to the leader, retried while that is safe, and
/// time out after 10 s [by default](StoreHandle::within). See the [crate documentation](crate) for an
/// overview.
///
/// | To | Start with |
/// |---|---|
/// | [use a state machine](#commands-and-reads) | [`apply`](StoreHandle::apply), [`read`](StoreHandle::read) |
/// | [read a storage engine](#reading-a-storage-engine) | [`barrier`](StoreHandle::barrier) |
/// | [react to every command](#events) | [`subscribe`](StoreHandle::subscribe) |
/// | [read and write keys](#the-map) | [`get`](StoreHandle::get), [`put`](StoreHandle::put) |
/// | [run work on one node](#leases-and-schedules) | [`lease`](StoreHandle::lease) |
/// | [find the leader](#leadership), or [check the store](#status) | [`leader`](StoreHandle::leader), [`local_status`](StoreHandle::local_status) |
#[derive(Debug)]
pub struct StoreHandle<M: Machine = ()> {
    pub(super) node: NodeHandle<Store<M>>,
    pub(super) client: Client,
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

/// # Commands and reads
impl<M: Machine> StoreHandle<M> {
    /// Applies a command to the state machine, and returns its reply.
    ///
    /// When this returns `Ok`, the command is committed, durable on a quorum, and has been applied exactly
    /// once. It is resent after a leader change only if it is certain not to have been applied.
    ///
    /// # Order
    ///
    /// The commands of all handles of one node are applied in the order in which their futures were first
    /// polled, across changes of leader but not across a restart. A command whose call fails, even with
    /// [`StoreError::Unknown`], is applied in its place or never. Only a command that waits for an upgrade or
    /// for space can be overtaken.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use devts_store::{At, Machine, StoreHandle};
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Counter(u64);
    ///
    /// impl Machine for Counter {
    ///     const NAME: &'static str = "counter";
    ///     type Command = u64;
    ///     type Reply = u64;
    ///
    ///     fn apply(&mut self, amount: u64, _at: &mut At) -> u64 {
    ///         self.0 += amount;
    ///         self.0
    ///     }
    /// }
    ///
    /// # async fn example(counter: StoreHandle<Counter>) -> devts::Result {
    /// let visits = counter.apply(1).await?;
    /// assert!(counter.read(|counter| counter.0).await? >= visits);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// After [`StoreError::Unknown`] or [`StoreError::Stopped`], the command may have been applied, or may
    /// still be applied later. After any other error it was not applied:
    ///
    /// - [`StoreError::NoMajority`] or [`StoreError::Busy`] if there was no quorum, or no capacity, for three
    ///   quarters of the timeout. A command that was sent any later would probably end in `Unknown`.
    /// - [`StoreError::NotYet`] or [`StoreError::Unresponsive`] if another node cannot decode the command, or
    ///   did not confirm that it can.
    /// - [`StoreError::Full`] if the state exceeds [`Machine::MAX_BYTES`].
    /// - [`StoreError::StorageFull`] if the disk of this node or of the leader is full.
    /// - [`StoreError::Invalid`] if the command exceeds [`Machine::MAX_COMMAND_BYTES`] or cannot be encoded,
    ///   or the state cannot be stored.
    /// - [`StoreError::InTurn`] if this is awaited in one of the node's own turns.
    ///
    /// # Cancel safety
    ///
    /// Once the future has been polled, dropping it may or may not revoke the command. Treat a
    /// cancelled call like [`StoreError::Unknown`]: the command is applied at most once, possibly after the
    /// future was dropped, and its reply is lost. Calling `apply` again submits a second command, so retry
    /// only if the command is idempotent, for example because it carries a request id that the state machine
    /// remembers.
    pub async fn apply(&self, command: M::Command) -> Result<M::Reply, StoreError> {
        let makes_room = M::makes_room(&command);
        let encoded = encode_checked(&command);
        drop(command);
        let reply: Box<dyn Any> =
            self.client.submit(M::NAME, M::MAX_COMMAND_BYTES, encoded, makes_room)?.await?;
        Ok(*reply.downcast().expect("the node runs a machine of this type"))
    }

    /// Runs a closure on the state machine, and returns its result.
    ///
    /// The read is linearizable: the state includes every command that completed, on any node, before this
    /// call started. The closure blocks the node while it runs, so keep it short. See [`StoreHandle::apply`]
    /// for an example.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::get`]. If the closure panics, this returns [`StoreError::Panicked`] and the
    /// node keeps running.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If the future is dropped, the closure may or may not have run.
    pub async fn read<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&M) -> T + Send + 'static,
    {
        const { assert!(M::DISK_MACHINE_LOG_BYTES.is_none(), "to read a `DiskMachine`, use `barrier`") };
        self.client.read(move |state| read(downcast_state(state))).await
    }

    /// Runs a closure on this node's replica of the state machine, without contacting the leader.
    ///
    /// The state includes every command that has returned a reply on this node, and goes backwards only
    /// through a restore or a recovery. It may be missing recent commands from other nodes.
    ///
    /// After a restart, the call waits up to 5 s for a leader, but at most half of its timeout. Without one,
    /// the state can miss the last commands from before the restart.
    ///
    /// Frequent reads run in the caller's task, one at a time. The closure can still block the node, so keep
    /// it short.
    ///
    /// # Errors
    ///
    /// - [`StoreError::NoMajority`] if this node has no state before the timeout, such as before the store is
    ///   bootstrapped, or if another store has superseded this one.
    /// - [`StoreError::StorageFull`] if it has none because its disk is full.
    /// - [`StoreError::Busy`] if this node gets more reads than it can run.
    /// - [`StoreError::Panicked`] if the closure panics.
    /// - [`StoreError::Stopped`] and [`StoreError::InTurn`], as for [`StoreHandle::get`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`StoreHandle::read`].
    pub async fn read_local<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&M) -> T + Send + 'static,
    {
        const { assert!(M::DISK_MACHINE_LOG_BYTES.is_none(), "to read a `DiskMachine`, use your own connection") };
        self.client.read_local(move |state| read(downcast_state(state))).await
    }

    /// Streams a value derived from this node's replica of the state machine: the current value, and later
    /// ones as it changes.
    ///
    /// Intermediate values may be skipped when commands arrive quickly, but the latest value is always
    /// delivered. The closure runs after every batch of commands and blocks the node, so keep it short. If it
    /// panics later, the stream ends. For many observers, use [`StoreHandle::observe_key`].
    ///
    /// After a restore or a recovery, the stream yields [`Lagged`](devts::FeedItem::Lagged), and then the
    /// value of the restored state, even if that is unchanged.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read_local`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Dropping the future or the stream unsubscribes.
    ///
    /// # Seeing every change
    ///
    /// To see every change while this process runs, use [`StoreHandle::subscribe`]. If a consumer must not
    /// miss one across a crash either, let `apply` add the changes to an outbox in the state, and observe
    /// that. After `Lagged`, compare [`StoreHandle::id`] with the one that the consumer knows, and start over
    /// if a restore has changed it.
    pub async fn observe<T, F>(&self, project: F) -> Result<Feed<T>, StoreError>
    where
        T: Clone + PartialEq + Send + 'static,
        F: Fn(&M) -> T + Send + 'static,
    {
        const { assert!(M::DISK_MACHINE_LOG_BYTES.is_none(), "to follow a `DiskMachine`, use `subscribe`") };
        self.client.observe(None, move |state| project(downcast_state(state))).await
    }

    /// Like [`StoreHandle::observe`], for a value that depends only on the part of the state with this key.
    ///
    /// The closure does not run after commands that [mark](crate::At::mark_changed) only other keys as
    /// changed. The cost of a command is then independent of how many other keys are observed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use devts_store::{At, Machine, StoreHandle};
    /// # use std::collections::BTreeMap;
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Likes(BTreeMap<String, u64>);
    ///
    /// impl Machine for Likes {
    ///     const NAME: &'static str = "likes";
    ///     type Command = String;
    ///     type Reply = ();
    ///
    ///     fn apply(&mut self, post: String, at: &mut At) {
    ///         at.mark_changed(&post);
    ///         *self.0.entry(post).or_default() += 1;
    ///     }
    /// }
    ///
    /// # async fn example(likes: StoreHandle<Likes>) -> devts::Result {
    /// let mut counts = likes.observe_key("post/7", |likes| likes.0.get("post/7").copied()).await?;
    /// while let Some(count) = counts.next().await {
    ///     println!("{count:?}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read_local`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`StoreHandle::observe`].
    pub async fn observe_key<T, F>(&self, key: &str, project: F) -> Result<Feed<T>, StoreError>
    where
        T: Clone + PartialEq + Send + 'static,
        F: Fn(&M) -> T + Send + 'static,
    {
        const { assert!(M::DISK_MACHINE_LOG_BYTES.is_none(), "to follow a `DiskMachine`, use `subscribe`") };
        let scope = Some(hash_bytes(key.as_bytes()));
        self.client.observe(scope, move |state| project(downcast_state(state))).await
    }

    /// Returns a handle whose calls time out after `timeout` instead of 10 s. Leases are not affected.
    ///
    /// Use it for a command that is large or slow, which would otherwise end in [`StoreError::Unknown`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use devts_store::{Machine, StoreHandle};
    /// # use std::time::Duration;
    /// # async fn example<M: Machine>(store: StoreHandle<M>, migration: M::Command) -> devts::Result {
    /// store.within(Duration::from_secs(600)).apply(migration).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn within(&self, timeout: Duration) -> StoreHandle<M> {
        StoreHandle { node: self.node.clone(), client: self.client.clone().within(timeout) }
    }
}

/// Returns the index of the last entry that this node has applied, or 0 if it has no replica.
///
/// # Errors
///
/// Fails if the node has stopped.
pub async fn applied_index<M: Machine>(store: &StoreHandle<M>) -> Result<u64, StoreError> {
    Ok(store.client.node().with(|server, _| server.applied()).await?)
}

/// Returns a handle whose commands and reads no overload refuses. It must have only a few in progress.
pub fn urgent<M: Machine>(store: &StoreHandle<M>) -> StoreHandle<M> {
    StoreHandle { node: store.node.clone(), client: store.client.clone().urgent() }
}
