//! [`FeedRing`], one bounded buffer that any number of subscribers read, each at its own pace.
//!
//! The sender's cost does not depend on the number of subscribers, except for waking those that wait.
//! Subscribers take items in shared batches, so they contend for the lock once per batch, not once per item.

mod batches;

use crate::sync::feed::FeedItem;
use crate::sync::lock;
use batches::{Batches, Cursor, Taken};
use slab::Slab;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};

/// The sending side of any number of [`Feed`](crate::Feed)s that all receive the same items. It never blocks
/// the sender.
///
/// Each item is stored once, until every subscriber has read it. A subscriber that falls behind by more than
/// the capacity loses the oldest items and receives [`FeedItem::Lagged`], which does not affect the other
/// subscribers. Subscribing and unsubscribing take constant time.
#[derive(Debug)]
pub(crate) struct FeedRing<T>(Mutex<Shared<T>>);

#[derive(Debug)]
struct Shared<T> {
    batches: Batches<T>,
    /// The wakers of the subscribers that have read everything.
    waiting: Slab<Waker>,
    /// How often `waiting` has been emptied, which invalidates its keys.
    epoch: u64,
    is_closed: bool,
}

/// Identifies a subscriber's waker in [`Shared::waiting`].
#[derive(Clone, Copy, Debug)]
struct WakerKey {
    epoch: u64,
    index: usize,
}

impl<T> Shared<T> {
    fn register(&mut self, waker: &Waker) -> WakerKey {
        WakerKey { epoch: self.epoch, index: self.waiting.insert(waker.clone()) }
    }

    /// Removes a waker that has not been woken yet. The caller must release the lock before dropping it,
    /// because that may drop a task which owns a subscriber of this ring.
    fn unregister(&mut self, key: Option<WakerKey>) -> Option<Waker> {
        key.filter(|key| key.epoch == self.epoch).map(|key| self.waiting.remove(key.index))
    }
}

impl<T> FeedRing<T> {
    /// Creates a ring with a capacity of `bound` bytes. A single larger item is still accepted.
    ///
    /// A subscriber takes small items out of the ring in batches of up to `bound / 256` bytes. The items of
    /// its current batch count as read, so they are not dropped.
    pub(crate) fn new(bound: usize) -> FeedRing<T> {
        let batches = Batches::new(bound);
        FeedRing(Mutex::new(Shared { batches, waiting: Slab::new(), epoch: 0, is_closed: false }))
    }

    /// Appends an item that counts as `bytes` bytes. Returns how many older items were dropped to fit it,
    /// counting each item once for every subscriber that had not read it.
    pub(crate) fn push(&self, item: T, bytes: usize) -> u64 {
        self.extend([(item, bytes)])
    }

    /// Like [`push`](FeedRing::push) for several items, but wakes the subscribers only once. The iterator
    /// runs under the lock.
    pub(crate) fn extend(&self, items: impl IntoIterator<Item = (T, usize)>) -> u64 {
        let mut shared = lock(&self.0);
        let dropped = items.into_iter().map(|(item, bytes)| shared.batches.push(item, bytes)).sum();
        wake_all(shared);
        dropped
    }

    /// Reports to all current subscribers that `count` items are missing at this point, as
    /// [`FeedItem::Lagged`].
    pub(crate) fn skip(&self, count: u64) {
        let mut shared = lock(&self.0);
        shared.batches.skip(count);
        wake_all(shared);
    }

    /// Closes all current and future feeds. Buffered items can still be read. Merely dropping the sender's
    /// reference to the ring does not close it.
    pub(crate) fn close(&self) {
        let mut shared = lock(&self.0);
        shared.is_closed = true;
        wake_all(shared);
    }

    /// Wakes the waiting subscribers, although there is nothing new to read.
    pub(crate) fn wake(&self) {
        wake_all(lock(&self.0));
    }

    /// Returns the number of subscribers that have not been dropped.
    pub(crate) fn subscribers(&self) -> usize {
        lock(&self.0).batches.cursors()
    }

    /// Returns the total size of the items that some subscriber has yet to take.
    pub(crate) fn bytes(&self) -> usize {
        lock(&self.0).batches.bytes()
    }

    /// Drops those items, and counts them like [`push`](FeedRing::push).
    pub(crate) fn clear(&self) -> u64 {
        let mut shared = lock(&self.0);
        let lost = shared.batches.clear();
        unlock(shared);
        lost
    }

    /// Returns, for each subscriber, the total size of the items that it has yet to take.
    pub(crate) fn unread_bytes(&self) -> Vec<usize> {
        lock(&self.0).batches.unread_bytes()
    }

    /// Adds a subscriber that starts with the next item.
    pub(crate) fn subscribe(self: &Arc<Self>) -> RingReader<T> {
        let cursor = lock(&self.0).batches.add_cursor();
        RingReader { ring: self.clone(), cursor, taken: None, waker: None }
    }
}

/// Wakes the subscribers after releasing the lock, because a waker may run its subscriber immediately.
fn wake_all<T>(mut shared: MutexGuard<'_, Shared<T>>) {
    let waiting = std::mem::take(&mut shared.waiting);
    shared.epoch += 1;
    unlock(shared);
    waiting.into_iter().for_each(|(_, waker)| waker.wake());
}

/// Releases the lock, and only then drops the items that have left the ring.
fn unlock<T>(mut shared: MutexGuard<'_, Shared<T>>) {
    let freed = shared.batches.take_freed();
    drop(shared);
    drop(freed);
}

/// One subscriber of a [`FeedRing`]. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct RingReader<T> {
    ring: Arc<FeedRing<T>>,
    cursor: Cursor,
    /// The batch that is being read, which needs no lock.
    taken: Option<Taken<T>>,
    waker: Option<WakerKey>,
}

impl<T> RingReader<T> {
    /// Polls for the next entry, and converts it with `read` if it is an item.
    ///
    /// Only the first `last_released` pushes and skips can be read. If the next entry is a later one, returns
    /// `Err` with the number of the newest.
    pub(crate) fn poll_next<U>(
        &mut self,
        last_released: u64,
        cx: &Context<'_>,
        read: impl FnOnce(&T) -> FeedItem<U>,
    ) -> Poll<Result<Option<FeedItem<U>>, u64>> {
        if self.taken.as_ref().is_none_or(|batch| batch.remaining() == 0) {
            match ready!(self.poll_batch(last_released, cx))? {
                Some(FeedItem::Item(batch)) => self.taken = Some(batch),
                Some(FeedItem::Lagged(count)) => return Poll::Ready(Ok(Some(FeedItem::Lagged(count)))),
                None => return Poll::Ready(Ok(None)),
            }
        }
        let next = read(self.taken.as_mut().expect("a batch was taken above").next_item());
        // A subscriber that stalls after reading a large item must not keep that item alive.
        self.taken.take_if(|batch| batch.remaining() == 0);
        Poll::Ready(Ok(Some(next)))
    }

    fn poll_batch(
        &mut self,
        last_released: u64,
        cx: &Context<'_>,
    ) -> Poll<Result<Option<FeedItem<Taken<T>>>, u64>> {
        let mut shared = lock(&self.ring.0);
        let previous_waker = shared.unregister(self.waker.take());
        let next = match shared.batches.take(&mut self.cursor, last_released) {
            Ok(None) if !shared.is_closed => {
                self.waker = Some(shared.register(cx.waker()));
                Poll::Pending
            }
            next => Poll::Ready(next),
        };
        unlock(shared);
        drop(previous_waker);
        next
    }
}

impl<T> Drop for RingReader<T> {
    fn drop(&mut self) {
        let mut shared = lock(&self.ring.0);
        let waker = shared.unregister(self.waker.take());
        shared.batches.remove_cursor(&self.cursor);
        unlock(shared);
        drop(waker);
    }
}

#[cfg(test)]
mod tests;
