//! The local subscribers of each topic, and their bounded queues.

use super::lock;
use devts::Feed;
use devts::toolkit::{FeedQueue, feed_from_queue};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The capacity of each subscriber's queue, in bytes.
const QUEUE_BYTES: usize = 4 << 20;
/// What a queued item counts in addition to its content, so that empty items fill the queue too.
const ITEM_OVERHEAD: usize = 128;

/// The subscribers of all topics. Subscribing and unsubscribing take O(log n) and need no turn.
#[derive(Debug)]
pub(crate) struct Subscribers<T>(Mutex<Registry<T>>);

#[derive(Debug)]
struct Registry<T> {
    /// Invariant: no topic has an empty map, so a topic without subscribers uses no memory.
    topics: BTreeMap<Arc<str>, BTreeMap<u64, Arc<FeedQueue<T>>>>,
    next_id: u64,
    is_closed: bool,
}

/// The receiving end of one queue. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Subscriber<T> {
    pub(crate) feed: Feed<T>,
    pub(crate) topic: Arc<str>,
    id: u64,
    subscribers: Arc<Subscribers<T>>,
}

impl<T> Default for Subscribers<T> {
    fn default() -> Subscribers<T> {
        Subscribers(Mutex::new(Registry { topics: BTreeMap::new(), next_id: 0, is_closed: false }))
    }
}

impl<T: Clone + Send + 'static> Subscribers<T> {
    pub(crate) fn subscribe(self: &Arc<Self>, topic: Arc<str>) -> Subscriber<T> {
        let queue = Arc::new(FeedQueue::new(QUEUE_BYTES));
        let mut registry = lock(&self.0);
        let id = registry.next_id;
        registry.next_id += 1;
        registry.topics.entry(topic.clone()).or_default().insert(id, queue.clone());
        if registry.is_closed {
            queue.close();
        }
        Subscriber { feed: feed_from_queue(queue, Arc::default()), topic, id, subscribers: self.clone() }
    }

    /// Queues an item for the subscribers of `topic`. Returns how many older items were dropped to fit it.
    pub(crate) fn push(&self, topic: &str, item: &T, bytes: usize) -> u64 {
        // Pushing wakes a subscriber, which may unsubscribe at once, so the lock must be released first.
        let queues: Vec<_> =
            lock(&self.0).topics.get(topic).into_iter().flat_map(BTreeMap::values).cloned().collect();
        queues.iter().map(|queue| queue.push(item.clone(), bytes + ITEM_OVERHEAD)).sum()
    }

    /// Reports `Lagged(count)` to the subscribers of all topics.
    pub(crate) fn lag_all(&self, count: u64) {
        self.queues().iter().for_each(|queue| queue.skip(count));
    }

    /// Closes the feeds of all current and future subscribers.
    pub(crate) fn close(&self) {
        lock(&self.0).is_closed = true;
        self.queues().iter().for_each(|queue| queue.close());
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.0).topics.values().map(BTreeMap::len).sum()
    }

    fn queues(&self) -> Vec<Arc<FeedQueue<T>>> {
        lock(&self.0).topics.values().flat_map(BTreeMap::values).cloned().collect()
    }
}

impl<T> Drop for Subscriber<T> {
    fn drop(&mut self) {
        let topics = &mut lock(&self.subscribers.0).topics;
        let Some(queues) = topics.get_mut(&self.topic) else { return };
        queues.remove(&self.id);
        if queues.is_empty() {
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
