//! The events that dispatch has moved past, although their handlers have not succeeded.
//!
//! An event set counts such events as handled, because they are never delivered again. An emitter that waits
//! with `everywhere` must still learn of them. Nothing is recorded for an event whose handler succeeds in its
//! turn.

use crate::message::applied::{Unapplied, UnappliedCause};
use crate::sync::lock;
use devts_proto::Life;
use devts_proto::sorted::SortedMap;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// The number of ranges of failed events that are kept for each origin. Beyond it, the oldest two are merged,
/// and the events between them can no longer be confirmed.
pub(crate) const MAX_RANGES: usize = 256;

/// The origin and the sequence number of an event.
pub(crate) type EventId = (Life, u64);

#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    /// The sequence number of the first event of the batch that dispatch is handling.
    batch_start: AtomicU64,
    origins: Arc<Origins>,
}

#[derive(Debug, Default)]
struct Origins(Mutex<SortedMap<Life, Origin>>);

#[derive(Debug, Default)]
struct Origin {
    /// In the order in which the handlers failed.
    failed: VecDeque<Unapplied>,
    /// The events whose concurrent handlers are running. `App::concurrent` bounds their number.
    running: BTreeSet<u64>,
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
        lock(&self.origins.0).entry(origin).or_default().add_failure(number);
    }

    /// Records that the handler of an event keeps running after its turn.
    pub(crate) fn running(&self, event: EventId) -> RunningHandler {
        let (origin, number) = event;
        lock(&self.origins.0).entry(origin).or_default().running.insert(number);
        RunningHandler { origins: self.origins.clone(), event, has_succeeded: false }
    }

    /// Returns the ranges of failed and running events that overlap `first..=last`.
    pub(crate) fn unapplied(&self, origin: Life, first: u64, last: u64) -> Vec<Unapplied> {
        let origins = lock(&self.origins.0);
        let Some(Origin { failed, running }) = origins.get(&origin) else { return Vec::new() };
        let mut running = running.iter().copied().filter(|number| (first..=last).contains(number));
        let running = running.next().map(|oldest| Unapplied {
            first: oldest,
            last: running.next_back().unwrap_or(oldest),
            cause: UnappliedCause::Running,
        });
        failed
            .iter()
            .filter(|range| range.first <= last && first <= range.last)
            .copied()
            .chain(running)
            .collect()
    }

    pub(crate) fn forget(&self, origin: Life) {
        lock(&self.origins.0).remove(&origin);
    }
}

/// Marks an event as running. If it is dropped before [`RunningHandler::succeed`], the event has failed.
pub(crate) struct RunningHandler {
    origins: Arc<Origins>,
    event: EventId,
    has_succeeded: bool,
}

impl RunningHandler {
    pub(crate) fn succeed(mut self) {
        self.has_succeeded = true;
    }
}

impl Drop for RunningHandler {
    fn drop(&mut self) {
        let (origin, number) = self.event;
        if let Some(origin) = lock(&self.origins.0).get_mut(&origin) {
            origin.running.remove(&number);
            if !self.has_succeeded {
                origin.add_failure(number);
            }
        }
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
