//! A queue from the callers' tasks to their node, which takes all their calls in one turn.

use super::sync::lock;
use std::fmt;
use std::sync::{Arc, Mutex};

/// Cancelled calls are removed once the inbox exceeds this size.
pub(crate) const PRUNED_BYTES: usize = 8 << 20;

/// A call in an [`Inbox`].
pub(crate) trait Queued {
    /// What the calls of one inbox share.
    type Shared: Default;

    /// Returns the approximate size in memory.
    fn bytes(&self) -> usize;
    fn is_cancelled(&self) -> bool;
    /// Runs under the lock of the inbox, before the call is appended.
    fn on_push(&mut self, _shared: &mut Self::Shared) {}
}

/// Shared by all handles of a node. Each call belongs to a caller that waits for it, so the inbox only has to
/// bound the calls that were cancelled.
pub(crate) struct Inbox<T: Queued>(Mutex<Queue<T>>);

struct Queue<T: Queued> {
    calls: Vec<T>,
    bytes: usize,
    /// The size that the last removal of cancelled calls has left.
    kept_bytes: usize,
    shared: T::Shared,
    threshold: Option<Threshold>,
}

/// Wakes a node that has left the calls in the inbox, once they have reached either size.
struct Threshold {
    calls: usize,
    bytes: usize,
    wake: Box<dyn FnOnce() + Send>,
}

impl<T: Queued> Queue<T> {
    fn take_reached_threshold(&mut self) -> Option<Threshold> {
        self.threshold
            .take_if(|threshold| self.calls.len() >= threshold.calls || self.bytes >= threshold.bytes)
    }
}

impl<T: Queued> Default for Inbox<T> {
    fn default() -> Inbox<T> {
        let shared = T::Shared::default();
        Inbox(Mutex::new(Queue { calls: Vec::new(), bytes: 0, kept_bytes: 0, shared, threshold: None }))
    }
}

impl<T: Queued> fmt::Debug for Inbox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").finish_non_exhaustive()
    }
}

impl<T: Queued> Inbox<T> {
    /// Appends a call. If the inbox was empty, the caller must pass the result to the node.
    pub(crate) fn push(self: &Arc<Inbox<T>>, mut call: T) -> Option<Arrivals<T>> {
        // A call can own values of the user, so these are dropped after the lock.
        let mut cancelled = Vec::new();
        let mut queue = lock(&self.0);
        let was_empty = queue.calls.is_empty();
        if queue.bytes > PRUNED_BYTES.max(2 * queue.kept_bytes) {
            cancelled.extend(queue.calls.extract_if(.., |call| call.is_cancelled()));
            queue.bytes = queue.calls.iter().map(T::bytes).sum();
            queue.kept_bytes = queue.bytes;
        }
        call.on_push(&mut queue.shared);
        queue.bytes += call.bytes();
        queue.calls.push(call);
        if let Some(threshold) = queue.take_reached_threshold() {
            drop(queue);
            (threshold.wake)();
        }
        was_empty.then(|| Arrivals(Some(self.clone())))
    }

    fn take(&self) -> Vec<T> {
        let mut queue = lock(&self.0);
        queue.bytes = 0;
        queue.kept_bytes = 0;
        queue.threshold = None;
        let next = Vec::with_capacity(queue.calls.len()); // the same callers tend to return
        std::mem::replace(&mut queue.calls, next)
    }
}

/// A token for draining an inbox. Exactly one exists while the inbox has calls.
///
/// Later callers need no turn for as long as the node keeps it. A node that has stopped drops it, which fails
/// the calls.
pub(crate) struct Arrivals<T: Queued>(Option<Arc<Inbox<T>>>);

impl<T: Queued> Arrivals<T> {
    pub(crate) fn take(mut self) -> Vec<T> {
        self.0.take().map(|inbox| inbox.take()).unwrap_or_default()
    }

    /// Returns the number of the calls, and their approximate size.
    pub(crate) fn size(&self) -> (usize, usize) {
        let queue = self.0.as_ref().map(|inbox| lock(&inbox.0));
        queue.map_or((0, 0), |queue| (queue.calls.len(), queue.bytes))
    }

    /// Runs `wake` once the inbox has this many calls or bytes, unless it is emptied first.
    pub(crate) fn wake_at(&self, calls: usize, bytes: usize, wake: Box<dyn FnOnce() + Send>) {
        let due = self.0.as_ref().and_then(|inbox| {
            let mut queue = lock(&inbox.0);
            queue.threshold = Some(Threshold { calls, bytes, wake });
            queue.take_reached_threshold()
        });
        due.into_iter().for_each(|threshold| (threshold.wake)());
    }
}

impl<T: Queued> Drop for Arrivals<T> {
    fn drop(&mut self) {
        drop(self.0.take().map(|inbox| inbox.take()));
    }
}
