//! `Timeline`: waiting jobs in the order of their due times, and how many of them are due.

use crate::queue::report::JobId;
use devts_store::__private::sync::lock;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included};
use std::sync::{Mutex, PoisonError};

/// The place of a job in the order of claims: its due time, and then its id.
pub(super) type Place = (u64, JobId);

#[derive(Debug, Default)]
pub(super) struct Timeline {
    places: BTreeSet<Place>,
    /// The gauges count the due jobs every second. Resuming from the last count visits only the jobs that
    /// have become due since. It is a cache that reads update, and no command depends on it.
    last_count: Mutex<Count>,
}

/// The number of jobs that are due at a time.
#[derive(Debug, Default)]
struct Count {
    time: u64,
    due: u64,
}

impl PartialEq for Timeline {
    fn eq(&self, other: &Timeline) -> bool {
        self.places == other.places
    }
}

impl Eq for Timeline {}

impl Timeline {
    pub(super) fn insert(&mut self, place @ (due, _): Place) {
        let count = self.last_count.get_mut().unwrap_or_else(PoisonError::into_inner);
        count.due += u64::from(self.places.insert(place) && due <= count.time);
    }

    pub(super) fn remove(&mut self, place @ (due, _): Place) {
        let count = self.last_count.get_mut().unwrap_or_else(PoisonError::into_inner);
        count.due -= u64::from(self.places.remove(&place) && due <= count.time);
    }

    pub(super) fn places(&self) -> &BTreeSet<Place> {
        &self.places
    }

    pub(super) fn count_due(&self, now: u64) -> u64 {
        let between = |after, until| {
            let end_of = |time| (time, JobId(u64::MAX));
            self.places.range((Excluded(end_of(after)), Included(end_of(until)))).count() as u64
        };
        let mut count = lock(&self.last_count);
        let due = match now >= count.time {
            true => count.due + between(count.time, now),
            false => count.due - between(now, count.time),
        };
        *count = Count { time: now, due };
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use devts_store::__private::hash::hash_words;

    #[test]
    fn count_is_exact_whichever_way_the_time_moves() {
        let mut timeline = Timeline::default();
        for step in 0..2000 {
            let random = |salt, limit| hash_words(&[step, salt]) % limit;
            let place = (random(0, 10), JobId(random(1, 3)));
            match random(2, 2) {
                0 => timeline.insert(place),
                _ => timeline.remove(place),
            }
            let now = random(3, 11);
            let expected = timeline.places().iter().filter(|(due, _)| *due <= now).count();
            assert_eq!(timeline.count_due(now), expected as u64);
        }
    }
}
