//! The queue behind a [`Feed`](crate::Feed). It never blocks the node: a slow subscriber loses the oldest
//! items and is notified of how many.

use crate::sync::lock;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

/// An item of a [`Feed`](crate::Feed).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedItem<T> {
    /// The next item.
    Item(T),
    /// This many items were skipped, because the subscriber was too slow or could not decode them. Events
    /// that the node itself has missed are counted too, regardless of their type.
    Lagged(u64),
}

/// The sending side of one [`Feed`](crate::Feed): a bounded queue that never blocks the sender.
///
/// When the queue is full, the oldest items are dropped and the subscriber receives [`FeedItem::Lagged`].
#[derive(Debug)]
pub(crate) struct FeedQueue<T> {
    waiting: Mutex<QueueState<T>>,
    bound: usize,
}

#[derive(Debug)]
struct QueueState<T> {
    /// The number of entries that have left the queue.
    before: u64,
    /// Each item with its size in bytes.
    entries: VecDeque<(FeedItem<T>, usize)>,
    bytes: usize,
    closed: bool,
    waker: Option<Waker>,
}

impl<T> QueueState<T> {
    fn pop(&mut self) -> Option<FeedItem<T>> {
        let (entry, bytes) = self.entries.pop_front()?;
        self.bytes -= bytes;
        self.before += 1;
        Some(entry)
    }
}

impl<T> FeedQueue<T> {
    /// Creates a queue with a capacity of `bound` bytes. A single larger item is still accepted.
    pub(crate) fn new(bound: usize) -> FeedQueue<T> {
        let waiting =
            QueueState { before: 0, entries: VecDeque::new(), bytes: 0, closed: false, waker: None };
        FeedQueue { waiting: Mutex::new(waiting), bound }
    }

    /// Appends an item that counts as `bytes` bytes. Returns how many older items were dropped to fit it.
    pub(crate) fn push(&self, item: T, bytes: usize) -> u64 {
        let mut waiting = lock(&self.waiting);
        let mut dropped = 0;
        let mut missed = 0;
        while waiting.bytes + bytes > self.bound
            && let Some(entry) = waiting.pop()
        {
            match entry {
                FeedItem::Item(_) => dropped += 1,
                FeedItem::Lagged(earlier) => missed += earlier,
            }
        }
        missed += dropped;
        match waiting.entries.front_mut() {
            _ if missed == 0 => {}
            Some((FeedItem::Lagged(later), _)) => *later += missed,
            _ => {
                waiting.before -= 1;
                waiting.entries.push_front((FeedItem::Lagged(missed), 0));
            }
        }
        waiting.bytes += bytes;
        waiting.entries.push_back((FeedItem::Item(item), bytes));
        wake(waiting);
        dropped
    }

    /// Reports to the subscriber that `count` items are missing at this point, as [`FeedItem::Lagged`].
    #[cfg(test)] // the tests of the ring use this queue as their model
    pub(crate) fn skip(&self, count: u64) {
        let mut waiting = lock(&self.waiting);
        match waiting.entries.back_mut() {
            Some((FeedItem::Lagged(missed), _)) => *missed += count,
            _ => waiting.entries.push_back((FeedItem::Lagged(count), 0)),
        }
        wake(waiting);
    }

    /// Closes the feed. Queued items can still be read. Merely dropping the sender's reference to the queue
    /// does not close it.
    pub(crate) fn close(&self) {
        let mut waiting = lock(&self.waiting);
        waiting.closed = true;
        wake(waiting);
    }

    /// Returns the total size of the queued items.
    pub(crate) fn bytes(&self) -> usize {
        lock(&self.waiting).bytes
    }

    /// Polls for the next entry, but only among the first `last` entries that were ever queued. If those have
    /// all been taken and later ones are waiting, returns `Err` with the number of the newest entry.
    pub(crate) fn poll_next(&self, last: u64, cx: &Context<'_>) -> Poll<Result<Option<FeedItem<T>>, u64>> {
        let mut waiting = lock(&self.waiting);
        if !waiting.entries.is_empty() {
            let is_later = waiting.before >= last;
            return Poll::Ready(match is_later {
                true => Err(waiting.before + waiting.entries.len() as u64),
                false => Ok(waiting.pop()),
            });
        }
        if waiting.closed {
            return Poll::Ready(Ok(None));
        }
        waiting.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Wakes the subscriber after releasing the lock, because a waker may run it immediately.
fn wake<T>(mut waiting: MutexGuard<'_, QueueState<T>>) {
    let waker = waiting.waker.take();
    drop(waiting);
    waker.into_iter().for_each(Waker::wake);
}
