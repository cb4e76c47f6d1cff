//! A flag that is set once, and for which any number of tasks can wait.

use super::lock;
use super::oneshot::{Sender, oneshot};
use std::sync::{Arc, Mutex};

/// Holds the senders of the waiting futures, or `None` once it is set. Clones share the flag.
#[derive(Clone)]
pub(crate) struct Latch(Arc<Mutex<Option<Vec<Sender<()>>>>>);

impl Default for Latch {
    fn default() -> Latch {
        Latch(Arc::new(Mutex::new(Some(Vec::new()))))
    }
}

impl std::fmt::Debug for Latch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Latch").field(&self.is_set()).finish()
    }
}

impl Latch {
    /// Completes all futures of [`Latch::wait`]. Returns whether any were pending.
    pub(crate) fn set(&self) -> bool {
        let senders = lock(&self.0).take().unwrap_or_default();
        let is_awaited = senders.iter().any(|sender| !sender.is_closed());
        senders.into_iter().for_each(|sender| sender.send(()));
        is_awaited
    }

    pub(crate) fn is_set(&self) -> bool {
        lock(&self.0).is_none()
    }

    /// Returns a future that completes once the flag is set. It counts as pending from this call on.
    pub(crate) fn wait(&self) -> impl Future<Output = ()> + Send + use<> {
        let (sender, receiver) = oneshot();
        // If the flag is already set, the sender is dropped here, which completes the future.
        if let Some(senders) = &mut *lock(&self.0) {
            // Leaving as much capacity free as is in use keeps the amortized cost of a wait constant.
            if senders.len() == senders.capacity() {
                senders.retain(|sender| !sender.is_closed());
                senders.reserve(senders.len());
            }
            senders.push(sender);
        }
        let latch = self.clone();
        async move {
            receiver.await;
            drop(latch); // dropping the last clone earlier would drop the sender too
        }
    }
}
