//! [`EntryGuard`], which keeps one entry of this member.

use super::index::EntryId;
use super::local::Released;
use super::{Entries, in_later_turn};
use crate::parts::error::PartError;
use crate::parts::handle::PartHandle;
use crate::parts::value::{Value, encode};
use crate::sync::lock;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// Keeps an entry until it is dropped. Created by [`Owned::insert`](super::Owned::insert).
///
/// Bind it to a name such as `_online`, or store it in the node. The pattern `let _ =` drops it immediately.
#[must_use = "the entry is removed when this guard is dropped"]
pub struct EntryGuard<T> {
    handle: PartHandle<Entries>,
    id: EntryId,
    released: Released,
    value: PhantomData<fn(T)>,
}

impl<T: Value> EntryGuard<T> {
    pub(super) fn new(handle: PartHandle<Entries>, id: EntryId, released: Released) -> EntryGuard<T> {
        EntryGuard { handle, id, released, value: PhantomData }
    }

    /// Returns the entry's id, with which a subscriber can recognize its own entry.
    pub fn id(&self) -> EntryId {
        self.id
    }

    /// Replaces the entry's value, from a task. An equal value is not reported as a change. A handler uses
    /// [`Owned::update`](super::Owned::update) instead.
    ///
    /// # Errors
    ///
    /// The same as [`Owned::insert`](super::Owned::insert), and [`PartError::Turn`] if the node is stopping.
    /// After an error, the entry keeps its previous value.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the entry has either its previous or the new value.
    pub async fn update(&self, value: &T) -> Result<(), PartError> {
        let id = self.id;
        let bytes = encode("value", value)?;
        self.handle.with(move |entries| entries.update(id, bytes)).await?
    }

    pub(super) fn is_of(&self, entries: &Entries) -> bool {
        Arc::ptr_eq(&self.released, &entries.local.released)
    }
}

impl<T> Drop for EntryGuard<T> {
    fn drop(&mut self) {
        let mut released = lock(&self.released);
        released.insert(self.id);
        let is_first = released.len() == 1;
        drop(released);
        // That turn continues until all released entries are removed, so only the first guard requests it.
        if is_first {
            in_later_turn(&self.handle, |entries| _ = entries.remove_released());
        }
    }
}

impl<T> fmt::Debug for EntryGuard<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntryGuard").field("id", &self.id).finish_non_exhaustive()
    }
}
