//! State that other tasks can read without waiting for a turn of the node.
//!
//! The node owns the value through an `Arc`. Between turns it *publishes* a second `Arc` in a slot, which
//! readers borrow under a read lock and never clone. To change the value, the node empties the slot. Its own
//! `Arc` is then unique, so nothing is copied, and the write lock is held only for that exchange.

use super::extension::extension;
use crate::api::cluster::Cluster;
use crate::api::context::Context;
use crate::node_core::turn::yield_now;
use std::any::type_name;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};

/// One in this many reads yields to the runtime. A task that reads in a loop would otherwise starve the node
/// whose change it is waiting for.
const YIELD_EVERY: usize = 128;

/// The place where a node publishes its value of type `T`.
struct Slot<T> {
    value: RwLock<Option<Arc<T>>>,
    reads: AtomicUsize,
    /// Whether [`share_state`] has been called for this type.
    is_claimed: AtomicBool,
}

impl<T> Default for Slot<T> {
    fn default() -> Slot<T> {
        Slot { value: RwLock::new(None), reads: AtomicUsize::new(0), is_claimed: AtomicBool::new(false) }
    }
}

impl<T> Slot<T> {
    fn set(&self, value: Option<Arc<T>>) {
        *self.value.write().unwrap_or_else(PoisonError::into_inner) = value;
    }
}

/// A part of a node's state that other tasks can read through a [`StateReader`], in parallel and without
/// waiting for a turn.
///
/// The node uses it like a `T`, and calls [`share_state`] once. Readers see the value only between turns, so
/// they never observe half of a turn's changes. A node can share one value of each type.
///
/// # Examples
///
/// ```
/// use devts::toolkit::{SharedState, StateReader, share_state};
/// use devts::{Context, Node, Result};
///
/// #[derive(Default)]
/// struct Prices(Vec<u32>);
///
/// #[derive(Default)]
/// struct Shop { prices: SharedState<Prices> }
///
/// #[devts::node("shop")]
/// impl Node for Shop {
///     async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
///         share_state(cx, |shop| &mut shop.prices);
///         Ok(())
///     }
/// }
///
/// # fn main() -> Result { devts::block_on(async {
/// let node = devts::join((), Shop::default()).await?;
/// let reader = StateReader::<Prices>::new(&node);
/// node.with(|shop, _| shop.prices.0.push(7)).await?;
///
/// let first = match reader.try_read(|prices| prices.0[0]).await {
///     Some(first) => first,
///     None => node.with(|shop, _| shop.prices.0[0]).await?,
/// };
/// assert_eq!(first, 7);
/// # Ok(node.stop().await?) }) }
/// ```
pub struct SharedState<T> {
    value: Arc<T>,
    /// The slot, while it holds the second `Arc` of the value.
    published_in: Option<Arc<Slot<T>>>,
}

impl<T> SharedState<T> {
    /// Wraps a value. Readers do not see it until the node calls [`share_state`].
    pub fn new(value: T) -> SharedState<T> {
        SharedState { value: Arc::new(value), published_in: None }
    }

    fn publish(&mut self, slot: &Arc<Slot<T>>) {
        if self.published_in.is_none() {
            slot.set(Some(self.value.clone()));
            self.published_in = Some(slot.clone());
        }
    }

    fn withdraw(&mut self) {
        if let Some(slot) = self.published_in.take() {
            slot.set(None);
        }
    }
}

impl<T: Default> Default for SharedState<T> {
    fn default() -> SharedState<T> {
        SharedState::new(T::default())
    }
}

impl<T> Deref for SharedState<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// Waits for running reads to finish, and hides the value from readers for the rest of the turn.
impl<T> DerefMut for SharedState<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.withdraw();
        Arc::get_mut(&mut self.value).expect("only the slot had another reference")
    }
}

/// Handles can outlive their node. They must not keep its state in memory, or keep reading it.
impl<T> Drop for SharedState<T> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl<T: fmt::Debug> fmt::Debug for SharedState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// Makes a field of the node readable through a [`StateReader`], from the end of the current turn. Call this
/// in the `joined` hook. See [`SharedState`] for an example.
///
/// # Panics
///
/// Panics if the node already shares a value of type `T`. Readers find the value by its type, so wrap one of
/// the two in a type of its own.
pub fn share_state<N: 'static, T: Send + Sync + 'static>(
    cx: &mut Context<N>,
    field: fn(&mut N) -> &mut SharedState<T>,
) {
    let slot = extension::<Slot<T>>(cx);
    let was_claimed = slot.is_claimed.swap(true, Relaxed);
    assert!(
        !was_claimed,
        "the node already shares a `{}`: wrap the second one in a new type",
        type_name::<T>()
    );
    cx.publishers.push(Box::new(move |node, is_readable| match is_readable {
        true => field(node).publish(&slot),
        false => field(node).withdraw(),
    }));
}

/// Reads a node's [`SharedState`] from any task. Cheap to clone.
pub struct StateReader<T> {
    cluster: Cluster,
    slot: Arc<Slot<T>>,
}

impl<T: Send + Sync + 'static> StateReader<T> {
    /// Creates a reader for the node's shared value of type `T`.
    pub fn new(cluster: &Cluster) -> StateReader<T> {
        StateReader { cluster: cluster.clone(), slot: extension(cluster) }
    }

    /// Calls `read` with the value, and returns its result.
    ///
    /// Returns `None` if the value cannot be read right now: a turn is changing it or has only just finished,
    /// the node is waiting for a snapshot or has stopped, or the caller is one of the node's own turns. This
    /// is common right after a change, so always fall back to [`NodeHandle::with`](crate::NodeHandle::with),
    /// which waits or reports the error.
    ///
    /// Like `with`, this returns only once the events that the node has emitted are
    /// [persisted](crate::Builder::data), so the result never reflects a change that a power loss could undo.
    ///
    /// Keep `read` short. The node's next change blocks its thread until `read` has returned.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn try_read<R>(&self, read: impl FnOnce(&T) -> R) -> Option<R> {
        let core = &self.cluster.core;
        // A turn could read until it has changed the value. Refusing consistently exposes the mistake early.
        if core.in_turn() {
            return None;
        }
        if self.slot.reads.fetch_add(1, Relaxed) % YIELD_EVERY == YIELD_EVERY - 1 {
            yield_now(core, true).await;
        }
        let result = self.slot.value.read().unwrap_or_else(PoisonError::into_inner).as_deref().map(read)?;
        core.synced().await.then_some(result)
    }
}

impl<T> Clone for StateReader<T> {
    fn clone(&self) -> StateReader<T> {
        StateReader { cluster: self.cluster.clone(), slot: self.slot.clone() }
    }
}

impl<T> fmt::Debug for StateReader<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StateReader").field(&self.cluster).finish()
    }
}
