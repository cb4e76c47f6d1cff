//! The subscribers created by `follow`. Dispatch forwards each event to them after its handler has run.

use crate::diagnostics::stats::{Queue, Unit};
use crate::event::{Event, Older};
use crate::message::definitions::{Definition, EventType};
use crate::queues::outbox::OVERHEAD;
use crate::schema::Fingerprint;
use crate::sync::feed::FeedQueue;
use crate::sync::lock;
use bytes::Bytes;
use devts_proto::claim::TypeEntry;
use std::any::TypeId;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

/// The queue limit of each subscriber, in bytes.
const BOUND: usize = 4 << 20;

/// An encoded event in a subscriber's queue.
#[derive(Debug)]
pub(crate) struct Encoded {
    pub(crate) version: u16,
    pub(crate) body: Bytes,
}

pub(crate) type EventQueue = FeedQueue<Encoded>;

/// The outcome of [`Subscribers::push`] for one event type.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delivery {
    /// A type with this name has been subscribed to at some point.
    pub(crate) is_followed: bool,
    /// At least one subscribed type can decode the events.
    pub(crate) is_readable: bool,
    /// At least one subscribed type has the same version, but a different schema.
    pub(crate) has_other_schema: bool,
    /// A subscriber got `Lagged` instead of the events.
    pub(crate) is_missed: bool,
}

/// The subscribers of all event types.
#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    followed: Mutex<Subscriptions>,
    /// The number of types that have ever been subscribed to.
    types: AtomicUsize,
}

#[derive(Debug, Default)]
struct Subscriptions {
    types: Vec<Type>,
    /// The number of events that were dropped because a subscriber lagged.
    dropped: u64,
    /// Whether dispatch has exited.
    closed: bool,
}

/// An event type and its subscribers.
#[derive(Debug)]
struct Type {
    id: TypeId,
    name: &'static str,
    /// All versions that can be decoded as this type.
    versions: Vec<Definition>,
    subscribers: Vec<Weak<EventQueue>>,
}

impl Type {
    fn reads(&self, ty: &TypeEntry, theirs: &Fingerprint) -> bool {
        let reads = |entry: &Definition| entry.version == ty.version && entry.fingerprint.reads(theirs);
        self.versions.iter().any(reads)
    }
}

/// Collects the versions that can be decoded as one type.
struct Versions(Vec<Definition>);

impl<E: Event> Older<E> for Versions {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        self.0.push(Definition::of(&EventType::of::<O>()));
    }
}

impl Subscribers {
    /// Adds a subscriber of `E`. Returns its queue, and whether this is the first subscription to the type.
    pub(crate) fn add<E: Event>(&self) -> (Arc<EventQueue>, bool) {
        let id = TypeId::of::<E>();
        let queue = Arc::new(FeedQueue::new(BOUND));
        let is_known = |followed: &Subscriptions| followed.types.iter().any(|entry| entry.id == id);
        let known = is_known(&lock(&self.followed));
        // This runs outside of the lock, because it calls the user's `Deserialize`.
        let mut versions = Versions(Vec::new());
        if !known {
            Older::<E>::version::<E>(&mut versions);
            E::older(&mut versions);
        }
        let mut followed = lock(&self.followed);
        if followed.closed {
            queue.close();
        }
        let is_new = !is_known(&followed);
        if is_new {
            followed.types.push(Type { id, name: E::NAME, versions: versions.0, subscribers: Vec::new() });
            self.types.store(followed.types.len(), Relaxed);
        }
        let entry = followed.types.iter_mut().find(|entry| entry.id == id).expect("the type was added above");
        entry.subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        entry.subscribers.push(Arc::downgrade(&queue));
        (queue, is_new)
    }

    /// Returns the number of types that have ever been subscribed to.
    #[inline]
    pub(crate) fn types(&self) -> usize {
        self.types.load(Relaxed)
    }

    /// Forwards events of one type to its subscribers. Subscribers that follow the same event name, but
    /// cannot decode this version or schema, get `Lagged` instead.
    pub(crate) fn push(
        &self,
        ty: &TypeEntry,
        theirs: &Fingerprint,
        events: impl Iterator<Item = Bytes>,
    ) -> Delivery {
        let mut delivery = Delivery::default();
        let mut readers = Vec::new();
        let mut lagging = Vec::new();
        for followed in lock(&self.followed).types.iter().filter(|followed| followed.name == ty.name) {
            let subscribers = followed.subscribers.iter().filter_map(Weak::upgrade);
            delivery.is_followed = true;
            if followed.reads(ty, theirs) {
                delivery.is_readable = true;
                readers.extend(subscribers);
            } else {
                delivery.has_other_schema |= followed.versions.iter().any(|ours| ours.version == ty.version);
                lagging.extend(subscribers);
            }
        }
        delivery.is_missed = !lagging.is_empty();
        if readers.is_empty() && lagging.is_empty() {
            return delivery;
        }
        let mut dropped = 0;
        for body in events {
            for subscriber in &readers {
                let event = Encoded { version: ty.version, body: body.clone() };
                dropped += subscriber.push(event, OVERHEAD + body.len());
            }
            lagging.iter().for_each(|subscriber| subscriber.skip(1));
        }
        lock(&self.followed).dropped += dropped;
        delivery
    }

    /// Returns whether the name of any type that has ever been subscribed to matches the predicate.
    pub(crate) fn follows(&self, matches: impl Fn(&str) -> bool) -> bool {
        lock(&self.followed).types.iter().any(|followed| matches(followed.name))
    }

    /// Reports that `count` events were skipped, because they were lost or a snapshot already contained them.
    /// The types of those events are unknown, so every subscriber gets `Lagged`.
    pub(crate) fn skip(&self, count: u64) {
        if count > 0 && self.types() > 0 {
            self.each().iter().for_each(|subscriber| subscriber.skip(count));
        }
    }

    /// Closes all subscriptions because dispatch has exited. Queued events can still be read.
    pub(crate) fn close(&self) {
        lock(&self.followed).closed = true;
        self.each().iter().for_each(|subscriber| subscriber.close());
    }

    fn each(&self) -> Vec<Arc<EventQueue>> {
        lock(&self.followed)
            .types
            .iter()
            .flat_map(|entry| &entry.subscribers)
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Returns the queue statistics.
    pub(crate) fn queue(&self) -> Queue {
        let dropped = lock(&self.followed).dropped;
        Queue::new("followed", Unit::Bytes, Some(BOUND), self.each().iter().map(|entry| entry.bytes()))
            .dropped(dropped)
    }
}
