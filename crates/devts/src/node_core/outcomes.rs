//! The events that dispatch has moved past, although their handlers have not succeeded.
//!
//! An event set counts such events as handled, because they are never delivered again. An emitter that waits
//! with `everywhere` must still learn of them. Nothing is recorded for an event whose handler succeeds.

use crate::message::applied::{Unapplied, UnappliedCause};
use crate::sync::lock;
use devts_proto::Life;
use devts_proto::sorted::SortedMap;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The number of ranges of failed events that are kept for each origin. Beyond it, the oldest two are merged,
/// and the events between them can no longer be confirmed.
pub(crate) const MAX_RANGES: usize = 256;

/// The origin and the sequence number of an event.
pub(crate) type EventId = (Life, u64);

#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    /// The sequence number of the first event of the batch that dispatch is handling.
    batch_start: AtomicU64,
    origins: Mutex<SortedMap<Life, Origin>>,
}

#[derive(Debug, Default)]
struct Origin {
    /// In the order in which the handlers failed.
    failed: VecDeque<Unapplied>,
}

impl Origin {
    fn add_failure(&mut self, number: u64) {
        match self.failed.back_mut() {
            Some(newest) if newest.last + 1 == number => newest.last = number,
            _ => self.failed.push_back(Unapplied {
                first: number,
                last: number,
                cause: UnappliedCause::Failed,
            }),
        }
        if self.failed.len() > MAX_RANGES
            && let Some(oldest) = self.failed.pop_front()
            && let Some(next) = self.failed.front_mut()
        {
            next.first = next.first.min(oldest.first);
            next.last = next.last.max(oldest.last);
            next.cause = UnappliedCause::Unknown;
        }
    }
}

impl Outcomes {
    #[inline]
    pub(crate) fn begin_batch(&self, first: u64) {
        self.batch_start.store(first, Relaxed);
    }

    /// Returns the sequence number of the last of the `passed` events that were read from the current batch.
    pub(crate) fn number_after(&self, passed: u32) -> u64 {
        (self.batch_start.load(Relaxed) + u64::from(passed)).saturating_sub(1)
    }

    pub(crate) fn failed(&self, (origin, number): EventId) {
        lock(&self.origins).entry(origin).or_default().add_failure(number);
    }

    /// Returns the ranges of failed events that overlap `first..=last`.
    pub(crate) fn unapplied(&self, origin: Life, first: u64, last: u64) -> Vec<Unapplied> {
        let origins = lock(&self.origins);
        let failed = origins.get(&origin).into_iter().flat_map(|origin| &origin.failed);
        failed.filter(|range| range.first <= last && first <= range.last).copied().collect()
    }

    pub(crate) fn forget(&self, origin: Life) {
        lock(&self.origins).remove(&origin);
    }
}

#[cfg(test)]
mod tests {
    use super::{Life, MAX_RANGES, Outcomes, UnappliedCause};
    use devts_proto::NodeId;

    #[test]
    fn failure_beyond_the_bound_never_counts_as_applied() {
        let origin = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let outcomes = Outcomes::default();
        let last = 4 * MAX_RANGES as u64;
        (2..=last).step_by(2).for_each(|number| outcomes.failed((origin, number)));
        let cause = |number| outcomes.unapplied(origin, number, number).pop().map(|range| range.cause);
        assert_eq!(outcomes.unapplied(origin, 1, last).len(), MAX_RANGES);
        assert_eq!(
            [1, 2, 3].map(cause),
            [None, Some(UnappliedCause::Unknown), Some(UnappliedCause::Unknown)]
        );
        assert_eq!([last - 1, last].map(cause), [None, Some(UnappliedCause::Failed)]);
    }
}
