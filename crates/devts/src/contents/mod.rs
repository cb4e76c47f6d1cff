//! The events that a state contains, and which of two states has more.

mod gaps;

pub use gaps::Gap;
pub(crate) use gaps::Gaps;

use bytes::Bytes;
use devts_proto::Life;
use devts_proto::claim::Vector;
use devts_proto::history::Forgotten;

/// Of each life all events up to the last one, without the gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    /// The last event of each life that members list.
    pub(crate) listed: Vector,
    /// `listed` has none of these lives.
    pub(crate) forgotten: Forgotten,
    pub(crate) gaps: Gaps,
}

impl Contents {
    /// Splits a state as it was given or stored into the events that it contains and the state itself. `None` if it is invalid.
    pub(crate) fn split(vector: Vector, encoded: Bytes) -> Option<(Contents, Bytes)> {
        let (gaps, state) = Gaps::split(encoded)?;
        Some((Contents { listed: vector, gaps, ..Contents::default() }, state))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.forgotten.is_empty()
    }

    /// The number of the last event of an origin.
    pub(crate) fn last(&self, origin: Life) -> u64 {
        self.listed.get(&origin).copied().or_else(|| self.forgotten.get(origin)).unwrap_or(0)
    }

    /// The same. The origin is no longer forgotten: it may have returned, and send earlier events again.
    pub(crate) fn position(&mut self, origin: Life) -> u64 {
        if let Some(last) = self.listed.get(&origin) {
            return *last;
        }
        let Some(last) = self.forgotten.remove(origin) else { return 0 };
        self.listed.insert(origin, last);
        last
    }

    /// Adds the events of an origin up to `last`. Returns up to which one they were there before.
    pub(crate) fn advance(&mut self, origin: Life, last: u64) -> u64 {
        let known = self.position(origin);
        self.listed.insert(origin, last.max(known));
        known
    }

    /// No member lists this life any more. Its events up to `last` are there, except its gaps.
    pub(crate) fn forget(&mut self, origin: Life, last: u64) {
        let last = last.max(self.last(origin));
        self.listed.remove(&origin);
        if let Some(evicted) = self.forgotten.insert(origin, last) {
            self.gaps.forget(evicted);
        }
    }

    /// Whether members list the origin of a gap. Other gaps only count when states are compared.
    pub(crate) fn is_recent(&self, gap: &Gap) -> bool {
        self.listed.contains_key(&gap.origin)
    }

    /// Whether one of these events is in a gap.
    pub(crate) fn has_gap_in(&self, events: Gap) -> bool {
        self.gaps.of(events.origin, events.last).any(|gap| gap.last >= events.first)
    }

    /// If the events of an origin end with a gap that overlaps `events`, moves the position back to just before
    /// the overlap. The state contains the same events afterwards, but no longer claims those as lost.
    pub(crate) fn trim_trailing_gap(&mut self, events: Gap) {
        let Some(position) = self.listed.get_mut(&events.origin) else { return };
        let last_gap = self.gaps.of(events.origin, *position).next_back();
        if let Some(gap) = last_gap.filter(|gap| gap.last == *position)
            && gap.first <= events.last
            && events.first <= gap.last
        {
            let first = gap.first.max(events.first);
            self.gaps.take(gap.origin, first, gap.last);
            *position = first - 1;
        }
    }

    /// Whether the other one has events of a gap.
    pub(crate) fn is_filled_by(&self, other: &Contents) -> bool {
        self.gaps.iter().any(|gap| other.has_some(gap))
    }

    /// The events of a life up to `last` that are missing here.
    pub(crate) fn missing(&self, origin: Life, last: u64) -> impl Iterator<Item = Gap> {
        let gaps = self.gaps.of(origin, last).map(move |gap| Gap { last: gap.last.min(last), ..gap });
        gaps.chain(Gap::between(origin, self.last(origin), last))
    }

    /// Whether an event of the other one is missing here. A state that names very many lives may have dropped those that the other one has forgotten.
    pub(crate) fn lacks(&self, other: &Contents) -> bool {
        let is_missing = |(origin, last)| self.missing(origin, last).any(|gap| other.has_some(gap));
        let names_all = self.listed.len() < Forgotten::MAX;
        other.listed.iter().map(|(origin, last)| (*origin, *last)).any(is_missing)
            || (names_all && other.forgotten.in_order().any(is_missing))
    }

    /// Whether one of these events is there.
    fn has_some(&self, Gap { origin, first, last }: Gap) -> bool {
        let missing =
            self.missing(origin, last).map(|gap| (gap.last + 1).saturating_sub(gap.first.max(first)));
        missing.sum::<u64>() < last + 1 - first
    }

    /// Goes on with a later state of this node. Members had forgotten the lives that it does not list, so it has their events.
    pub(crate) fn follow(&mut self, later: Contents) {
        let (before, gaps) = (std::mem::replace(&mut self.listed, later.listed), later.gaps);
        self.listed.keys().for_each(|origin| _ = self.forgotten.remove(*origin)); // some have returned
        self.gaps = gaps;
        for (origin, last) in before {
            if !self.listed.contains_key(&origin) {
                self.forget(origin, last);
            }
        }
    }

    /// Replaces the contents by those of a restored state, which lacks none of these events. It may not know of the later gaps.
    pub(crate) fn replace(&mut self, mut given: Contents) {
        let beyond = |gap: Gap| Gap::between(gap.origin, given.last(gap.origin).max(gap.first - 1), gap.last);
        let unknown: Vec<Gap> = self.gaps.iter().filter_map(beyond).collect();
        given.gaps.extend(unknown);
        for (origin, last) in given.listed {
            if self.forgotten.get(origin).is_none_or(|had| had < last) {
                self.advance(origin, last);
            }
        }
        self.gaps = given.gaps;
    }

    /// Whether this state has got as far as the other one in each listed life, with or without gaps.
    pub(crate) fn reaches(&self, other: &Contents) -> bool {
        other.listed.iter().all(|(origin, last)| self.last(*origin) >= *last)
    }

    /// Adds the events of a merged state. Returns the gaps in what is new.
    pub(crate) fn merge(&mut self, given: Contents) -> Vec<Gap> {
        let (mut gaps, mut new) = (self.gaps.clone(), Vec::new());
        for (&origin, &last) in &given.listed {
            let known = self.last(origin);
            let upto = last.max(known);
            gaps.forget(origin);
            for here in self.missing(origin, upto) {
                for there in given.missing(origin, here.last).filter(|there| there.last >= here.first) {
                    let both = Gap { first: here.first.max(there.first), ..there };
                    gaps.add(both);
                    new.extend(Gap::between(origin, known.max(both.first - 1), both.last));
                }
            }
        }
        self.replace(Contents { gaps, ..given });
        new
    }
}

#[cfg(test)]
mod tests {
    use super::{Contents, Forgotten, Gap, Life};
    use devts_proto::NodeId;

    fn life(node: u64) -> Life {
        Life { node: NodeId::new(node).unwrap(), boot: 1 }
    }

    fn gap(node: u64, first: u64, last: u64) -> Gap {
        Gap { origin: life(node), first, last }
    }

    fn contents<const L: usize, const G: usize>(lives: [(u64, u64); L], gaps: [Gap; G]) -> Contents {
        let mut contents = Contents::default();
        lives.into_iter().for_each(|(node, last)| _ = contents.advance(life(node), last));
        contents.gaps.extend(gaps);
        contents
    }

    /// All contents of two lives with up to three events each, as the sets of these. Each is there twice: the second one knows all three events, and
    /// has gaps for the last ones too.
    fn all() -> Vec<(Contents, u8)> {
        let sets = (0..1_u8 << 7).map(|number| {
            let (mut contents, set, knows_all) = (Contents::default(), number & 63, number >= 64);
            for (node, events) in [(1, set & 7), (2, set >> 3)] {
                let last = if knows_all { 3 } else { u64::from(8 - events.leading_zeros()) };
                contents.advance(life(node), last);
                let missing = (1..=last).filter(|number| events & (1 << (number - 1)) == 0);
                contents.gaps.extend(missing.map(|number| gap(node, number, number)));
            }
            (contents, set)
        });
        sets.collect()
    }

    #[test]
    fn contents_are_compared_and_merged_as_sets_of_events() {
        let all = all();
        for (one, events) in &all {
            for (other, others) in &all {
                assert_eq!(one.lacks(other), others & !events != 0, "{one:?}, {other:?}");
                let mut merged = one.clone();
                let new: u64 = merged.merge(other.clone()).iter().map(|gap| gap.last + 1 - gap.first).sum();
                let (both, _) = &all[usize::from(events | others)];
                assert!(!merged.lacks(both) && !both.lacks(&merged), "{one:?}, {other:?}");
                assert_eq!(new, merged.gaps.count() - merged_before(one, &merged), "{one:?}, {other:?}");
            }
        }
    }

    #[test]
    fn a_restored_state_has_the_events_of_its_donor_and_no_others() {
        let all = all();
        for (one, _) in &all {
            for (given, _) in all.iter().filter(|(given, _)| !given.lacks(one)) {
                let mut restored = one.clone();
                restored.replace(given.clone());
                assert!(!restored.lacks(given) && !given.lacks(&restored), "{one:?}, {given:?}");
            }
        }
    }

    /// How many of the gaps are no news.
    fn merged_before(one: &Contents, both: &Contents) -> u64 {
        let known =
            |gap: &Gap| (gap.first..=gap.last).filter(|number| *number <= one.last(gap.origin)).count();
        both.gaps.iter().map(|gap| known(&gap) as u64).sum()
    }

    #[test]
    fn an_older_state_does_not_reach_a_later_one_with_gaps() {
        let (older, later) = (contents([(1, 90)], []), contents([(1, 100)], [gap(1, 1, 95)]));
        assert!(later.reaches(&older) && !older.reaches(&later));
    }

    #[test]
    fn a_life_that_was_forgotten_still_counts() {
        let mut old = contents([(1, 4), (2, 3)], []);
        old.forget(life(1), 4);
        let new = contents([(2, 3), (3, 1)], []);
        assert!(new.lacks(&old) && old.lacks(&new));
        assert!(!old.lacks(&contents([(1, 4)], [])) && !contents([(1, 4), (2, 3)], []).lacks(&old));
        assert_eq!((old.position(life(1)), old.listed.len(), old.forgotten.is_empty()), (4, 2, true));
    }

    #[test]
    fn a_state_that_names_very_many_lives_may_have_dropped_some() {
        let mut old = contents([(1, 1)], []);
        old.forget(life(1), 1);
        let mut many = Contents::default();
        (2..).take(Forgotten::MAX).for_each(|node| _ = many.advance(life(node), 1));
        assert!(!many.lacks(&old) && many.lacks(&contents([(1, 1)], [])));
    }
}
