//! `WakeQueue`: the subscribers that have something to read, and that are woken a few at a time.
//!
//! Subscribers share the runtime with the nodes of their process. If thousands were runnable at once, each
//! step of a node would wait for all of them, and the instance would miss its heartbeats.

use std::collections::BTreeMap;
use std::task::Waker;

/// The least number of subscribers that are woken together.
const MIN_BATCH: usize = 16;
/// A batch also takes this fraction of the queue, so that a busy runtime does not starve a large audience.
const BATCH_DIVISOR: usize = 256;

/// It has at most one entry for each reader, and serves the readers round-robin.
#[derive(Debug, Default)]
pub(super) struct WakeQueue {
    by_reader: BTreeMap<u64, Waker>,
    /// The reader at which the next batch starts.
    next: u64,
}

impl WakeQueue {
    pub(super) fn extend(&mut self, wakers: impl IntoIterator<Item = (u64, Waker)>) {
        self.by_reader.extend(wakers);
    }

    pub(super) fn remove(&mut self, reader: u64) {
        self.by_reader.remove(&reader);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_reader.is_empty()
    }

    pub(super) fn take_batch(&mut self) -> Vec<Waker> {
        let in_turn = self.by_reader.range(self.next..).chain(self.by_reader.range(..self.next));
        let size = MIN_BATCH + self.by_reader.len() / BATCH_DIVISOR;
        let readers: Vec<u64> = in_turn.take(size).map(|(reader, _)| *reader).collect();
        self.next = readers.last().map_or(self.next, |last| last + 1);
        readers.iter().filter_map(|reader| self.by_reader.remove(reader)).collect()
    }

    pub(super) fn take_all(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.by_reader).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{MIN_BATCH, WakeQueue, Waker};

    #[test]
    fn readers_that_return_at_once_do_not_starve_the_others() {
        let mut queue = WakeQueue::default();
        let readers = |count: usize| (0..count as u64).map(|reader| (reader, Waker::noop().clone()));
        queue.extend(readers(3 * MIN_BATCH));
        for _ in 0..3 {
            assert_eq!(queue.take_batch().len(), MIN_BATCH);
            queue.extend(readers(MIN_BATCH));
        }
        assert!(queue.by_reader.keys().copied().eq(0..MIN_BATCH as u64));
    }
}
