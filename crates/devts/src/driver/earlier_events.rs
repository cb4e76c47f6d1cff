//! Decides which events are a gap, among those that precede a join or whose emitter has expired.
//!
//! The first node of a kind skips the events before its join, and its state counts as containing them. A node
//! that starts empty in place of an earlier one is missing their effects. The events that it needs are
//! therefore a gap unless the members can rule out an earlier node.

use super::Driver;
use crate::members::kind::KindTag;
use crate::members::origins::Route;
use crate::node_core::Core;
use devts_proto::Life;
use devts_proto::claim::Vector;
use devts_proto::emitter::Emitter;
use devts_proto::member::{Known, State};
use devts_proto::sorted::SortedSet;
use std::time::Duration;

/// Returns whether a node would have handled or followed one of the events of an emitter.
pub(crate) fn needs_events_of(core: &Core, emitter: &Emitter) -> bool {
    let is_followed = core.subscribers.follows(|name| emitter.may_have_emitted(name));
    match core.origins.route_for(KindTag::from_fingerprint(emitter.kind), is_followed) {
        Route::Nowhere => false,
        _ => is_followed || core.handled.iter().any(|handled| emitter.may_have_emitted(&handled.name)),
    }
}

impl Driver {
    /// Returns the origins in `baseline` that may have emitted an event that this node needs.
    pub(super) fn needed_origins(&self, baseline: &Vector) -> SortedSet<Life> {
        let is_needed = |(origin, last): &(&Life, &u64)| {
            **last > 0
                && !self.core.origins.is_ignored(**origin)
                && !self.engine.are_events_irrelevant(**origin, **last)
        };
        baseline.iter().filter(is_needed).map(|(origin, _)| *origin).collect()
    }

    /// Returns the forgotten origins in a snapshot whose events this node does not need. Dispatch reports no
    /// gaps of these origins, so a needed origin must stay listed until the engine forgets it again.
    pub(super) fn forgotten_origins(&self, snapshot: &Vector) -> Vec<Life> {
        let is_irrelevant = |(origin, last): &(&Life, &u64)| {
            self.engine.is_forgotten(**origin) && !self.engine.needs_events(**origin, **last)
        };
        snapshot.iter().filter(is_irrelevant).map(|(origin, _)| *origin).collect()
    }

    /// Returns whether a node of this kind may have had a state before this node's join.
    pub(super) fn may_have_predecessor(&self, baseline: &Vector, needed: &SortedSet<Life>) -> bool {
        // A node that has stepped aside is not ready. As long as it is a member, the joiner waits for it.
        let may_have_state = |known: &Known| known.claim.ready || known.state != State::Alive;
        let is_replica = |origin: &Life| {
            self.core.origins.kind(*origin).is_some_and(|kind| kind.is_same_kind(self.core.origins.own()))
        };
        let has_earlier_process = !self.engine.was_away();
        has_earlier_process
            || self.known_replicas().any(may_have_state)
            || needed.iter().any(is_replica)
            || self.may_have_forgotten_nodes(baseline)
    }

    /// Returns the other current and former members of this node's kind.
    fn known_replicas(&self) -> impl Iterator<Item = &Known> {
        self.engine.known().filter(|known| known.claim.kind == self.engine.me().kind)
    }

    /// Returns whether the cluster is older than its members' memory. They forget a node after
    /// `forget_after`, and when they all restart. Boot numbers are wall-clock times.
    fn may_have_forgotten_nodes(&self, baseline: &Vector) -> bool {
        let Some(oldest_member) = self.engine.known().map(|known| known.claim.life.boot).min() else {
            return false;
        };
        let emitters = self.engine.emitters().map(|emitter| emitter.origin);
        let has_older_process =
            emitters.chain(baseline.keys().copied()).any(|life| life.boot < oldest_member);
        let age = self.core.runtime.wall().saturating_sub(Duration::from_micros(oldest_member));
        has_older_process || age > self.core.config.engine.forget_after
    }
}
