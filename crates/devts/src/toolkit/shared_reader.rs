//! [`SharedReader`], which reads a node's [`SharedState`] in the caller's task if it can, and otherwise in a
//! turn.

use super::extension::extension;
use super::shared_state::{SharedState, Slot};
use crate::api::cluster::Cluster;
use crate::api::handle::{NodeHandle, TurnError};
use crate::sync::oneshot::oneshot;
use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;

type Read<T> = Box<dyn FnOnce(&T, &Cluster) + Send>;
type Turn = Pin<Box<dyn Future<Output = Result<(), TurnError>> + Send + Sync>>;

/// The slot of the field that the closure of type `F` selects. Each closure has a type of its own, so two
/// fields of the same type never share a slot.
struct SlotOf<F, T>(Arc<Slot<T>>, PhantomData<fn(F)>);

impl<F, T> Default for SlotOf<F, T> {
    fn default() -> SlotOf<F, T> {
        SlotOf(Arc::default(), PhantomData)
    }
}

impl<N: Send + 'static> NodeHandle<N> {
    /// Returns a reader for a [`SharedState`] in the node. See there for an example.
    ///
    /// `field` selects the value. It must be a closure that captures nothing, or else the call does not
    /// compile.
    pub fn reader<T, F>(&self, field: F) -> SharedReader<T>
    where
        T: Send + Sync + 'static,
        F: Fn(&mut N) -> &mut SharedState<T> + Copy + Send + Sync + 'static,
    {
        const { assert!(size_of::<F>() == 0, "`reader` needs a closure that captures nothing") };
        let slot = extension::<SlotOf<F, T>>(self).0.clone();
        if slot.claim() {
            let slot = slot.clone();
            self.push(Box::new(move |_, cx| Box::pin(async move { slot.publish_between_turns(cx, field) })));
        }
        let node = self.clone();
        let in_turn =
            move |read: Read<T>| -> Turn { Box::pin(node.with(move |node, cx| read(field(node), cx))) };
        SharedReader { cluster: Cluster::clone(self), slot, in_turn: Arc::new(in_turn) }
    }
}

/// Reads a node's [`SharedState`] from any task. Created by [`NodeHandle::reader`], and cheap to clone.
pub struct SharedReader<T> {
    cluster: Cluster,
    slot: Arc<Slot<T>>,
    in_turn: Arc<dyn Fn(Read<T>) -> Turn + Send + Sync>,
}

impl<T: Send + Sync + 'static> SharedReader<T> {
    /// Calls `read` with the value, and returns its result.
    ///
    /// This normally runs in the caller's task. While a turn is changing the value, or the node is waiting
    /// for a snapshot, the read waits and runs as a turn. Either way it sees the changes of all turns that
    /// have completed, and returns only once the node's events are [persisted](crate::Builder::data). It does
    /// not wait for events that were emitted [without an fsync](crate::Context::without_fsync).
    ///
    /// A node that [restores in steps](crate::handlers::Events::restore_in_steps) stays readable while it
    /// waits for a snapshot.
    ///
    /// Keep `read` short. The node's next change blocks its thread until `read` has returned.
    ///
    /// # Errors
    ///
    /// * [`TurnError::Stopped`] or [`TurnError::Unacknowledged`] if the node is stopping or has stopped.
    /// * [`TurnError::Deadlock`] in one of the node's own turns, which can use the field directly.
    ///
    /// # Panics
    ///
    /// If `read` panics, the caller panics. The node is not affected.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn read<R, F>(&self, read: F) -> Result<R, TurnError>
    where
        R: Send + 'static,
        F: FnOnce(&T) -> R + Send + 'static,
    {
        self.lookup(&(), |value, (), _| read(value)).await
    }

    /// Like [`read`](SharedReader::read), and also passes a borrowed key and the node's [`Cluster`] to the
    /// closure. The key is copied only if the read has to run as a turn.
    ///
    /// # Errors
    ///
    /// See [`read`](SharedReader::read).
    ///
    /// # Examples
    ///
    /// ```
    /// use devts::toolkit::SharedReader;
    /// use std::collections::BTreeMap;
    ///
    /// async fn get(prices: &SharedReader<BTreeMap<String, u32>>, item: &str) -> devts::Result<Option<u32>> {
    ///     Ok(prices.lookup(item, |prices, item, _| prices.get(item).copied()).await?)
    /// }
    /// ```
    pub async fn lookup<K, R, F>(&self, key: &K, read: F) -> Result<R, TurnError>
    where
        K: ToOwned<Owned: Send + 'static> + ?Sized,
        R: Send + 'static,
        F: FnOnce(&T, &K, &Cluster) -> R + Send + 'static,
    {
        let core = &self.cluster.core;
        self.slot.yield_sometimes(core).await;
        let read = match self.slot.read(core, read, |value, read| read(value, key, &self.cluster)) {
            Ok(result) => return core.undeferred_synced().await.then_some(result).ok_or(TurnError::Stopped),
            Err(read) => read,
        };
        let key = key.to_owned();
        let (sender, outcome) = oneshot();
        // The closure cannot change the value, so its panic is no reason to stop the node.
        let turn = self.read_later(Box::new(move |value, cluster| {
            let key = std::borrow::Borrow::borrow(&key);
            sender.send(catch_unwind(AssertUnwindSafe(|| read(value, key, cluster))));
        }));
        turn.await?;
        Ok(outcome.await.expect("the turn has completed").unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Runs a read as a turn, or after the current step if the node is restoring a snapshot in steps.
    fn read_later(&self, read: Read<T>) -> Turn {
        let core = &self.cluster.core;
        if core.in_turn() || !core.between_steps.is_open() {
            return (self.in_turn)(read);
        }
        let (sender, fallback) = oneshot();
        let SharedReader { cluster, slot, in_turn } = self.clone();
        core.between_steps.push(Box::new(move || {
            let result = slot.read(&cluster.core, read, |value, read| read(value, &cluster));
            sender.send(result.err().map(|read| in_turn(read)));
        }));
        let core = core.clone();
        Box::pin(async move {
            match fallback.await.ok_or(TurnError::Stopped)? {
                Some(turn) => turn.await,
                None => core.undeferred_synced().await.then_some(()).ok_or(TurnError::Stopped),
            }
        })
    }
}

impl<T> Clone for SharedReader<T> {
    fn clone(&self) -> SharedReader<T> {
        SharedReader { cluster: self.cluster.clone(), slot: self.slot.clone(), in_turn: self.in_turn.clone() }
    }
}

impl<T> fmt::Debug for SharedReader<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedReader").field(&self.cluster).finish()
    }
}
