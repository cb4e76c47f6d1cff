//! Keeps the events of other kinds from a node that has no use for them. [`Origins`] has the rules.
//!
//! The driver returns the credit of such events itself, so a slow handler does not delay their emitters.
//!
//! [`Origins`]: crate::members::origins::Origins

use super::Driver;
use crate::members::kind::KindTag;
use crate::members::origins::Route;
use crate::message::definitions::{self, namespace};
use crate::queues::mailbox::Item;
use crate::queues::skipped::{QueuedSkip, Skip};
use bytes::Bytes;
use devts_proto::claim::{Claim, EVENT_HEADER, event_at};
use devts_proto::sorted::SortedMap;
use devts_proto::{Life, NodeId};
use std::sync::atomic::Ordering::Relaxed;

#[derive(Debug, Default)]
pub(super) struct Routing {
    /// The number of followed types at the last review of all origins.
    followed_types: usize,
    /// The last item of each origin for which that item is a run of skipped events.
    skipped: SortedMap<Life, QueuedSkip>,
    /// The use that this node has for each origin with [`Route::OtherKind`] that has emitted events.
    usage: SortedMap<Life, Usage>,
    /// Whether an event that this node neither handles nor follows has no effect on it, so that other kinds
    /// need not send such events.
    skips_unhandled: bool,
}

/// The use that a node has had for the events of another kind. It only ever moves down this list, so an
/// origin leaves at most one hole in the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Usage {
    /// No event was handled or followed. Dispatch still gets them, for the `rejected` hook.
    #[default]
    Unhandled,
    /// Dispatch has fallen far behind, so the unhandled events are dropped.
    Dropped,
    /// An event was handled or followed, so the origin waits for dispatch like one of this node's kind.
    Needed,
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
        let route = self.route(origin);
        let usage = (route == Route::OtherKind).then(|| self.usage(origin, &events));
        let len = events.len();
        let mut item = Item::Events { origin, first, count, events, via: Some(via) };
        if route == Route::Handlers || usage == Some(Usage::Needed) {
            return self.pass_in_sequence(origin, item);
        }
        self.engine.consumed(via, len, 0);
        // Half of the budget is left for events that wait for a snapshot.
        let budget = self.core.config.held() / 2;
        let is_queued = route == Route::Subscribers || usage == Some(Usage::Unhandled);
        if is_queued && self.core.mailbox.prepay(&mut item, budget).is_some() {
            return self.pass_in_sequence(origin, item);
        }
        if usage.is_some() {
            self.routing.usage.insert(origin, Usage::Dropped);
        }
        let lagged = if route == Route::Subscribers { count.into() } else { 0 };
        self.skip_events(origin, Skip { last: first + u64::from(count) - 1, lagged });
    }

    /// Returns the use that this node has for an origin of another kind, including its next `events`.
    fn usage(&mut self, origin: Life, events: &[u8]) -> Usage {
        let usage = self.routing.usage.get(&origin).copied().unwrap_or_default();
        if usage != Usage::Needed && self.needs_any(origin, events) {
            self.routing.usage.insert(origin, Usage::Needed);
            return Usage::Needed;
        }
        if usage != Usage::Needed && !self.routing.skips_unhandled && self.may_skip_unhandled() {
            self.routing.skips_unhandled = true;
            self.review_origins();
        }
        usage
    }

    /// Returns whether unhandled events have no effect on this node.
    ///
    /// They have one if the node has a `rejected` hook of its own. They also count as part of a state or a
    /// journal, where a position that is behind would cause a snapshot transfer, or a gap after a crash.
    fn may_skip_unhandled(&self) -> bool {
        let core = &self.core;
        !core.accepts_snapshots && core.log.is_none() && core.has_default_rejected_hook.load(Relaxed)
    }

    /// Returns whether this node has no use for any type that `origin` has announced so far. A type in the
    /// namespace of a handled or followed one counts as used, because its arrival is logged as a mistake.
    fn has_only_unused_types(&self, origin: Life) -> bool {
        let is_used = |name: &str| {
            let is_related = |other: &str| namespace(other) == namespace(name);
            self.core.handled.iter().any(|handled| is_related(&handled.name))
                || self.core.subscribers.follows(is_related)
        };
        let table = self.engine.types_of(origin);
        !table.is_empty() && !definitions::types_in(table).any(|(ty, _)| is_used(&ty.name))
    }

    /// Returns whether a node of this process has the kind of `origin`, and so retains its events. Otherwise
    /// this node may be the only one that can resend them after all nodes of that kind have stopped.
    fn has_sibling_like(&self, origin: Life) -> bool {
        let Some(known) = self.engine.known_of(origin.node) else { return false };
        let address = self.engine.me().address;
        self.engine.view().any(|other| other.address == address && other.kind == known.claim.kind)
    }

    /// Reviews all origins if this member, which has come or gone, is a node of this process.
    pub(super) fn review_sibling(&mut self, member: &Claim) {
        if self.routing.skips_unhandled && member.address == self.engine.me().address {
            self.review_origins();
        }
    }

    /// Returns whether this node handles or follows one of these events.
    fn needs_any(&self, origin: Life, mut events: &[u8]) -> bool {
        let table = self.engine.types_of(origin);
        let is_needed =
            |name: &str| self.is_handled(name) || self.core.subscribers.follows(|other| other == name);
        let mut checked = None;
        while let Some((len, ty)) = event_at(events) {
            if checked.replace(ty) != Some(ty)
                && table.get(usize::from(ty)).is_none_or(|ty| is_needed(&ty.name))
            {
                return true;
            }
            events = events.get(EVENT_HEADER + len..).unwrap_or_default();
        }
        false
    }

    /// Passes a gap to dispatch, unless the events were not wanted anyway.
    pub(super) fn route_gap(&mut self, origin: Life, first: u64, last: u64) {
        match self.known_route(origin) {
            Some(Route::Nowhere) => self.skip_events(origin, Skip::up_to(last)),
            _ => {
                let may_search = !self.follows_expired_gap(origin);
                self.pass_in_sequence(origin, Item::Gap { origin, first, last, may_search });
            }
        }
    }

    /// The engine can report thousands of expired origins at once. A search pauses the handlers and fetches
    /// every donor's state, so only the first of them gets one. Its snapshot usually covers the others.
    fn follows_expired_gap(&self, origin: Life) -> bool {
        let is_expired_gap =
            |item: &Item| matches!(item, Item::Gap { origin, .. } if self.engine.is_expired(*origin));
        self.engine.is_expired(origin) && self.items.iter().any(is_expired_gap)
    }

    /// Notifies dispatch of events of `origin` that it will not get.
    pub(super) fn skip_events(&mut self, origin: Life, skip: Skip) {
        if !self.routing.skipped.get(&origin).is_some_and(|queued| queued.extend(skip)) {
            let skip = QueuedSkip::new(skip);
            self.routing.skipped.insert(origin, skip.clone());
            self.pass(Item::Skipped { origin, skip });
        }
    }

    /// Passes an item that later skipped events of `origin` must not overtake.
    fn pass_in_sequence(&mut self, origin: Life, item: Item) {
        self.routing.skipped.remove(&origin);
        self.pass(item);
    }

    /// Returns the route of events that have arrived.
    fn route(&mut self, origin: Life) -> Route {
        // Events of unknown kind were stored for a departed process of 0.1.0, which had no name. It may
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
            self.review_origins();
        }
    }

    fn review_origins(&mut self) {
        self.core.origins.all().into_iter().for_each(|origin| _ = self.review_origin(origin));
    }

    /// Decides where the events of `origin` go, from what is known about it now. Returns `None` if its kind
    /// is unknown.
    pub(super) fn review_origin(&mut self, origin: Life) -> Option<Route> {
        let route = self.core.origins.classify(origin, self.kind_of(origin)?, self.is_followed(origin));
        match route {
            Route::OtherKind
                if self.routing.skips_unhandled
                    && self.has_only_unused_types(origin)
                    && self.has_sibling_like(origin) =>
            {
                self.engine.ignore_known_types(origin)
            }
            _ => self.engine.ignore(origin, route == Route::Nowhere),
        }
        Some(route)
    }

    fn kind_of(&self, origin: Life) -> Option<KindTag> {
        // Only the type table shows whether a `#` in another kind starts a name. Until the table arrives, an
        // unnamed node assumes that it does not, and so ignores nothing by mistake.
        let tag = if self.core.origins.own().is_named() { KindTag::named } else { KindTag::unnamed };
        let claim = self.engine.known_of(origin.node).map(|known| &known.claim);
        KindTag::in_table(self.engine.types_of(origin))
            .or_else(|| self.core.origins.kind(origin))
            .or_else(|| self.engine.emitter(origin).map(|emitter| KindTag::from_fingerprint(emitter.kind)))
            .or_else(|| claim.filter(|claim| claim.life == origin).map(|claim| tag(&claim.kind)))
    }

    fn is_handled(&self, name: &str) -> bool {
        self.core.handled.iter().any(|handled| handled.name == name)
    }

    /// Returns whether `origin` may emit a type that this node follows and has no handler for.
    fn is_followed(&self, origin: Life) -> bool {
        let table = self.engine.types_of(origin);
        let has_type = |name: &str| definitions::types_in(table).any(|(ty, _)| ty.name == name);
        // An origin whose table has not arrived may have any type.
        self.core.subscribers.follows(|name| !self.is_handled(name) && (table.is_empty() || has_type(name)))
    }

    pub(super) fn forget_route(&mut self, origin: Life) {
        self.core.origins.forget(origin);
        self.routing.skipped.remove(&origin);
        self.routing.usage.remove(&origin);
    }
}
