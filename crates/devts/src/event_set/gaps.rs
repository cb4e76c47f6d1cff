//! Sets of event ranges, mainly the gaps in a state. A snapshot carries its gaps, so that a node that
//! restores it can report them too.

use bytes::{Buf, BufMut, Bytes};
use devts_proto::{Life, NodeId};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::collections::BTreeMap;

/// A range of events from one origin that are no longer available on any reachable node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The process that emitted the events.
    pub origin: Life,
    /// The sequence number of the first missing event.
    pub first: u64,
    /// The sequence number of the last missing event.
    pub last: u64,
}

impl Gap {
    /// Returns the range `known + 1..=last`, or `None` if it is empty.
    pub(crate) fn between(origin: Life, known: u64, last: u64) -> Option<Gap> {
        (known < last).then(|| Gap { origin, first: known + 1, last })
    }
}

/// The maximum number of ranges. Beyond it, [`Gaps::add`] coalesces a new range with the preceding one, so
/// the set may also cover events that were not lost.
const MAX_GAPS: usize = 1024;
/// The size of an encoded range: node id, boot number, first and last sequence number.
const ENTRY: usize = 32;

/// A set of event ranges, stored as a map from `(origin, first)` to `last`. Ranges never overlap and are
/// never adjacent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gaps(BTreeMap<(Life, u64), u64>);

impl Gaps {
    /// Adds a range, coalescing it with the preceding one if there are already [`MAX_GAPS`].
    pub(crate) fn add(&mut self, mut gap: Gap) {
        let before = self.0.range((gap.origin, 0)..(gap.origin, gap.first)).next_back();
        if let Some((&(_, first), _)) = before.filter(|_| self.0.len() >= MAX_GAPS) {
            gap.first = first;
        }
        self.extend([gap]);
    }

    /// Removes all ranges of `origin`.
    pub(crate) fn forget(&mut self, origin: Life) {
        self.0.retain(|(key, _), _| *key != origin);
    }

    /// Finds the first range that overlaps `first..=last`, removes the overlap, and returns its bounds.
    pub(crate) fn take(&mut self, origin: Life, first: u64, last: u64) -> Option<(u64, u64)> {
        let around = self.starting_up_to(origin, first).next_back().filter(|gap| gap.last >= first);
        let after = || self.0.range((origin, first)..=(origin, last)).next().map(to_gap);
        let found = around.or_else(after)?;
        self.0.remove(&(origin, found.first));
        let taken = (found.first.max(first), found.last.min(last));
        self.extend(Gap::between(origin, found.first - 1, taken.0 - 1));
        self.extend(Gap::between(origin, taken.1, found.last));
        Some(taken)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn overlaps(&self, events: Gap) -> bool {
        self.starting_up_to(events.origin, events.last)
            .next_back()
            .is_some_and(|gap| gap.last >= events.first)
    }

    /// Returns the events that are not in `other`.
    pub(crate) fn without(&self, other: &Gaps) -> Gaps {
        let mut rest = self.clone();
        for Gap { origin, first, last } in other.iter() {
            while rest.take(origin, first, last).is_some() {}
        }
        rest
    }

    /// Returns the ranges of `origin` that start at or before `last`.
    pub(crate) fn starting_up_to(&self, origin: Life, last: u64) -> impl DoubleEndedIterator<Item = Gap> {
        self.0.range((origin, 0)..=(origin, last)).map(to_gap)
    }

    /// Returns the last range that overlaps or is adjacent to `first..=last`.
    fn near(&self, origin: Life, first: u64, last: u64) -> Option<Gap> {
        self.starting_up_to(origin, last.saturating_add(1)).next_back().filter(|near| near.last + 1 >= first)
    }

    /// Returns the total number of events in all ranges.
    pub(crate) fn count(&self) -> u64 {
        self.iter().map(|gap| gap.last - gap.first + 1).fold(0, u64::saturating_add)
    }

    /// Returns a number that lets nodes compare their gaps: the more events are missing, the higher the rank.
    /// A checksum in the low 32 bits breaks ties, so different sets almost always have different ranks.
    pub(crate) fn rank(&self) -> u64 {
        let mut encoded = Vec::new();
        self.append_to(&mut encoded);
        self.count().min(u32::MAX.into()) << 32 | u64::from(crc32c::crc32c(&encoded))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Gap> {
        self.0.iter().map(to_gap)
    }

    /// Appends the ranges to an encoded state. They form a trailer, so that a large state need not be copied.
    pub(crate) fn append_to(&self, state: &mut Vec<u8>) {
        for Gap { origin, first, last } in self.iter() {
            let numbers = [origin.node.get(), origin.boot, first, last];
            numbers.into_iter().for_each(|number| state.put_u64_le(number));
        }
        state.put_u32_le(self.0.len() as u32);
    }

    /// Splits the trailer that [`Gaps::append_to`] wrote off an encoded state. Returns `None` if it is
    /// malformed.
    pub(crate) fn split(mut state: Bytes) -> Option<(Gaps, Bytes)> {
        let count = state.split_off(state.len().checked_sub(4)?).get_u32_le() as usize;
        let mut numbers = state.split_off(state.len().checked_sub(count.checked_mul(ENTRY)?)?);
        let mut gaps = Gaps::default();
        for _ in 0..count {
            let [node, boot, first, last] = [(); 4].map(|()| numbers.get_u64_le());
            let origin = Life { node: NodeId::new(node)?, boot };
            gaps.extend([Gap::between(origin, first.checked_sub(1)?, last)?]);
        }
        Some((gaps, state))
    }
}

fn to_gap((&(origin, first), &last): (&(Life, u64), &u64)) -> Gap {
    Gap { origin, first, last }
}

/// Adds exactly the given ranges, ignoring [`MAX_GAPS`].
impl Extend<Gap> for Gaps {
    fn extend<T: IntoIterator<Item = Gap>>(&mut self, gaps: T) {
        for Gap { origin, mut first, mut last } in gaps {
            while let Some(near) = self.near(origin, first, last) {
                self.0.remove(&(origin, near.first));
                (first, last) = (first.min(near.first), last.max(near.last));
            }
            self.0.insert((origin, first), last);
        }
    }
}

impl FromIterator<Gap> for Gaps {
    fn from_iter<T: IntoIterator<Item = Gap>>(ranges: T) -> Gaps {
        let mut gaps = Gaps::default();
        gaps.extend(ranges);
        gaps
    }
}

impl Serialize for Gaps {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        self.append_to(&mut bytes);
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de> Deserialize<'de> for Gaps {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Gaps, D::Error> {
        let split = Gaps::split(Bytes::deserialize(deserializer)?);
        split.map(|(gaps, _)| gaps).ok_or_else(|| D::Error::custom("invalid ranges of events"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Gap, Gaps, MAX_GAPS};
    use bytes::Bytes;
    use devts_proto::{Life, NodeId};

    fn gap(node: u64, first: u64, last: u64) -> Gap {
        Gap { origin: Life { node: NodeId::new(node).unwrap(), boot: 1 }, first, last }
    }

    fn after(gaps: &Gaps, state: &[u8]) -> Bytes {
        let mut state = state.to_vec();
        gaps.append_to(&mut state);
        state.into()
    }

    #[test]
    fn gaps_round_trip_as_a_trailer_of_the_state() {
        let mut gaps = Gaps::default();
        let none = Some((Gaps::default(), Bytes::from_static(&[9, 9])));
        assert_eq!(Gaps::split(after(&gaps, &[9, 9])), none);
        [gap(1, 3, 4), gap(1, 5, 6), gap(2, 7, 7)].into_iter().for_each(|gap| gaps.add(gap));
        assert_eq!(gaps.iter().collect::<Vec<_>>(), [gap(1, 3, 6), gap(2, 7, 7)]);
        let all = Some((gaps.clone(), Bytes::from_static(&[9])));
        assert_eq!(Gaps::split(after(&gaps, &[9])), all);
        let cut = after(&gaps, &[]);
        assert!((1..=cut.len()).all(|from| Gaps::split(cut.slice(from..)).is_none()));
        assert_eq!(Gaps::split(Bytes::from_static(&[255; 40])), None);
    }

    #[test]
    fn take_removes_the_overlap_from_a_range() {
        let mut gaps = Gaps::default();
        gaps.extend([gap(1, 8, 9), gap(1, 2, 6), gap(1, 6, 6)]);
        let origin = gap(1, 1, 1).origin;
        assert_eq!([gaps.take(origin, 3, 4), gaps.take(origin, 3, 4)], [Some((3, 4)), None]);
        assert_eq!(gaps.iter().collect::<Vec<_>>(), [gap(1, 2, 2), gap(1, 5, 6), gap(1, 8, 9)]);
    }

    #[test]
    fn the_number_of_gaps_is_bounded() {
        let mut gaps = Gaps::default();
        (1..5000).for_each(|number| gaps.add(gap(1, number * 3, number * 3)));
        let all: Vec<Gap> = gaps.iter().collect();
        assert_eq!((all.len(), all[0].first, all[MAX_GAPS - 1].last), (MAX_GAPS, 3, 14_997));
    }
}
