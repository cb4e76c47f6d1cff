//! Fans items out to the listeners of a node. Each listener has its own [`Feed`], filtered by a key prefix.

use devts::toolkit::{FeedQueue, feed_from_queue};
use devts::{Cluster, Feed};
use std::sync::{Arc, OnceLock, Weak};

/// The sending side of the feeds: a bounded queue and a key prefix per listener.
#[derive(Debug)]
pub(crate) struct Listeners<T> {
    listeners: Vec<(String, Weak<FeedQueue<T>>)>,
    bound: usize,
    /// Once this is set, an item is delivered only after the node's earlier events are durable.
    cluster: Arc<OnceLock<Cluster>>,
}

impl<T> Listeners<T> {
    fn queues(&self) -> impl Iterator<Item = Arc<FeedQueue<T>>> {
        self.listeners.iter().filter_map(|(_, queue)| queue.upgrade())
    }
}

impl<T: Clone + Send + 'static> Listeners<T> {
    /// Creates an empty set of listeners. Each listener's queue will hold up to `bound` bytes.
    pub(crate) fn new(bound: usize) -> Listeners<T> {
        Listeners { listeners: Vec::new(), bound, cluster: Arc::default() }
    }

    /// Holds each item back until the events that the node emitted before it are persisted.
    pub(crate) fn wait_for_disk(&self, cluster: &Cluster) {
        _ = self.cluster.set(cluster.clone());
    }

    /// Adds a listener for names that start with `prefix`, and removes dropped listeners.
    pub(crate) fn listen(&mut self, prefix: String) -> Feed<T> {
        self.listeners.retain(|(_, queue)| queue.strong_count() > 0);
        let queue = Arc::new(FeedQueue::new(self.bound));
        self.listeners.push((prefix, Arc::downgrade(&queue)));
        feed_from_queue(queue, self.cluster.clone())
    }

    /// Returns whether a listener may receive items with this name.
    pub(crate) fn is_watched(&self, name: &str) -> bool {
        self.listeners.iter().any(|(prefix, _)| name.starts_with(prefix.as_str()))
    }

    /// Queues the item for every listener whose prefix matches `name`.
    pub(crate) fn notify(&self, name: &str, item: &T, bytes: usize) {
        let listeners = self.listeners.iter().filter(|(prefix, _)| name.starts_with(prefix.as_str()));
        for queue in listeners.filter_map(|(_, queue)| queue.upgrade()) {
            queue.push(item.clone(), bytes);
        }
    }

    /// Reports a missed item to all listeners, which see it as `Lagged`.
    pub(crate) fn skip(&self) {
        self.queues().for_each(|queue| queue.skip(1));
    }

    /// Returns the number of listeners that have not been dropped.
    pub(crate) fn count(&self) -> usize {
        self.queues().count()
    }
}

impl<T> Drop for Listeners<T> {
    fn drop(&mut self) {
        self.queues().for_each(|queue| queue.close());
    }
}

#[cfg(test)]
mod tests {
    use super::Listeners;
    use devts::{Feed, FeedItem};
    use futures_util::{FutureExt, StreamExt};

    fn drain(feed: &mut Feed<u32>) -> Vec<FeedItem<u32>> {
        std::iter::from_fn(|| feed.next().now_or_never().flatten()).collect()
    }

    #[test]
    fn slow_listener_gets_the_number_of_dropped_items() {
        let mut listeners = Listeners::new(25);
        let mut feed = listeners.listen("a".to_owned());
        for number in 0..5 {
            listeners.notify("ab", &number, 10);
            listeners.notify("b", &100, 10);
        }
        assert_eq!(drain(&mut feed), [FeedItem::Lagged(3), FeedItem::Item(3), FeedItem::Item(4)]);
        listeners.notify("a", &5, 10);
        assert_eq!(drain(&mut feed), [FeedItem::Item(5)]);
        listeners.notify("a", &6, 10);
        listeners.notify("a", &7, 100);
        assert_eq!(drain(&mut feed), [FeedItem::Lagged(1), FeedItem::Item(7)]);
    }

    #[test]
    fn lag_is_reported_in_order_with_the_items() {
        let mut listeners = Listeners::new(25);
        let mut feed = listeners.listen(String::new());
        listeners.notify("a", &1, 10);
        listeners.skip();
        listeners.skip();
        listeners.notify("a", &2, 10);
        assert_eq!(drain(&mut feed), [FeedItem::Item(1), FeedItem::Lagged(2), FeedItem::Item(2)]);
        listeners.notify("a", &3, 10);
        listeners.skip();
        listeners.notify("a", &4, 25);
        assert_eq!(drain(&mut feed), [FeedItem::Lagged(2), FeedItem::Item(4)]);
    }

    #[test]
    fn feed_delivers_queued_items_before_it_closes() {
        let mut listeners = Listeners::new(25);
        let mut feed = listeners.listen(String::new());
        listeners.notify("x", &1, 100);
        drop(listeners);
        assert_eq!(StreamExt::next(&mut feed).now_or_never(), Some(Some(FeedItem::Item(1))));
        assert_eq!(StreamExt::next(&mut feed).now_or_never(), Some(None));
    }

    #[test]
    fn dropped_listeners_are_removed() {
        let mut listeners = Listeners::<u32>::new(25);
        drop(listeners.listen(String::new()));
        let _feed = listeners.listen(String::new());
        assert_eq!(listeners.listeners.len(), 1);
    }
}
