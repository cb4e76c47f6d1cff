//! Decides whether to restore a donor's snapshot.
//!
//! Restoring overwrites this node's state, so any event that is applied here but missing from the snapshot
//! would be lost. The states themselves are opaque, so the decision compares their event sets:
//!
//! - An *origin* is one incarnation (process) of a node. It numbers its events from 1.
//! - The *event set* of a state is a version vector minus its *gaps*. It contains the events of each origin
//!   up to that origin's *position*, except for ranges that were given up as lost.
//! - *Missed* events are those that normal replication will never deliver to this node: they were emitted
//!   before it joined, or no member retains them any more. Only a snapshot can supply them.
//! - The *join baseline* is the version vector of the events that were emitted before this node joined.
//!   Replication to this node starts after the baseline.
//! - A *search* is one attempt to obtain missed events, started by a join or by a gap. The node requests a
//!   snapshot from one donor after another, and may restore several in turn if later ones are more complete.

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::event_set::{EventSet, Gap};
use crate::unread::Unread;
use devts_proto::Life;
use devts_proto::claim::Vector;

impl Dispatch {
    /// Returns the events that this node's state contains, plus every event that this process has emitted.
    /// Ignored origins are left out.
    pub(in crate::dispatch) fn local_events(&self) -> EventSet {
        let mut local = self.without_ignored(self.event_set.clone());
        local.listed.extend(self.life.map(|life| (life, self.core.outbox().count())));
        local
    }

    /// Returns the events of a set on which this node's state depends.
    pub(in crate::dispatch) fn without_ignored(&self, mut events: EventSet) -> EventSet {
        for origin in self.core.origins.ignored() {
            events.listed.remove(&origin);
            events.gaps.forget(origin);
        }
        events
    }

    /// Returns the missed events that this node has not yet applied or skipped: those emitted before it
    /// joined (up to the join baseline), and those in the gap for which it is currently requesting snapshots.
    pub(super) fn missed_events(&self) -> impl Iterator<Item = Gap> {
        let unapplied = |origin: Life, last: u64| Gap::between(origin, self.event_set.last(origin), last);
        let baseline = self.transfer.join.baseline.iter();
        let baseline = baseline.filter(|(origin, _)| !self.core.origins.is_ignored(**origin));
        let before_join = baseline.filter_map(move |(origin, last)| unapplied(*origin, *last));
        let search_gap = self.transfer.search.as_ref().and_then(Search::gap);
        before_join.chain(search_gap.and_then(|gap| unapplied(gap.origin, gap.last)))
    }

    /// Returns whether this node has a state, and has either applied or skipped all missed events.
    pub(in crate::dispatch) fn has_events_before_join(&self) -> bool {
        self.has_state() && self.missed_events().next().is_none()
    }

    /// Returns whether the state has neither missed events nor gaps. Gaps of departed origins that the
    /// cluster no longer tracks are ignored.
    pub(super) fn is_complete(&self) -> bool {
        self.has_events_before_join()
            && self.newer_replicas().is_empty()
            && !self.event_set.gaps.iter().any(|gap| self.event_set.is_recent(&gap))
    }

    /// Returns whether it is still worth requesting a snapshot from `donor`, after another donor's snapshot
    /// has been restored.
    ///
    /// When filling a gap, every donor is worth trying while any part of that gap is missing. During a join,
    /// a donor is tried only if it emitted some of the missing events itself.
    pub(super) fn may_have_more(&self, donor: Life, purpose: Purpose) -> bool {
        match purpose {
            Purpose::Gap(gap) => {
                self.event_set.missing(gap.origin, gap.last).any(|missing| missing.last >= gap.first)
            }
            Purpose::Repair | Purpose::Generation | Purpose::Lineage => false,
            Purpose::Join => self.event_set.gaps.iter().any(|missing| missing.origin == donor),
        }
    }

    /// Returns whether a donor's snapshot, which contains the events in `snapshot`, should overwrite this
    /// node's state.
    ///
    /// The snapshot must be both:
    ///
    /// 1. **Safe**: it contains every event that this node has applied or emitted, so nothing is lost.
    /// 2. **Useful**: it contains an event that this node cannot get through normal replication. Being ahead
    ///    is not enough, because the events in flight will arrive anyway and should run their handlers.
    ///
    /// A snapshot is also useful if it `has_wanted_lineage`. Whether it may replace this node's
    /// [lineages](super::lineages) has been checked before.
    ///
    /// In both conditions, an event that a state has left `unread` counts for less than a complete one.
    ///
    /// For example, this node has events 1 to 5 of origin A and has missed 6 to 8:
    ///
    /// | snapshot | result |
    /// |---|---|
    /// | A: 1 to 7 | restored, because it supplies 6 and 7 |
    /// | A: 1 to 5, and newer events of a live member B | not useful |
    /// | A: 1 to 9, with a gap at 3 | not safe |
    ///
    /// If a snapshot has already been restored during the current join or gap repair,
    /// [`Self::improves_on_restored`] decides instead.
    pub(super) fn is_better(&self, snapshot: &EventSet, unread: &Unread, has_wanted_lineage: bool) -> bool {
        let local = self.local_events();
        let can_merge = self.hooks.merge;
        if !unread.is_empty() && self.unread.would_lose(&local.ranges(), unread, can_merge) {
            return false;
        }
        if let Some(original) = self.transfer.search.as_ref().and_then(|search| search.replaced.as_ref()) {
            return self.improves_on_restored(snapshot, original);
        }
        let is_safe = !snapshot.is_missing_any_of(&local);
        let is_useful = local.is_missing_any_of(&self.without_events_in_flight(snapshot, &local))
            || self.may_be_repaired_by(unread)
            || has_wanted_lineage;
        is_safe && is_useful
    }

    /// Equally incomplete states can still differ, so the donor's is preferred. That does not apply if this
    /// node would only handle the same kept events again.
    fn may_be_repaired_by(&self, theirs: &Unread) -> bool {
        let key = |unread: &Unread| unread.rank().key(self.hooks.merge);
        !self.unread.is_empty()
            && key(theirs) <= key(&self.unread)
            && (theirs.count() < self.unread.count() || !self.has_handler_for_any(theirs.events()))
    }

    /// Returns whether `snapshot` should replace a snapshot that was just restored from another donor.
    ///
    /// `original` is the set of events that this node's own state contained before the first restore. No
    /// handler has run since, so the current state is only a copy of another member's. Overwriting the copy
    /// cannot destroy data, so `snapshot` only has to contain the events in `original` to be safe.
    fn improves_on_restored(&self, snapshot: &EventSet, original: &EventSet) -> bool {
        let restored = &self.without_ignored(self.event_set.clone());
        // `count` is the total number of missing events, not the number of ranges.
        let has_fewer_gaps = snapshot.gaps.count() < restored.gaps.count();
        // A late response can be older than the restored snapshot, and have fewer gaps only for that reason.
        // Positions must never move backwards, because the engine already discards the events below them.
        let is_up_to_date = snapshot.dominates(restored);
        has_fewer_gaps && is_up_to_date && !snapshot.is_missing_any_of(original)
    }

    /// Returns `snapshot` without the events that normal replication will still deliver to this node.
    ///
    /// The position of each origin is capped at its last missed event, or at its position in `local` if none
    /// of its events were missed. Any remaining event that is not in `local` is therefore either a missed
    /// event or lies in a local gap.
    fn without_events_in_flight(&self, snapshot: &EventSet, local: &EventSet) -> EventSet {
        let view = self.core.views.view();
        let last_missed: Vector = self.missed_events().map(|gap| (gap.origin, gap.last)).collect();
        let mut capped = self.without_ignored(snapshot.clone());
        for (origin, position) in &mut capped.listed {
            // During a join, the position of an origin that is no longer a member is not capped. The cluster
            // may have stopped tracking that origin, in which case its events are not in the join baseline
            // and will never be sent.
            let is_member = || view.member(origin.node).is_some_and(|member| member.life() == *origin);
            if self.joined || is_member() {
                let cap = last_missed.get(origin).copied().unwrap_or(local.last(*origin));
                *position = cap.min(*position);
            }
        }
        capped
    }
}
