//! Which origins a node takes events from: [`Builder::events_from`](crate::Builder::events_from), and the
//! separation of nodes that differ only in their name.
//!
//! The unit is the origin, never the event type, because an origin has one sequence for all its types and an
//! event history cannot have holes. A node therefore has either an origin's events or only its position.

use crate::members::kind::KindTag;
use crate::sync::lock;
use devts_proto::Life;
use devts_proto::claim::GUEST;
use devts_proto::sorted::SortedMap;
use std::sync::Mutex;

/// Where the events of an origin go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// To handlers, subscribers and the journal.
    Handlers,
    /// As for `Handlers`, but the origin is of another kind. Its emitters wait for dispatch only once it has
    /// emitted an event that this node handles or follows.
    OtherKind,
    /// The origin is ignored, except by subscribers of types that this node has no handler for.
    Subscribers,
    /// The origin is ignored.
    Nowhere,
}

impl Route {
    /// Returns whether the node's state is independent of the origin's events.
    pub(crate) fn is_ignored(self) -> bool {
        matches!(self, Route::Subscribers | Route::Nowhere)
    }
}

/// The origins whose kind is known. An origin of unknown kind is not ignored.
///
/// Only the driver changes the table, and it does so before it passes an origin's items to dispatch. An
/// origin's kind never changes, so an ignored origin stays ignored.
#[derive(Debug)]
pub(crate) struct Origins {
    own: KindTag,
    /// The argument of `events_from`, or `None` if the node accepts every kind.
    accepted: Option<Vec<KindTag>>,
    known: Mutex<SortedMap<Life, (KindTag, Route)>>,
}

impl Origins {
    pub(crate) fn new(own: KindTag, events_from: Option<&[&str]>) -> Origins {
        let accepted = events_from.map(|kinds| kinds.iter().map(|kind| KindTag::unnamed(kind)).collect());
        Origins { own, accepted, known: Mutex::default() }
    }

    /// Returns the tag of this node's kind.
    pub(crate) fn own(&self) -> KindTag {
        self.own
    }

    /// Records the kind of an origin, and returns the route of its events. `is_followed` says whether the
    /// origin has a type that this node follows and has no handler for.
    pub(crate) fn classify(&self, origin: Life, kind: KindTag, is_followed: bool) -> Route {
        let route = self.route_for(kind, is_followed);
        lock(&self.known).insert(origin, (kind, route));
        route
    }

    /// Like [`Self::classify`], but records nothing.
    pub(crate) fn route_for(&self, kind: KindTag, is_followed: bool) -> Route {
        // A guest is a tool that an operator runs, and what it emits is meant for whichever node handles it.
        let is_guest = |kind: KindTag| kind.is_same_kind(KindTag::unnamed(GUEST));
        if kind.is_same_kind(self.own) || is_guest(kind) {
            return Route::Handlers;
        }
        let is_namesake = kind.differs_only_in_name(self.own);
        let is_accepted = match &self.accepted {
            Some(accepted) => accepted.iter().any(|accepted| accepted.is_same_kind(kind)),
            None => !is_namesake,
        };
        match is_accepted {
            // No emitter waits for a guest in the first place.
            true if is_guest(self.own) => Route::Handlers,
            true => Route::OtherKind,
            false if is_followed && !is_namesake => Route::Subscribers,
            false => Route::Nowhere,
        }
    }

    pub(crate) fn kind(&self, origin: Life) -> Option<KindTag> {
        lock(&self.known).get(&origin).map(|(kind, _)| *kind)
    }

    /// Returns the route of an origin, or `None` if its kind is unknown.
    pub(crate) fn route(&self, origin: Life) -> Option<Route> {
        lock(&self.known).get(&origin).map(|(_, route)| *route)
    }

    pub(crate) fn is_ignored(&self, origin: Life) -> bool {
        self.route(origin).is_some_and(Route::is_ignored)
    }

    /// Returns whether an origin is an ignored node of this node's type. The two may be generic over
    /// different types, so their schemas need not agree.
    pub(crate) fn is_ignored_namesake(&self, origin: Life) -> bool {
        let known = lock(&self.known).get(&origin).copied();
        known.is_some_and(|(kind, route)| route.is_ignored() && kind.differs_only_in_name(self.own))
    }

    pub(crate) fn all(&self) -> Vec<Life> {
        lock(&self.known).keys().copied().collect()
    }

    pub(crate) fn ignored(&self) -> Vec<Life> {
        let known = lock(&self.known);
        known.iter().filter(|(_, (_, route))| route.is_ignored()).map(|(origin, _)| *origin).collect()
    }

    pub(crate) fn forget(&self, origin: Life) {
        lock(&self.known).remove(&origin);
    }
}
