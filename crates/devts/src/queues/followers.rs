//! The tasks that follow events. Dispatch passes each event on to them at the end of its turn.

use crate::diagnostics::stats::{Queue, Unit};
use crate::event::{Event, Older};
use crate::message::definitions::{Definition, EventType};
use crate::queues::outbox::OVERHEAD;
use crate::shape::Fingerprint;
use crate::sync::feed::FeedQueue;
use crate::sync::lock;
use bytes::Bytes;
use devts_proto::claim::TypeEntry;
use std::any::TypeId;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

/// How many bytes of events wait for each follower.
const BOUND: usize = 4 << 20;

/// An event that waits for its follower.
#[derive(Debug)]
pub(crate) struct Encoded {
    pub(crate) version: u16,
    pub(crate) body: Bytes,
}

pub(crate) type EventQueue = FeedQueue<Encoded>;

/// What [`Followers::push`] has found for one type of events.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delivery {
    /// A type with this name is or was followed.
    pub(crate) is_followed: bool,
    /// One such type can read the events.
    pub(crate) is_readable: bool,
    /// One such type has the same version, but a different schema.
    pub(crate) has_other_schema: bool,
    /// A subscriber got `Lagged` instead of the events.
    pub(crate) is_missed: bool,
}

/// The followers of all events.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    followed: Mutex<Followed>,
    /// How many types are or were followed.
    types: AtomicUsize,
}

#[derive(Debug, Default)]
struct Followed {
    types: Vec<Type>,
    /// Events that slow followers have lost.
    dropped: u64,
    /// The node has no more turns.
    closed: bool,
}

/// A type of events with its followers.
#[derive(Debug)]
struct Type {
    id: TypeId,
    name: &'static str,
    /// All versions that can be read as this type.
    versions: Vec<Definition>,
    followers: Vec<Weak<EventQueue>>,
}

impl Type {
    fn reads(&self, ty: &TypeEntry, theirs: &Fingerprint) -> bool {
        let reads = |of: &Definition| of.version == ty.version && of.fingerprint.reads(theirs);
        self.versions.iter().any(reads)
    }
}

/// Collects the versions that can be read as one type.
struct Versions(Vec<Definition>);

impl<E: Event> Older<E> for Versions {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        self.0.push(Definition::of(&EventType::of::<O>()));
    }
}

impl Followers {
    /// Adds a follower of `E`. Returns its queue, and whether the type is new here.
    pub(crate) fn add<E: Event>(&self) -> (Arc<EventQueue>, bool) {
        let (id, queue) = (TypeId::of::<E>(), Arc::new(FeedQueue::new(BOUND)));
        let is_known = |followed: &Followed| followed.types.iter().any(|of| of.id == id);
        let known = is_known(&lock(&self.followed));
        // Without the lock, because this calls the user's `Deserialize`.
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
            followed.types.push(Type { id, name: E::NAME, versions: versions.0, followers: Vec::new() });
            self.types.store(followed.types.len(), Relaxed);
        }
        let of = followed.types.iter_mut().find(|of| of.id == id).expect("it is added above");
        of.followers.retain(|follower| follower.strong_count() > 0);
        of.followers.push(Arc::downgrade(&queue));
        (queue, is_new)
    }

    /// How many types are or were followed.
    #[inline]
    pub(crate) fn types(&self) -> usize {
        self.types.load(Relaxed)
    }

    /// Passes events of one type on. Subscribers of that name which cannot read them get `Lagged` instead.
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
            let subscribers = followed.followers.iter().filter_map(Weak::upgrade);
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

    /// Whether the name of a type that is or was followed matches the predicate.
    pub(crate) fn follows(&self, matches: impl Fn(&str) -> bool) -> bool {
        lock(&self.followed).types.iter().any(|followed| matches(followed.name))
    }

    /// This node will not handle some events, whose types are unknown: its state contains them, or they are lost.
    pub(crate) fn skip(&self, count: u64) {
        if count > 0 && self.types() > 0 {
            self.each().iter().for_each(|follower| follower.skip(count));
        }
    }

    /// Ends all feeds once they are read, because the node has no more turns.
    pub(crate) fn close(&self) {
        lock(&self.followed).closed = true;
        self.each().iter().for_each(|follower| follower.close());
    }

    fn each(&self) -> Vec<Arc<EventQueue>> {
        lock(&self.followed).types.iter().flat_map(|of| &of.followers).filter_map(Weak::upgrade).collect()
    }

    /// The queue lengths for the statistics.
    pub(crate) fn queue(&self) -> Queue {
        let dropped = lock(&self.followed).dropped;
        Queue::new("followed", Unit::Bytes, Some(BOUND), self.each().iter().map(|of| of.bytes()))
            .dropped(dropped)
    }
}
