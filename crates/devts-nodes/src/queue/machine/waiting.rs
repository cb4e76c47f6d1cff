//! The index of a queue's waiting jobs.
//!
//! Jobs are grouped by lane, so that a claim can skip a lane that is at its limit in one step, however many
//! jobs it has.

use crate::queue::header::Lane;
use crate::queue::report::JobId;
use std::collections::BTreeSet;

/// The place of a job in the order of claims: its due time, and then its id.
pub(super) type Place = (u64, JobId);

const FIRST: Place = (0, JobId(0));
const LAST: Place = (u64::MAX, JobId(u64::MAX));

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Waiting {
    all: BTreeSet<Place>,
    by_lane: BTreeSet<(Lane, Place)>,
    /// The first job of each lane.
    heads: BTreeSet<(Place, Lane)>,
}

impl Waiting {
    pub(super) fn insert(&mut self, lane: Lane, place: Place) {
        let head = self.lane(lane).next();
        self.all.insert(place);
        self.by_lane.insert((lane, place));
        if head.is_none_or(|head| place < head) {
            self.heads.insert((place, lane));
            head.inspect(|head| _ = self.heads.remove(&(*head, lane)));
        }
    }

    pub(super) fn remove(&mut self, lane: Lane, place: Place) {
        self.all.remove(&place);
        self.by_lane.remove(&(lane, place));
        if self.heads.remove(&(place, lane)) {
            let next = self.lane(lane).next();
            self.heads.extend(next.map(|head| (head, lane)));
        }
    }

    pub(super) fn first(&self) -> Option<Place> {
        self.all.first().copied()
    }

    /// Returns the first job that may start, among the lanes that may start one.
    ///
    /// Only running jobs close a lane or block a job, so their number bounds what is skipped.
    pub(super) fn first_allowed(
        &self,
        is_open: impl Fn(Lane) -> bool,
        may_start: impl Fn(JobId) -> bool,
    ) -> Option<Place> {
        let mut first: Option<Place> = None;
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

    pub(super) fn ids(&self) -> impl Iterator<Item = JobId> {
        self.all.iter().map(|(_, id)| *id)
    }

    /// Returns the number of jobs that are due at `now`, and the number that are not.
    pub(super) fn count(&self, now: u64) -> (u64, u64) {
        let delayed = self.all.range((now.saturating_add(1), JobId(0))..).count();
        ((self.all.len() - delayed) as u64, delayed as u64)
    }

    fn lane(&self, lane: Lane) -> impl Iterator<Item = Place> {
        self.by_lane.range((lane, FIRST)..=(lane, LAST)).map(|(_, place)| *place)
    }
}
