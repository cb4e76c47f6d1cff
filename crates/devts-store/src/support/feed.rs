//! Fans items out to the listeners of a node. Each listener has its own [`Feed`], filtered by a key prefix.

use devts::__private::{buffered_weight, clear_buffer};
use devts::toolkit::FeedSender;
use devts::{Cluster, Feed};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::OnceLock;

/// The sending side of the feeds: a bounded buffer for each key prefix, which its listeners share.
#[derive(Debug)]
pub struct Listeners<T> {
    /// The prefixes are bytes, because [`Listeners::matching`] may cut a name in the middle of a character.
    senders: BTreeMap<Vec<u8>, FeedSender<T>>,
    /// The number of senders at which those without listeners are removed. It is twice the number that the
    /// last removal left, so the amortized cost of adding a listener is constant.
    prune_at: usize,
    bound: usize,
    /// Once this is set, an item is delivered only after the node's earlier events are durable.
    cluster: OnceLock<Cluster>,
}

impl<T: Clone + Send + 'static> Listeners<T> {
    /// Creates an empty set of listeners. Each listener may fall behind by up to `bound` bytes.
    pub fn new(bound: usize) -> Listeners<T> {
        Listeners { senders: BTreeMap::new(), prune_at: 0, bound, cluster: OnceLock::new() }
    }

    /// Holds each item back until the events that the node emitted before it are persisted.
    pub fn wait_for_disk(&self, cluster: &Cluster) {
        _ = self.cluster.set(cluster.clone());
        self.senders.values().for_each(|sender| sender.attach(cluster));
    }

    /// Adds a listener for names that start with `prefix`.
    pub fn listen(&mut self, prefix: impl Into<Vec<u8>>) -> Feed<T> {
        if self.senders.len() >= self.prune_at {
            self.prune();
        }
        let sender = self.senders.entry(prefix.into()).or_insert_with(|| FeedSender::new(self.bound));
        self.cluster.get().map_or_else(|| sender.subscribe_unattached(), |cluster| sender.subscribe(cluster))
    }

    /// Removes the buffers whose listeners have all been dropped.
    pub(crate) fn prune(&mut self) {
        self.senders.retain(|_, sender| sender.subscribers() > 0);
        self.prune_at = 2 * self.senders.len();
    }

    /// Returns whether any listener receives items with this name.
    pub fn is_watched(&self, name: impl AsRef<[u8]>) -> bool {
        self.matching(name.as_ref()).next().is_some()
    }

    /// Queues the item for every listener whose prefix matches `name`.
    pub fn notify(&self, name: &str, item: &T, bytes: usize) {
        for (_, sender) in self.matching(name.as_bytes()) {
            sender.send_weighted(item.clone(), bytes);
        }
    }

    /// Queues one item for each prefix that matches the name of any part. `join` returns that item and its
    /// size for the matching parts. Returns how many older items the listeners have lost.
    pub(crate) fn notify_in_groups<'a, P: Copy>(
        &self,
        parts: impl Iterator<Item = (&'a [u8], P)>,
        mut join: impl FnMut(&[P]) -> (T, usize),
    ) -> u64 {
        let mut groups = BTreeMap::new();
        for (name, part) in parts {
            for (prefix, sender) in self.matching(name) {
                groups.entry(prefix).or_insert((sender, Vec::new())).1.push(part);
            }
        }
        let send = |(sender, group): (&FeedSender<T>, Vec<P>)| {
            let (item, bytes) = join(&group);
            sender.send_weighted(item, bytes)
        };
        groups.into_values().map(send).sum()
    }

    /// Returns all prefixes of `name` that have a listener, longest first, without visiting every sender.
    ///
    /// The prefixes of a name sort at or before it. If the closest key in that direction is not one of them,
    /// all remaining matches are prefixes of the part that this key has in common with the name.
    fn matching(&self, name: &[u8]) -> impl Iterator<Item = (&[u8], &FeedSender<T>)> {
        let mut end = Included(name);
        let prefixes = std::iter::from_fn(move || {
            loop {
                let (prefix, sender) = self.senders.range::<[u8], _>((Unbounded, end)).next_back()?;
                let common = prefix.iter().zip(name).take_while(|(left, right)| left == right).count();
                if common == prefix.len() {
                    end = Excluded(&name[..common]);
                    return Some((&prefix[..], sender));
                }
                end = Included(&name[..common]);
            }
        });
        prefixes.filter(|(_, sender)| sender.subscribers() > 0)
    }

    /// Returns the size of each prefix's unread items.
    pub(crate) fn buffer_sizes(&self) -> impl Iterator<Item = usize> {
        self.senders.values().map(buffered_weight)
    }

    /// Empties the buffers that hold at least `min_bytes`. Returns how many items the listeners have lost.
    pub(crate) fn clear_buffers(&self, min_bytes: usize) -> u64 {
        self.senders.values().filter(|sender| buffered_weight(sender) >= min_bytes).map(clear_buffer).sum()
    }

    /// Reports a missed item to all listeners, which see it as `Lagged`.
    pub fn skip(&self) {
        self.senders.values().for_each(|sender| sender.skip(1));
    }

    /// Returns the number of listeners that have not been dropped.
    pub fn count(&self) -> usize {
        self.senders.values().map(|sender| sender.subscribers()).sum()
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
        assert_eq!(listeners.count(), 1);
        (0..100).for_each(|number| drop(listeners.listen(number.to_string())));
        assert!(listeners.senders.len() <= 2);
    }

    #[test]
    fn listener_gets_exactly_the_names_that_start_with_its_prefix() {
        // The last two letters have the same first byte.
        let letters = ["", "a", "é", "ê"];
        let pairs = letters.iter().flat_map(|first| letters.map(|second| format!("{first}{second}")));
        let names: Vec<_> = pairs.flat_map(|pair| letters.map(|third| format!("{pair}{third}"))).collect();
        for stride in 1..8 {
            let mut listeners = Listeners::new(1 << 20);
            let prefixes = names.iter().rev().step_by(stride);
            let feeds: Vec<_> = prefixes.map(|prefix| (prefix, listeners.listen(prefix.clone()))).collect();
            names.iter().zip(0..).for_each(|(name, number)| listeners.notify(name, &number, 1));
            for (prefix, mut feed) in feeds {
                let matches = names.iter().zip(0..).filter(|(name, _)| name.starts_with(prefix));
                let expected: Vec<_> = matches.map(|(_, number)| FeedItem::Item(number)).collect();
                assert_eq!(drain(&mut feed), expected, "prefix {prefix:?}");
            }
        }
    }
}
