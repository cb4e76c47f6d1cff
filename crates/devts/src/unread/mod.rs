//! What a replica has received from another release of its program, but could not read.
//!
//! This data is a part of the state: it is stored in checkpoints and sent in snapshots, so it survives until
//! some release can read it. Each event of a state's event set is in one of three conditions:
//!
//! - *kept*: no handler has run, and the event is here in its encoded form;
//! - *partial*: the state may be missing some of its effect, and only another state can supply that;
//! - *complete*: all others.
//!
//! A kept event is handled later, so it must be dropped as soon as the state may contain any of its effect.
//! These events are not gaps of the event set, because a state with a gap has nothing of them to lose.

mod encoding;
#[cfg(test)]
mod tests;

use crate::event_set::{Gap, Gaps};
use bytes::Bytes;
use devts_proto::Life;
use serde::{Deserialize, Serialize};

/// The bound on the kept events, in bytes. Further events are recorded as partial.
pub(crate) const MAX_KEPT_BYTES: usize = 32 << 20;
/// The bound on the kept states. The one with the fewest events is dropped.
const MAX_KEPT_STATES: usize = 4;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Unread {
    /// In the order of their arrival.
    events: Vec<KeptEvent>,
    /// The sum of [`KeptEvent::size`].
    bytes: usize,
    partial: Gaps,
    /// Formerly kept events, in a node that depends on their order. A state that has handled them in time is
    /// preferred, but they count as complete.
    late: Gaps,
    states: Vec<KeptState>,
    /// For how many hours replicas have run since anything was added. A wrong wall clock cannot affect it.
    pub(crate) idle_hours: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KeptEvent {
    #[serde(with = "encoding::life")]
    pub(crate) origin: Life,
    pub(crate) number: u64,
    pub(crate) name: String,
    pub(crate) version: u16,
    pub(crate) codec: u8,
    pub(crate) fingerprint: u64,
    pub(crate) body: Bytes,
    /// Whether this process has found that it cannot read the event.
    #[serde(skip)]
    pub(crate) is_tried: bool,
}

impl KeptEvent {
    pub(crate) fn range(&self) -> Gap {
        Gap { origin: self.origin, first: self.number, last: self.number }
    }

    /// Estimates the memory that the event needs.
    fn size(&self) -> usize {
        128 + self.name.len() + self.body.len()
    }
}

/// The original of a state that was read only in part. It is merged by the first release that can read it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KeptState {
    /// The events that are complete in it.
    pub(crate) complete: Gaps,
    pub(crate) bytes: Bytes,
    /// Whether this process has found that it cannot read all of the state.
    #[serde(skip)]
    pub(crate) is_tried: bool,
}

/// Summarizes what a replica has left unread. Each field is the [rank](Gaps::rank) of a set of events, or 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnreadRank {
    pub(crate) kept: u64,
    pub(crate) partial: u64,
    /// The partial events that no kept state has either.
    pub(crate) uncovered: u64,
    pub(crate) late: u64,
}

impl UnreadRank {
    /// Returns a key that is lower for a more complete replica.
    ///
    /// A merge leaves a key that is no higher than the donor's, so repairs end with equal records. Without a
    /// merge, kept events are better than partial ones, because they still have all their data.
    pub(crate) fn key(self, can_merge: bool) -> [u64; 3] {
        if can_merge {
            [self.kept, self.uncovered, self.partial]
        } else {
            [self.partial, self.kept, self.late]
        }
    }
}

impl Unread {
    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty() && self.partial.is_empty() && self.late.is_empty() && self.states.is_empty()
    }

    pub(crate) fn partial(&self) -> &Gaps {
        &self.partial
    }

    pub(crate) fn events(&self) -> &[KeptEvent] {
        &self.events
    }

    pub(crate) fn kept(&self) -> Gaps {
        self.events.iter().map(KeptEvent::range).collect()
    }

    /// Returns the partial events that no kept state has either, so that no release can complete them.
    pub(crate) fn uncovered(&self) -> Gaps {
        self.states.iter().fold(self.partial.clone(), |rest, kept| rest.without(&kept.complete))
    }

    /// Returns the number of events that are not complete, or that of the kept states if it is greater.
    pub(crate) fn count(&self) -> u64 {
        self.partial.count().saturating_add(self.events.len() as u64).max(self.states.len() as u64)
    }

    /// Keeps an event. Returns `false` if there is no room for it.
    pub(crate) fn keep(&mut self, event: KeptEvent) -> bool {
        let has_room = self.bytes.saturating_add(event.size()) <= MAX_KEPT_BYTES;
        if has_room {
            self.bytes += event.size();
            self.events.push(event);
        } else {
            self.partial.add(event.range());
        }
        has_room
    }

    pub(crate) fn take_events(&mut self) -> Vec<KeptEvent> {
        self.bytes = 0;
        std::mem::take(&mut self.events)
    }

    pub(crate) fn add_partial(&mut self, events: Gap) {
        self.partial.add(events);
    }

    pub(crate) fn add_late(&mut self, events: Gap) {
        self.late.add(events);
    }

    /// Records that the state to which this belongs, and which contains `events`, was read only in part.
    pub(crate) fn read_in_part(&mut self, events: &Gaps, original: Option<Bytes>) {
        let handled = events.without(&self.kept());
        let complete = handled.without(&self.partial);
        self.states.extend(original.map(|bytes| KeptState { complete, bytes, is_tried: true }));
        self.partial = handled;
        self.idle_hours = 0;
    }

    /// Returns the index and the bytes of a kept state that this process has not tried to read yet.
    pub(crate) fn next_untried_state(&mut self) -> Option<(usize, Bytes)> {
        let (index, state) = self.states.iter_mut().enumerate().find(|(_, state)| !state.is_tried)?;
        state.is_tried = true;
        Some((index, state.bytes.clone()))
    }

    /// Records that the kept state with this index has been merged in full.
    pub(crate) fn state_merged(&mut self, index: usize) {
        let KeptState { complete, .. } = self.states.remove(index);
        self.partial = self.partial.without(&complete);
        self.drop_events_in(&complete);
    }

    /// Adopts the record of a restored state. Our kept states stay, because they can be the only copies.
    pub(crate) fn restored(&mut self, theirs: Unread) {
        let ours = std::mem::replace(self, theirs);
        self.states.splice(0..0, ours.states);
    }

    /// Adds the record of a merged state. The two sets are the events that each state contained before.
    pub(crate) fn merged(&mut self, our_events: &Gaps, mut theirs: Unread, their_events: &Gaps) {
        let ages = [&*self, &theirs].into_iter().filter(|side| !side.is_empty()).map(|side| side.idle_hours);
        self.idle_hours = ages.min().unwrap_or(0);
        let we_handled = our_events.without(&self.kept());
        let they_handled = their_events.without(&theirs.kept());
        let mut partial = self.partial.without(&they_handled.without(&theirs.partial));
        // `add` bounds the number of ranges, which would otherwise grow for as long as two releases run.
        theirs
            .partial
            .without(&we_handled.without(&self.partial))
            .iter()
            .for_each(|events| partial.add(events));
        self.partial = partial;
        self.drop_events_in(&they_handled);
        theirs.drop_events_in(our_events);
        theirs.events.into_iter().for_each(|event| _ = self.keep(event));
        self.states.append(&mut theirs.states);
    }

    fn drop_events_in(&mut self, handled: &Gaps) {
        self.events.retain(|event| !handled.overlaps(event.range()));
        self.bytes = self.events.iter().map(KeptEvent::size).sum();
    }

    /// Drops the kept states that others make redundant. Returns `false` if the bound has cost another.
    ///
    /// One stays even if no event is partial, because a release can also fill a new field from old events.
    pub(crate) fn prune_states(&mut self) -> bool {
        self.states.sort_by_key(|state| state.complete.count());
        let mut covered = Gaps::default();
        let mut needed = Vec::new();
        while let Some(state) = self.states.pop() {
            if needed.is_empty() || !state.complete.without(&covered).is_empty() {
                covered.extend(state.complete.iter());
                needed.push(state);
            }
        }
        let fits = needed.len() <= MAX_KEPT_STATES;
        self.states = needed.into_iter().take(MAX_KEPT_STATES).rev().collect();
        fits
    }

    /// Returns whether restoring a state with the record `theirs` would lose a part of `our_events`.
    pub(crate) fn would_lose(&self, our_events: &Gaps, theirs: &Unread, can_merge: bool) -> bool {
        let among_ours = |events: Gaps| events.count() - events.without(our_events).count();
        let lost = among_ours(theirs.partial.without(&self.partial));
        let kept_by_them = theirs.kept().without(&self.kept());
        if can_merge {
            return lost > 0 || among_ours(kept_by_them) > 0;
        }
        // The handlers of these events would run a second time, and after those of later events.
        let repeated = among_ours(kept_by_them.without(&self.partial));
        // Two partial states that refused each other would never become equal, so the smaller loss wins.
        repeated > 0 || lost > self.partial.without(&theirs.partial).count()
    }

    pub(crate) fn rank(&self) -> UnreadRank {
        let rank = |events: &Gaps| if events.is_empty() { 0 } else { events.rank() };
        UnreadRank {
            kept: rank(&self.kept()),
            partial: rank(&self.partial),
            uncovered: rank(&self.uncovered()),
            late: rank(&self.late),
        }
    }
}
