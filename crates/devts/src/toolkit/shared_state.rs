//! State that other tasks can read without waiting for a turn of the node.
//!
//! The node owns the value through an `Arc`. Between turns it *publishes* a second `Arc` in a slot, which
//! readers borrow under a read lock and never clone. To change the value, the node empties the slot. Its own
//! `Arc` is then unique, so nothing is copied, and the write lock is held only for that exchange.

use crate::api::context::Context;
use crate::node_core::Core;
use crate::node_core::turn::yield_now;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};

/// One in this many reads yields to the runtime. A task that reads in a loop would otherwise starve the node
/// whose change it is waiting for.
const YIELD_EVERY: usize = 128;

/// The place where a node publishes one of its values.
pub(super) struct Slot<T> {
    value: RwLock<Option<Arc<T>>>,
    /// The address of the published value, or 0. After each turn, the node checks it without taking the lock.
    address: AtomicUsize,
    reads: AtomicUsize,
    is_claimed: AtomicBool,
}

impl<T> Default for Slot<T> {
    fn default() -> Slot<T> {
        Slot {
            value: RwLock::new(None),
            address: AtomicUsize::new(0),
            reads: AtomicUsize::new(0),
            is_claimed: AtomicBool::new(false),
        }
    }
}

impl<T> Slot<T> {
    fn set(&self, value: Option<Arc<T>>) {
        let mut published = self.value.write().unwrap_or_else(PoisonError::into_inner);
        self.address.store(value.as_ref().map_or(0, |value| Arc::as_ptr(value).addr()), Relaxed);
        *published = value;
    }

    /// Returns `true` for the first caller, which must call [`Slot::publish_between_turns`].
    pub(super) fn claim(&self) -> bool {
        !self.is_claimed.swap(true, Relaxed)
    }

    /// Publishes a field of the node in this slot, from the end of the current turn.
    pub(super) fn publish_between_turns<N: 'static>(
        self: Arc<Self>,
        cx: &mut Context<N>,
        field: impl Fn(&mut N) -> &mut SharedState<T> + Send + Sync + 'static,
    ) where
        T: Send + Sync + 'static,
    {
        cx.publishers.push(Box::new(move |node, is_readable| match is_readable {
            true => field(node).publish(&self),
            false => field(node).withdraw(),
        }));
    }

    /// Counts a read, and yields to the runtime once in [`YIELD_EVERY`] reads.
    pub(super) async fn yield_sometimes(&self, core: &Arc<Core>) {
        if self.reads.fetch_add(1, Relaxed) % YIELD_EVERY == YIELD_EVERY - 1 && !core.in_turn() {
            yield_now(core, true).await;
        }
    }

    /// Calls `read` with the published value and `argument`. If there is none, hands `argument` back.
    pub(super) fn read<A, R>(&self, core: &Core, argument: A, read: impl FnOnce(&T, A) -> R) -> Result<R, A> {
        // A turn could read until it has changed the value. Refusing consistently exposes the mistake early.
        // `everywhere` does not wait for a stopping node, so its value may lack confirmed events. The read
        // then becomes a turn, which such a node refuses.
        if core.in_turn() || core.is_stopping() {
            return Err(argument);
        }
        match self.value.read().unwrap_or_else(PoisonError::into_inner).as_deref() {
            Some(value) => Ok(read(value, argument)),
            None => Err(argument),
        }
    }
}

/// A part of a node's state that other tasks can read in parallel, without waiting for a turn.
///
/// The node uses it like a `T`, and tasks read it through [`NodeHandle::reader`](crate::NodeHandle::reader).
/// Readers see the value only between turns, so they never observe half of a turn's changes.
///
/// # Examples
///
/// ```
/// use devts::toolkit::SharedState;
///
/// #[derive(Default)]
/// struct Shop { prices: SharedState<Vec<u32>> }
/// # #[devts::node("shop")] impl devts::Node for Shop {}
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Shop::default()).await?;
/// let prices = node.reader(|shop| &mut shop.prices);
/// node.with(|shop, _| shop.prices.push(7)).await?;
/// assert_eq!(prices.read(|prices| prices[0]).await?, 7);
/// # Ok(node.stop().await?) }) }
/// ```
pub struct SharedState<T> {
    value: Arc<T>,
    /// Includes every slot that holds another `Arc` of the value.
    published_in: Vec<Arc<Slot<T>>>,
}

impl<T> SharedState<T> {
    /// Wraps a value.
    pub fn new(value: T) -> SharedState<T> {
        SharedState { value: Arc::new(value), published_in: Vec::new() }
    }

    /// The slot can hold another value, if the node has replaced or swapped the whole field.
    fn publish(&mut self, slot: &Arc<Slot<T>>) {
        if slot.address.load(Relaxed) != Arc::as_ptr(&self.value).addr() {
            slot.set(Some(self.value.clone()));
            if !self.published_in.iter().any(|known| Arc::ptr_eq(known, slot)) {
                self.published_in.push(slot.clone());
            }
        }
    }

    fn withdraw(&mut self) {
        while let Some(slot) = self.published_in.pop() {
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
        Arc::get_mut(&mut self.value).expect("only the slots had other references")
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
