//! The reads that know which index they need, until they run.

use super::read::{Freshness, Read};
use crate::error::StoreError;
use std::collections::VecDeque;

/// Ordered by index, and then by arrival.
#[derive(Default)]
pub(super) struct Queue(VecDeque<(u64, Read)>);

impl Queue {
    #[inline] // to avoid copying the `Read`
    pub(super) fn push(&mut self, index: u64, read: Read) {
        match self.0.back() {
            Some((last, _)) if *last > index => self.insert(index, read),
            _ => self.0.push_back((index, read)),
        }
    }

    #[cold]
    fn insert(&mut self, index: u64, read: Read) {
        self.0.insert(self.0.partition_point(|(other, _)| *other <= index), (index, read));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a read can run on a replica that has applied this index.
    pub(super) fn has_due(&self, applied: u64) -> bool {
        self.0.front().is_some_and(|(index, _)| *index <= applied)
    }

    pub(super) fn pop_due(&mut self, applied: u64) -> Option<Read> {
        self.has_due(applied).then(|| self.0.pop_front())?.map(|(_, read)| read)
    }

    /// Removes the linearizable reads that need an index beyond this one.
    pub(super) fn take_linearizable_after(&mut self, index: u64) -> impl Iterator<Item = Read> + use<> {
        let is_taken =
            |(needed, read): &(u64, Read)| *needed > index && read.freshness == Freshness::Linearizable;
        let (taken, kept): (VecDeque<_>, _) = self.0.drain(..).partition(is_taken);
        self.0 = kept;
        taken.into_iter().map(|(_, read)| read)
    }

    /// Fails the reads for which `error_of` returns an error, and drops those that were cancelled.
    pub(super) fn fail(&mut self, mut error_of: impl FnMut(u64, &Read) -> Option<StoreError>) {
        let keep = |(index, read): (u64, Read)| {
            let error = error_of(index, &read);
            Some((index, read.unless(error)?))
        };
        self.0 = std::mem::take(&mut self.0).into_iter().filter_map(keep).collect();
    }
}
