//! Tracks which events a state contains, so that two states can be compared and merged.
//!
//! An *origin* is a process that emits events, and its *position* is the highest sequence number that has
//! been applied or skipped. Some time after an origin has departed, the cluster stops tracking it, and it is
//! then called *forgotten*.

mod gaps;
mod generation;
mod lineage;

pub use gaps::Gap;
pub(crate) use gaps::Gaps;
pub use generation::Generation;
pub(crate) use lineage::{Lineage, describes_lineage};

use bytes::Bytes;
use devts_proto::claim::Vector;
use devts_proto::history::Forgotten;
use devts_proto::{Life, NodeId};

/// Returns whether `origin` is a *marker*, which stands for a [`Generation`] or a [`Lineage`] and not for a
/// process. It has a reserved node id and no events. Snapshots and checkpoints carry it like any other
/// origin.
pub(crate) fn is_marker(origin: Life) -> bool {
    Generation::is_marker(origin) || describes_lineage(origin)
}

fn marker(node: u64, boot: u64) -> Life {
    Life { node: NodeId::new(node).expect("the reserved ids are nonzero"), boot }
}

/// A set of events, represented as a version vector minus a set of gaps.
///
/// For each origin, the set contains every event up to the origin's position, except those in `gaps`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventSet {
    /// The positions of the origins that the cluster still tracks.
    pub(crate) listed: Vector,
    /// The positions of origins that the cluster has forgotten. Disjoint from `listed`.
    pub(crate) forgotten: Forgotten,
    pub(crate) gaps: Gaps,
}

impl EventSet {
    /// Splits a received or stored snapshot into its event set and the encoded state. Returns `None` if it is
    /// malformed.
    pub(crate) fn split(vector: Vector, encoded: Bytes) -> Option<(EventSet, Bytes)> {
        let (gaps, state) = Gaps::split(encoded)?;
        Some((EventSet { listed: vector, gaps, ..EventSet::default() }, state))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.forgotten.is_empty()
    }

    /// Returns the processes that the set knows of.
    pub(crate) fn origins(&self) -> impl Iterator<Item = Life> {
        let origins = self.listed.keys().copied().chain(self.forgotten.in_order().map(|(origin, _)| origin));
        origins.filter(|origin| !is_marker(*origin))
    }

    /// Returns the position of `origin`, or 0 if it is unknown.
    pub(crate) fn last(&self, origin: Life) -> u64 {
        self.listed.get(&origin).copied().or_else(|| self.forgotten.get(origin)).unwrap_or(0)
    }

    /// Like [`Self::last`], but also moves a forgotten origin back to `listed`. The origin may have
    /// reconnected and be resending old events.
    pub(crate) fn position(&mut self, origin: Life) -> u64 {
        if let Some(last) = self.listed.get(&origin) {
            return *last;
        }
        let Some(last) = self.forgotten.remove(origin) else { return 0 };
        self.listed.insert(origin, last);
        last
    }

    /// Raises the position of `origin` to at least `last`. Returns the previous position.
    pub(crate) fn advance(&mut self, origin: Life, last: u64) -> u64 {
        let known = self.position(origin);
        self.listed.insert(origin, last.max(known));
        known
    }

    /// Moves a departed `origin` to the table of forgotten origins, with a position of at least `last`. That
    /// table is bounded, and the gaps of an origin are dropped when the origin is evicted from it.
    pub(crate) fn forget(&mut self, origin: Life, last: u64) {
        if is_marker(origin) {
            self.listed.insert(origin, 0); // a release that does not know the marker lists it as departed
            return;
        }
        let last = last.max(self.last(origin));
        self.listed.remove(&origin);
        if let Some(evicted) = self.forgotten.insert(origin, last) {
            self.gaps.forget(evicted);
        }
    }

    /// Returns whether the cluster still tracks the origin of `gap`. Gaps of forgotten origins only matter
    /// when states are compared.
    pub(crate) fn is_recent(&self, gap: &Gap) -> bool {
        self.listed.contains_key(&gap.origin)
    }

    /// Returns the ranges of events that the set contains.
    pub(crate) fn ranges(&self) -> Gaps {
        let positions =
            self.listed.iter().map(|(origin, last)| (*origin, *last)).chain(self.forgotten.in_order());
        let ranges: Gaps = positions.filter_map(|(origin, last)| Gap::between(origin, 0, last)).collect();
        ranges.without(&self.gaps)
    }

    /// If the last recorded events of an origin are a gap that overlaps `events`, moves the origin's position
    /// back to just before the overlap. The set contains the same events afterwards, but the overlapping
    /// events count as not yet received instead of lost.
    pub(crate) fn trim_trailing_gap(&mut self, events: Gap) {
        let Some(position) = self.listed.get_mut(&events.origin) else { return };
        let last_gap = self.gaps.starting_up_to(events.origin, *position).next_back();
        if let Some(gap) = last_gap.filter(|gap| gap.last == *position)
            && gap.first <= events.last
            && events.first <= gap.last
        {
            let first = gap.first.max(events.first);
            self.gaps.take(gap.origin, first, gap.last);
            *position = first - 1;
        }
    }

    /// Returns whether `other` contains an event from one of our gaps.
    pub(crate) fn is_filled_by(&self, other: &EventSet) -> bool {
        self.gaps.iter().any(|gap| other.contains_any(gap))
    }

    /// Returns the events of `origin` up to `last` that are not in this set.
    pub(crate) fn missing(&self, origin: Life, last: u64) -> impl Iterator<Item = Gap> {
        let gaps =
            self.gaps.starting_up_to(origin, last).map(move |gap| Gap { last: gap.last.min(last), ..gap });
        gaps.chain(Gap::between(origin, self.last(origin), last))
    }

    /// Returns whether `other` contains an event that this set does not.
    ///
    /// The table of forgotten origins is bounded. If this set tracks so many origins that the table may have
    /// overflowed, an origin's absence from this set does not prove that its events are missing. The
    /// forgotten origins of `other` are then ignored.
    pub(crate) fn is_missing_any_of(&self, other: &EventSet) -> bool {
        let is_missing = |(origin, last)| self.missing(origin, last).any(|gap| other.contains_any(gap));
        let is_exhaustive = self.listed.len() < Forgotten::MAX;
        other.listed.iter().map(|(origin, last)| (*origin, *last)).any(is_missing)
            || (is_exhaustive && other.forgotten.in_order().any(is_missing))
    }

    /// Returns whether this set contains at least one event of the range.
    fn contains_any(&self, Gap { origin, first, last }: Gap) -> bool {
        let missing =
            self.missing(origin, last).map(|gap| (gap.last + 1).saturating_sub(gap.first.max(first)));
        missing.sum::<u64>() < last + 1 - first
    }

    /// During recovery, replaces this set with that of a state that the same node stored later.
    ///
    /// An origin that is absent from `later` had been forgotten when that state was stored. The state still
    /// contains the origin's events, so its position moves to the table of forgotten origins.
    pub(crate) fn advance_to_stored(&mut self, later: EventSet) {
        let before = std::mem::replace(&mut self.listed, later.listed);
        let gaps = later.gaps;
        self.listed.keys().for_each(|origin| _ = self.forgotten.remove(*origin)); // no longer forgotten
        self.gaps = gaps;
        for (origin, last) in before {
            if !self.listed.contains_key(&origin) && !describes_lineage(origin) {
                self.forget(origin, last);
            }
        }
    }

    /// Adopts the event set of a restored snapshot, which must be a superset of this one.
    ///
    /// Our gaps beyond the snapshot's positions are kept, because the donor may not know about them.
    pub(crate) fn replace(&mut self, snapshot: EventSet) {
        self.clear_lineages();
        self.adopt_events(snapshot);
    }

    fn adopt_events(&mut self, mut snapshot: EventSet) {
        let beyond =
            |gap: Gap| Gap::between(gap.origin, snapshot.last(gap.origin).max(gap.first - 1), gap.last);
        let unknown: Vec<Gap> = self.gaps.iter().filter_map(beyond).collect();
        snapshot.gaps.extend(unknown);
        for (origin, last) in snapshot.listed {
            if self.forgotten.get(origin).is_none_or(|position| position < last) {
                self.advance(origin, last);
            }
        }
        self.gaps = snapshot.gaps;
    }

    /// Returns whether our version vector dominates that of `other`, ignoring gaps and the origins that
    /// `other` has forgotten.
    pub(crate) fn dominates(&self, other: &EventSet) -> bool {
        other.listed.iter().all(|(origin, last)| self.last(*origin) >= *last)
    }

    /// Forms the union with the event set of a merged snapshot. Returns the gaps beyond our previous
    /// positions, which have not been reported yet.
    pub(crate) fn merge(&mut self, snapshot: EventSet) -> Vec<Gap> {
        let mut gaps = self.gaps.clone();
        let mut new_gaps = Vec::new();
        for (&origin, &last) in &snapshot.listed {
            let known = self.last(origin);
            let upto = last.max(known);
            gaps.forget(origin);
            // An event remains a gap only if both sets are missing it.
            for ours in self.missing(origin, upto) {
                for theirs in snapshot.missing(origin, ours.last).filter(|theirs| theirs.last >= ours.first) {
                    let both = Gap { first: ours.first.max(theirs.first), ..theirs };
                    gaps.add(both);
                    new_gaps.extend(Gap::between(origin, known.max(both.first - 1), both.last));
                }
            }
        }
        self.add_lineages(&[self.lineages(), snapshot.lineages()].concat());
        self.adopt_events(EventSet { gaps, ..snapshot });
        new_gaps
    }
}

#[cfg(test)]
mod tests {
    use super::{EventSet, Forgotten, Gap, Life};
    use devts_proto::NodeId;

    fn life(node: u64) -> Life {
        Life { node: NodeId::new(node).unwrap(), boot: 1 }
    }

    fn gap(node: u64, first: u64, last: u64) -> Gap {
        Gap { origin: life(node), first, last }
    }

    fn event_set<const L: usize, const G: usize>(lives: [(u64, u64); L], gaps: [Gap; G]) -> EventSet {
        let mut event_set = EventSet::default();
        lives.into_iter().for_each(|(node, last)| _ = event_set.advance(life(node), last));
        event_set.gaps.extend(gaps);
        event_set
    }

    /// Enumerates all event sets over two origins with up to three events each, along with their bit masks.
    /// Each set appears twice: once with the lowest possible positions, and once with position 3 and trailing
    /// gaps.
    fn all() -> Vec<(EventSet, u8)> {
        let sets = (0..1_u8 << 7).map(|number| {
            let mut event_set = EventSet::default();
            let set = number & 63;
            let knows_all = number >= 64;
            for (node, events) in [(1, set & 7), (2, set >> 3)] {
                let last = if knows_all { 3 } else { u64::from(8 - events.leading_zeros()) };
                event_set.advance(life(node), last);
                let missing = (1..=last).filter(|number| events & (1 << (number - 1)) == 0);
                event_set.gaps.extend(missing.map(|number| gap(node, number, number)));
            }
            (event_set, set)
        });
        sets.collect()
    }

    #[test]
    fn comparison_and_merge_match_set_semantics() {
        let all = all();
        for (left, events) in &all {
            for (other, other_events) in &all {
                assert_eq!(left.is_missing_any_of(other), other_events & !events != 0, "{left:?}, {other:?}");
                let mut merged = left.clone();
                let new_gaps: u64 =
                    merged.merge(other.clone()).iter().map(|gap| gap.last + 1 - gap.first).sum();
                let (both, _) = &all[usize::from(events | other_events)];
                assert!(
                    !merged.is_missing_any_of(both) && !both.is_missing_any_of(&merged),
                    "{left:?}, {other:?}"
                );
                assert_eq!(
                    new_gaps,
                    merged.gaps.count() - merged_before(left, &merged),
                    "{left:?}, {other:?}"
                );
            }
        }
    }

    #[test]
    fn restore_adopts_exactly_the_donors_events() {
        let all = all();
        for (left, _) in &all {
            for (snapshot, _) in all.iter().filter(|(snapshot, _)| !snapshot.is_missing_any_of(left)) {
                let mut restored = left.clone();
                restored.replace(snapshot.clone());
                assert!(
                    !restored.is_missing_any_of(snapshot) && !snapshot.is_missing_any_of(&restored),
                    "{left:?}, {snapshot:?}"
                );
            }
        }
    }

    /// Counts the events in the gaps of the merged set that lie within the original set's positions.
    fn merged_before(left: &EventSet, both: &EventSet) -> u64 {
        let known =
            |gap: &Gap| (gap.first..=gap.last).filter(|number| *number <= left.last(gap.origin)).count();
        both.gaps.iter().map(|gap| known(&gap) as u64).sum()
    }

    #[test]
    fn dominates_ignores_gaps() {
        let older = event_set([(1, 90)], []);
        let later = event_set([(1, 100)], [gap(1, 1, 95)]);
        assert!(later.dominates(&older) && !older.dominates(&later));
    }

    #[test]
    fn forgotten_origins_count_in_comparisons() {
        let mut old = event_set([(1, 4), (2, 3)], []);
        old.forget(life(1), 4);
        let new = event_set([(2, 3), (3, 1)], []);
        assert!(new.is_missing_any_of(&old) && old.is_missing_any_of(&new));
        assert!(
            !old.is_missing_any_of(&event_set([(1, 4)], []))
                && !event_set([(1, 4), (2, 3)], []).is_missing_any_of(&old)
        );
        assert_eq!((old.position(life(1)), old.listed.len(), old.forgotten.is_empty()), (4, 2, true));
    }

    #[test]
    fn forgotten_origins_are_ignored_when_they_may_have_been_evicted() {
        let mut old = event_set([(1, 1)], []);
        old.forget(life(1), 1);
        let mut many = EventSet::default();
        (2..).take(Forgotten::MAX).for_each(|node| _ = many.advance(life(node), 1));
        assert!(!many.is_missing_any_of(&old) && many.is_missing_any_of(&event_set([(1, 1)], [])));
    }
}
