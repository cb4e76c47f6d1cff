//! The subscribers created by `follow`. Dispatch forwards each event to them after its handler has run.

use crate::diagnostics::stats::{Queue, Unit};
use crate::message::definitions::{Definition, EventType};
use crate::message::event::{Event, Older};
use crate::queues::outbox::OVERHEAD;
use crate::sync::lock;
use crate::sync::ring::{FeedRing, RingReader};
use bytes::Bytes;
use devts_codec::schema::Fingerprint;
use devts_proto::claim::TypeEntry;
use std::any::TypeId;
use std::iter::repeat_n;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// How far a subscriber may fall behind, in bytes.
const BOUND: usize = 4 << 20;

/// An encoded event that subscribers have yet to read.
#[derive(Clone, Debug)]
pub(crate) struct Encoded {
    pub(crate) version: u16,
    pub(crate) body: Bytes,
}

type EventRing = FeedRing<Encoded>;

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

impl Subscriptions {
    fn find(&self, id: TypeId) -> Option<&Type> {
        self.types.iter().find(|followed| followed.id == id)
    }
}

/// An event type and its subscribers.
#[derive(Debug)]
struct Type {
    id: TypeId,
    name: &'static str,
    /// All versions that can be decoded as this type.
    versions: Vec<Definition>,
    ring: Arc<EventRing>,
}

impl Type {
    fn reads(&self, ty: &TypeEntry, theirs: &Fingerprint) -> bool {
        let reads = |entry: &Definition| entry.version == ty.version && entry.fingerprint.can_decode(theirs);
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
    /// Adds a subscriber of `E`. Also returns whether this is the first subscription to the type.
    pub(crate) fn add<E: Event>(&self) -> (RingReader<Encoded>, bool) {
        let id = TypeId::of::<E>();
        if let Some(followed) = lock(&self.followed).find(id) {
            return (followed.ring.subscribe(), false);
        }
        // This runs outside of the lock, because it calls the user's `Deserialize`.
        let mut versions = Versions(Vec::new());
        Older::<E>::version::<E>(&mut versions);
        E::older(&mut versions);
        self.add_first(id, E::NAME, versions.0)
    }

    /// Adds a type together with its first subscriber, unless another thread has just added the type.
    fn add_first(
        &self,
        id: TypeId,
        name: &'static str,
        versions: Vec<Definition>,
    ) -> (RingReader<Encoded>, bool) {
        let mut followed = lock(&self.followed);
        if let Some(existing) = followed.find(id) {
            return (existing.ring.subscribe(), false);
        }
        let ring = Arc::new(EventRing::new(BOUND));
        if followed.closed {
            ring.close();
        }
        let reader = ring.subscribe();
        followed.types.push(Type { id, name, versions, ring });
        self.types.store(followed.types.len(), Relaxed);
        (reader, true)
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
            let ring = (followed.ring.subscribers() > 0).then(|| followed.ring.clone());
            delivery.is_followed = true;
            if followed.reads(ty, theirs) {
                delivery.is_readable = true;
                readers.extend(ring);
            } else {
                delivery.has_other_schema |= followed.versions.iter().any(|ours| ours.version == ty.version);
                lagging.extend(ring);
            }
        }
        delivery.is_missed = !lagging.is_empty();
        if readers.is_empty() && lagging.is_empty() {
            return delivery;
        }
        let sized = |body: Bytes| {
            let bytes = OVERHEAD + body.len();
            (Encoded { version: ty.version, body }, bytes)
        };
        let events: Vec<_> = events.map(sized).collect();
        lagging.iter().for_each(|ring| ring.skip(events.len() as u64));
        // `repeat_n` moves the events into the last ring, so they are cloned only if several types read them.
        let copies = repeat_n(events, readers.len());
        let dropped: u64 = readers.iter().zip(copies).map(|(ring, events)| ring.extend(events)).sum();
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
            self.rings().iter().for_each(|ring| ring.skip(count));
        }
    }

    /// Closes all subscriptions because dispatch has exited. Queued events can still be read.
    pub(crate) fn close(&self) {
        lock(&self.followed).closed = true;
        self.rings().iter().for_each(|ring| ring.close());
    }

    /// Returns the rings of all types. They are used without the lock, because a waker may run its subscriber
    /// immediately, which may subscribe again.
    fn rings(&self) -> Vec<Arc<EventRing>> {
        lock(&self.followed).types.iter().map(|followed| followed.ring.clone()).collect()
    }

    /// Returns the queue statistics.
    pub(crate) fn queue(&self) -> Queue {
        let dropped = lock(&self.followed).dropped;
        let unread = self.rings().into_iter().flat_map(|ring| ring.unread_bytes());
        Queue::new("followed", Unit::Bytes, Some(BOUND), unread).dropped(dropped)
    }
}
