//! The local subscribers of each topic, which share a bounded ring.

use crate::api::cluster::Cluster;
use crate::api::feed::Feed;
use crate::node_core::Core;
use crate::sync::feed::FeedItem;
use crate::sync::lock;
use crate::sync::ring::FeedRing;
use futures_util::StreamExt;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

/// How far a subscriber may fall behind, in bytes.
const RING_BYTES: usize = 4 << 20;
/// What a queued item counts in addition to its content, so that empty items fill the ring too.
const ITEM_OVERHEAD: usize = 128;
/// The number of subscribers from which those of a topic share the runtime in time slices.
const CROWD: usize = 8;
const TIME_SLICE: Duration = Duration::from_micros(20);
/// How many items a subscriber reads between two looks at the clock.
const ITEMS_PER_CHECK: u32 = 32;

/// The subscribers of all topics. Subscribing and unsubscribing take O(log n) and need no turn.
#[derive(Debug)]
pub(crate) struct Subscribers<T>(Mutex<Registry<T>>);

#[derive(Debug)]
struct Registry<T> {
    /// Invariant: every topic has a subscriber, so a topic without subscribers uses no memory.
    topics: BTreeMap<Arc<str>, Topic<T>>,
    is_closed: bool,
    /// For the clock. The reference is weak, so that the node itself can hold a subscriber.
    core: Weak<Core>,
}

#[derive(Debug)]
struct Topic<T> {
    ring: Arc<FeedRing<T>>,
    /// The ring's own count cannot tell when to remove the topic: a [`Subscriber`] drops its feed only after
    /// it has released the registry's lock.
    subscribers: usize,
}

/// One subscriber of a topic. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Subscriber<T> {
    feed: Feed<T>,
    pub(crate) topic: Arc<str>,
    subscribers: Arc<Subscribers<T>>,
    slice: Slice,
}

/// What a subscriber has done since it last returned `Pending`.
#[derive(Debug, Default)]
struct Slice {
    items: u32,
    started: Option<Duration>,
}

impl<T> Default for Subscribers<T> {
    fn default() -> Subscribers<T> {
        Subscribers(Mutex::new(Registry { topics: BTreeMap::new(), is_closed: false, core: Weak::new() }))
    }
}

impl<T: Clone + Send + Sync + 'static> Subscribers<T> {
    pub(crate) fn start(self: &Arc<Self>, node: &Cluster) {
        lock(&self.0).core = Arc::downgrade(&node.core);
        let closed = node.core.subscriptions_closed.wait();
        let subscribers = Arc::downgrade(self);
        node.core.tasks.spawn(async move {
            closed.await;
            subscribers.upgrade().inspect(|subscribers| subscribers.close());
        });
    }

    pub(crate) fn subscribe(self: &Arc<Self>, topic: Arc<str>) -> Subscriber<T> {
        let mut registry = lock(&self.0);
        let is_closed = registry.is_closed;
        let entry = registry.topics.entry(topic.clone()).or_insert_with(|| {
            let ring = Arc::new(FeedRing::new(RING_BYTES));
            if is_closed {
                ring.close();
            }
            Topic { ring, subscribers: 0 }
        });
        entry.subscribers += 1;
        let feed = Feed::from_ring(&entry.ring, Arc::default());
        Subscriber { feed, topic, subscribers: self.clone(), slice: Slice::default() }
    }

    /// Returns a subscriber whose feed has already ended.
    pub(crate) fn ended() -> Subscriber<T> {
        let subscribers = Arc::new(Subscribers::default());
        subscribers.close();
        subscribers.subscribe("".into())
    }

    /// Queues an item for the subscribers of `topic`. `item` returns it with its size, and is called only if
    /// there are any. Returns how many older items were dropped to fit it.
    pub(crate) fn push(&self, topic: &str, item: impl FnOnce() -> (T, usize)) -> u64 {
        let Some(ring) = self.ring(topic) else { return 0 };
        let (item, bytes) = item();
        ring.push(item, bytes + ITEM_OVERHEAD)
    }

    /// Like [`push`](Subscribers::push) for several items, but wakes the subscribers only once.
    pub(crate) fn extend(&self, topic: &str, items: impl Iterator<Item = (T, usize)>) -> u64 {
        let items = items.map(|(item, bytes)| (item, bytes + ITEM_OVERHEAD));
        self.ring(topic).map_or(0, |ring| ring.extend(items))
    }

    /// Reports `Lagged(count)` to the subscribers of one topic.
    pub(crate) fn lag(&self, topic: &str, count: u64) {
        self.ring(topic).inspect(|ring| ring.skip(count));
    }

    /// Reports `Lagged(count)` to the subscribers of all topics.
    pub(crate) fn lag_all(&self, count: u64) {
        self.rings().iter().for_each(|ring| ring.skip(count));
    }

    /// Closes the feeds of all current and future subscribers.
    pub(crate) fn close(&self) {
        lock(&self.0).is_closed = true;
        self.rings().iter().for_each(|ring| ring.close());
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.0).topics.values().map(|topic| topic.subscribers).sum()
    }

    /// Using a ring wakes a subscriber, which may unsubscribe at once, so the lock must be released first.
    fn ring(&self, topic: &str) -> Option<Arc<FeedRing<T>>> {
        let registry = lock(&self.0);
        // A slow subscriber would never reach the end of a closed ring that kept growing.
        registry.topics.get(topic).filter(|_| !registry.is_closed).map(|topic| topic.ring.clone())
    }

    fn rings(&self) -> Vec<Arc<FeedRing<T>>> {
        lock(&self.0).topics.values().map(|topic| topic.ring.clone()).collect()
    }
}

impl<T> Subscriber<T> {
    /// Polls for the next item, and yields now and then if the topic has many subscribers. Each of them would
    /// otherwise read its whole backlog in one poll, and the node's tasks would wait for all of them.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<FeedItem<T>>> {
        let next = if self.is_slice_over() {
            cx.waker().wake_by_ref();
            Poll::Pending
        } else {
            self.feed.poll_next_unpin(cx)
        };
        if next.is_pending() {
            self.slice = Slice::default();
        }
        next
    }

    fn is_slice_over(&mut self) -> bool {
        self.slice.items = (self.slice.items + 1) % ITEMS_PER_CHECK;
        if self.slice.items != 0 {
            return false;
        }
        let registry = lock(&self.subscribers.0);
        let is_crowded = registry.topics.get(&self.topic).is_some_and(|topic| topic.subscribers >= CROWD);
        let core = is_crowded.then(|| registry.core.upgrade()).flatten();
        drop(registry);
        let now = core.map(|core| core.runtime.now());
        now.is_some_and(|now| now >= *self.slice.started.get_or_insert(now) + TIME_SLICE)
    }
}

impl<T> Drop for Subscriber<T> {
    fn drop(&mut self) {
        let topics = &mut lock(&self.subscribers.0).topics;
        let Some(topic) = topics.get_mut(&self.topic) else { return };
        topic.subscribers -= 1;
        if topic.subscribers == 0 {
            topics.remove(&self.topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Subscribers, lock};
    use std::sync::Arc;

    #[test]
    fn topic_is_removed_with_its_last_subscriber() {
        let subscribers = Arc::new(Subscribers::<u8>::default());
        let first = subscribers.subscribe("room".into());
        let second = subscribers.subscribe("room".into());
        drop(first);
        assert_eq!(subscribers.count(), 1);
        drop(second);
        assert!(lock(&subscribers.0).topics.is_empty());
    }
}
