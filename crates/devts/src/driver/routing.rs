//! Keeps the events of other kinds from a node that has no use for them. [`Origins`] has the rules.
//!
//! The driver returns the credit of such events itself, so a slow handler does not delay their emitters.
//!
//! [`Origins`]: crate::members::origins::Origins

use super::Driver;
use crate::members::kind::KindTag;
use crate::members::origins::{Route, Uses};
use crate::message::definitions;
use crate::queues::mailbox::Item;
use crate::queues::skipped::SkippedEvents;
use bytes::Bytes;
use devts_proto::{Life, NodeId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Routing {
    /// The number of followed types at the last review of all origins.
    followed_types: usize,
    /// The last item of each origin for which that item is a run of skipped events.
    skipped: BTreeMap<Life, SkippedEvents>,
}

impl Driver {
    /// Passes received events to dispatch, or skips them.
    pub(super) fn route_events(
        &mut self,
        origin: Life,
        (first, count): (u64, u32),
        events: Bytes,
        via: NodeId,
    ) {
        let len = events.len();
        let mut item = Item::Events { origin, first, count, events, via: Some(via) };
        let route = self.route(origin);
        if matches!(route, Route::Handlers | Route::Subscribers) {
            return self.pass_in_sequence(origin, item);
        }
        self.engine.consumed(via, len, 0);
        // The `rejected` hook reports events without a handler, so they are dropped only if dispatch is far
        // behind. Half of the budget is left for events that wait for a snapshot.
        let budget = self.core.config.held() / 2;
        if route == Route::Unhandled && self.core.mailbox.prepay(&mut item, budget).is_some() {
            return self.pass_in_sequence(origin, item);
        }
        self.skip_events(origin, first + u64::from(count) - 1);
    }

    /// Passes a gap to dispatch, unless the events were not wanted anyway.
    pub(super) fn route_gap(&mut self, origin: Life, first: u64, last: u64) {
        match self.known_route(origin) {
            Some(Route::Nowhere) => self.skip_events(origin, last),
            _ => self.pass_in_sequence(origin, Item::Gap { origin, first, last }),
        }
    }

    /// Notifies dispatch that it will not get the events of `origin` up to `last`, and does not need them.
    pub(super) fn skip_events(&mut self, origin: Life, last: u64) {
        if !self.routing.skipped.get(&origin).is_some_and(|events| events.extend(last)) {
            let events = SkippedEvents::up_to(last);
            self.routing.skipped.insert(origin, events.clone());
            self.pass(Item::Skipped { origin, events });
        }
    }

    /// Passes an item that later skipped events of `origin` must not overtake.
    fn pass_in_sequence(&mut self, origin: Life, item: Item) {
        self.routing.skipped.remove(&origin);
        self.pass(item);
    }

    /// Returns the route of events that have arrived.
    fn route(&mut self, origin: Life) -> Route {
        // Events of unknown kind come from a departed process of the last release, which had no name. It may
        // have been of this node's type, and a named node must not apply its events then.
        let fallback = if self.core.origins.own().is_named() { Route::Nowhere } else { Route::Handlers };
        self.known_route(origin).unwrap_or(fallback)
    }

    fn known_route(&mut self, origin: Life) -> Option<Route> {
        self.core.origins.route(origin).or_else(|| self.review_origin(origin))
    }

    /// Reviews all origins if the node has subscribed to another type.
    #[inline]
    pub(super) fn review_subscriptions(&mut self) {
        let followed_types = self.core.subscribers.types();
        if std::mem::replace(&mut self.routing.followed_types, followed_types) != followed_types {
            self.core.origins.all().into_iter().for_each(|origin| _ = self.review_origin(origin));
        }
    }

    /// Decides where the events of `origin` go, from what is known about it now. Returns `None` if its kind is
    /// unknown.
    pub(super) fn review_origin(&mut self, origin: Life) -> Option<Route> {
        let route = self.core.origins.classify(origin, self.kind_of(origin)?, self.uses_of(origin));
        self.engine.ignore(origin, route == Route::Nowhere);
        Some(route)
    }

    fn kind_of(&self, origin: Life) -> Option<KindTag> {
        // Only the type table shows whether a `#` in another kind starts a name. Until the table arrives, an
        // unnamed node assumes that it does not, and so ignores nothing by mistake.
        let tag = if self.core.origins.own().is_named() { KindTag::named } else { KindTag::unnamed };
        let claim = self.engine.known_of(origin.node).map(|known| &known.claim);
        KindTag::in_table(self.engine.types_of(origin))
            .or_else(|| self.core.origins.kind(origin))
            .or_else(|| claim.filter(|claim| claim.life == origin).map(|claim| tag(&claim.kind)))
    }

    fn uses_of(&self, origin: Life) -> Uses {
        let is_handled = |name: &str| self.core.handled.iter().any(|handled| handled.name == name);
        let table = self.engine.types_of(origin);
        let has_type = |name: &str| definitions::types_in(table).any(|(ty, _)| ty.name == name);
        // An origin whose table has not arrived may have any type.
        let may_have_type = |name: &str| table.is_empty() || has_type(name);
        Uses {
            handles: definitions::types_in(table).any(|(ty, _)| is_handled(&ty.name)),
            follows: self.core.subscribers.follows(|name| !is_handled(name) && may_have_type(name)),
        }
    }

    pub(super) fn forget_route(&mut self, origin: Life) {
        self.core.origins.forget(origin);
        self.routing.skipped.remove(&origin);
    }
}
