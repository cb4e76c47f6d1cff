//! The index of a queue's waiting jobs.
//!
//! Jobs are grouped by lane, so that a claim can skip a lane that is at its limit in one step, however many
//! jobs it has. Most jobs have no lane, and take only one entry.

use super::timeline::{Place, Timeline};
use crate::queue::header::Lane;
use crate::queue::report::JobId;
use std::collections::{BTreeMap, BTreeSet};

const FIRST: Place = (0, JobId(0));
const LAST: Place = (u64::MAX, JobId(u64::MAX));

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Waiting {
    without_lane: Timeline,
    with_lane: Timeline,
    /// The same jobs as in `with_lane`.
    by_lane: BTreeSet<(Lane, Place)>,
    /// The first job of each lane.
    heads: BTreeSet<(Place, Lane)>,
    /// The number of jobs in each lane that has any.
    lengths: BTreeMap<Lane, u64>,
}

impl Waiting {
    pub(super) fn insert(&mut self, lane: Lane, place: Place) {
        if lane == Lane::NONE {
            return self.without_lane.insert(place);
        }
        let head = self.lane(lane).next();
        self.with_lane.insert(place);
        self.by_lane.insert((lane, place));
        *self.lengths.entry(lane).or_default() += 1;
        if head.is_none_or(|head| place < head) {
            self.heads.insert((place, lane));
            head.inspect(|head| _ = self.heads.remove(&(*head, lane)));
        }
    }

    pub(super) fn remove(&mut self, lane: Lane, place: Place) {
        if lane == Lane::NONE {
            return self.without_lane.remove(place);
        }
        self.with_lane.remove(place);
        self.by_lane.remove(&(lane, place));
        if let Some(length @ 2..) = self.lengths.remove(&lane) {
            self.lengths.insert(lane, length - 1);
        }
        if self.heads.remove(&(place, lane)) {
            let next = self.lane(lane).next();
            self.heads.extend(next.map(|head| (head, lane)));
        }
    }

    pub(super) fn first(&self) -> Option<Place> {
        self.timelines().filter_map(|timeline| timeline.places().first().copied()).min()
    }

    /// Returns the first job that may start, among those without a lane and those in an open lane.
    ///
    /// Only running jobs close a lane or block a job, so their number bounds what is skipped.
    pub(super) fn first_allowed(
        &self,
        is_open: impl Fn(Lane) -> bool,
        may_start: impl Fn(JobId) -> bool,
    ) -> Option<Place> {
        let mut first = self.without_lane.places().iter().copied().find(|(_, id)| may_start(*id));
        for (head, lane) in &self.heads {
            if first.is_some_and(|first| first < *head) {
                break;
            }
            if is_open(*lane) {
                let candidate = self.lane(*lane).find(|(_, id)| may_start(*id));
                first = first.into_iter().chain(candidate).min();
            }
        }
        first
    }

    /// Returns the ids in no particular order. The order differs between releases, so no command may depend
    /// on it.
    pub(super) fn ids(&self) -> impl Iterator<Item = JobId> {
        self.timelines().flat_map(Timeline::places).map(|(_, id)| *id)
    }

    /// Returns the number of jobs that are due at `now`, and the number that are not.
    pub(super) fn count(&self, now: u64) -> (u64, u64) {
        let all: u64 = self.timelines().map(|timeline| timeline.places().len() as u64).sum();
        let due: u64 = self.timelines().map(|timeline| timeline.count_due(now)).sum();
        (due, all - due)
    }

    pub(super) fn count_in(&self, lane: Lane) -> u64 {
        match lane {
            Lane::NONE => self.without_lane.places().len() as u64,
            _ => self.lengths.get(&lane).copied().unwrap_or_default(),
        }
    }

    fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        [&self.without_lane, &self.with_lane].into_iter()
    }

    fn lane(&self, lane: Lane) -> impl Iterator<Item = Place> {
        self.by_lane.range((lane, FIRST)..=(lane, LAST)).map(|(_, place)| *place)
    }
}
