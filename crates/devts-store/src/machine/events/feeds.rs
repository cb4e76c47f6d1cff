//! `Feeds`: the buffers of a node's subscribers, by the type of their events and by their key prefix.

use super::Announced;
use super::collector::CollectedEvent;
use crate::error::StoreError;
use crate::support::feed::Listeners;
use crate::support::sync::lock;
use devts::{Event, Feed};
use std::any::Any;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};

/// How far the subscribers of one prefix may fall behind. The events of a batch are queued at once, so it is
/// twice the size of the largest batch of commands.
const PREFIX_BYTES: usize = 16 << 20;
/// The limit for the buffers of all prefixes together.
const NODE_BYTES: usize = 64 << 20;
/// What an item costs beside its events.
const ITEM_BYTES: usize = 128;

/// Shared by a node, its handles and the thread of its disk machine.
#[derive(Default)]
pub(crate) struct Feeds {
    state: Mutex<State>,
    /// Whether `by_type` has any listeners. It is read for each command, and so is outside of the lock.
    has_listeners: AtomicBool,
}

#[derive(Default)]
struct State {
    /// A list, because the order of type ids differs between builds, and a simulation must repeat.
    by_type: Vec<Box<dyn AnyListeners>>,
    /// An upper bound for the size of all buffers. Reading does not lower it, so it costs a reader nothing.
    buffered_at_most: usize,
    is_closed: bool,
}

/// The listeners for one type of event.
trait AnyListeners: Any + Send {
    /// Queues the events of one command. Adds their size to `buffered`, and returns how many older items
    /// subscribers have lost to them.
    fn send(&self, command: &[CollectedEvent], buffered: &mut usize) -> u64;
    fn skip(&self);
    /// Removes the prefixes without a subscriber, and returns the number of subscribers.
    fn prune(&mut self) -> usize;
    fn buffer_sizes(&self) -> Vec<usize>;
    fn clear_buffers(&self, min_bytes: usize) -> u64;
}

impl<E: Event + Clone + Sync> AnyListeners for Listeners<Announced<E>> {
    fn send(&self, command: &[CollectedEvent], buffered: &mut usize) -> u64 {
        let of_this_type = command.iter().filter(|announcement| announcement.event::<E>().is_some());
        let keyed = of_this_type.map(|announcement| (&announcement.key[..], announcement));
        self.notify_in_groups(keyed, |group| {
            let events = group.iter().filter_map(|announcement| announcement.event()).cloned().collect();
            let encoded: usize = group.iter().map(|announcement| announcement.len).sum();
            let bytes = ITEM_BYTES + group.len() * size_of::<E>() + encoded;
            *buffered += bytes;
            (Announced { index: command[0].index, events }, bytes)
        })
    }

    fn skip(&self) {
        Listeners::skip(self);
    }

    fn prune(&mut self) -> usize {
        Listeners::prune(self);
        self.count()
    }

    fn buffer_sizes(&self) -> Vec<usize> {
        Listeners::buffer_sizes(self).collect()
    }

    fn clear_buffers(&self, min_bytes: usize) -> u64 {
        Listeners::clear_buffers(self, min_bytes)
    }
}

impl Feeds {
    /// Adds a subscriber. The state machine must not be running, or it could leave out the first events.
    pub(crate) fn listen<E>(&self, prefix: Vec<u8>) -> Result<Feed<Announced<E>>, StoreError>
    where
        E: Event + Clone + Sync,
    {
        let mut state = lock(&self.state);
        if state.is_closed {
            return Err(StoreError::Stopped);
        }
        if state.listeners::<E>().is_none() {
            state.by_type.push(Box::new(Listeners::<Announced<E>>::new(PREFIX_BYTES)));
            self.has_listeners.store(true, Release);
        }
        Ok(state.listeners().expect("the type was added above").listen(prefix))
    }

    pub(super) fn is_wanted<E: Event + Clone + Sync>(&self, key: &[u8]) -> bool {
        lock(&self.state).listeners::<E>().is_some_and(|listeners| listeners.is_watched(key))
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.has_listeners.load(Acquire)
    }

    /// Queues the events of one command. Returns how many older items subscribers have lost to them.
    pub(super) fn send(&self, command: &[CollectedEvent]) -> u64 {
        let state = &mut *lock(&self.state);
        let shed = if state.buffered_at_most > NODE_BYTES { state.clear_fullest_buffers() } else { 0 };
        let State { by_type, buffered_at_most, .. } = state;
        shed + by_type.iter().map(|listeners| listeners.send(command, buffered_at_most)).sum::<u64>()
    }

    /// Reports to all subscribers that an unknown number of events is missing.
    pub(super) fn skip(&self) {
        lock(&self.state).by_type.iter().for_each(|listeners| listeners.skip());
    }

    /// Forgets the subscribers that have been dropped, and returns the number of the others.
    pub(crate) fn prune(&self) -> usize {
        let mut total = 0;
        let mut state = lock(&self.state);
        state.by_type.retain_mut(|listeners| {
            let subscribers = listeners.prune();
            total += subscribers;
            subscribers > 0
        });
        self.has_listeners.store(total > 0, Release);
        total
    }

    /// Ends the present feeds after their buffered items.
    pub(crate) fn end_all(&self) {
        let mut state = lock(&self.state);
        state.by_type.clear();
        self.has_listeners.store(false, Release);
    }

    /// Ends the present feeds, and refuses further subscribers.
    pub(crate) fn close(&self) {
        lock(&self.state).is_closed = true;
        self.end_all();
    }
}

impl State {
    fn listeners<E: Event>(&mut self) -> Option<&mut Listeners<Announced<E>>> {
        self.by_type.iter_mut().find_map(|listeners| (&mut **listeners as &mut dyn Any).downcast_mut())
    }

    /// Empties the buffers of the subscribers that are furthest behind, until half of the limit is free. That
    /// much can then be queued before all buffers are measured again.
    fn clear_fullest_buffers(&mut self) -> u64 {
        let mut sizes = Vec::from_iter(self.by_type.iter().flat_map(|listeners| listeners.buffer_sizes()));
        sizes.sort_unstable();
        self.buffered_at_most = 0;
        for size in sizes {
            if self.buffered_at_most + size > NODE_BYTES / 2 {
                return self.by_type.iter().map(|listeners| listeners.clear_buffers(size)).sum();
            }
            self.buffered_at_most += size;
        }
        0
    }
}
