//! A bounded table of the last sequence numbers of *forgotten* processes, which departed so long ago that no
//! member lists them any more.
//!
//! Such a process may still return, and a node that was offline may have missed some of its events.

use crate::id::Life;
use crate::sorted::SortedMap;
use alloc::vec::Vec;

/// The final positions of forgotten processes, in the order in which they were forgotten.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// The insertion index and last sequence number of each process.
    lives: SortedMap<Life, (u64, u64)>,
    /// The most recent insertion index.
    count: u64,
}

impl Forgotten {
    /// The capacity. Processes without events are evicted first, then the oldest entries.
    pub const MAX: usize = 4096;

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.lives.is_empty()
    }

    /// Returns the last sequence number of a process.
    pub fn get(&self, life: Life) -> Option<u64> {
        self.lives.get(&life).map(|(_, last)| *last)
    }

    /// Inserts a process as the newest entry, and returns the process that was evicted for it, if any.
    pub fn insert(&mut self, life: Life, last: u64) -> Option<Life> {
        self.count += 1;
        self.lives.insert(life, (self.count, last));
        if self.lives.len() <= Self::MAX {
            return None;
        }
        let (&first, _) = self.lives.iter().min_by_key(|(_, (place, last))| (*last > 0, *place))?;
        self.lives.remove(&first).map(|_| first)
    }

    /// Inserts a process if `last` exceeds its stored position. A process that emitted no events is therefore
    /// never inserted.
    pub(crate) fn raise(&mut self, life: Life, last: u64) {
        if last > self.get(life).unwrap_or(0) {
            self.insert(life, last);
        }
    }

    /// Removes a process that has returned, and returns its last sequence number.
    pub fn remove(&mut self, life: Life) -> Option<u64> {
        self.lives.remove(&life).map(|(_, last)| last)
    }

    /// Returns all processes with their last sequence numbers, oldest entry first.
    pub fn in_order(&self) -> impl DoubleEndedIterator<Item = (Life, u64)> {
        let mut lives: Vec<_> =
            self.lives.iter().map(|(life, (place, last))| (*place, *life, *last)).collect();
        lives.sort_unstable();
        lives.into_iter().map(|(_, life, last)| (life, last))
    }

    /// Returns the highest stored boot number if the table is full. A process that is not in the table and
    /// whose boot number is at most this high may have been evicted.
    pub(crate) fn evicted_upto(&self) -> Option<u64> {
        let boots = self.lives.keys().map(|life| life.boot);
        (self.lives.len() == Self::MAX).then(|| boots.max()).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::Forgotten;
    use crate::{Life, NodeId};

    const MAX: u64 = Forgotten::MAX as u64;

    fn life(boot: u64) -> Life {
        Life { node: NodeId::new(1).unwrap(), boot }
    }

    #[test]
    fn oldest_forgotten_process_is_evicted_first() {
        let mut forgotten = Forgotten::default();
        (1..=MAX + 1).rev().for_each(|boot| _ = forgotten.insert(life(boot), boot));
        assert_eq!((forgotten.get(life(MAX + 1)), forgotten.get(life(1))), (None, Some(1)));
        assert_eq!(forgotten.in_order().next(), Some((life(MAX), MAX)));
    }

    #[test]
    fn processes_without_events_are_evicted_before_emitters() {
        let mut forgotten = Forgotten::default();
        forgotten.insert(life(0), 7);
        (1..=MAX).for_each(|boot| _ = forgotten.insert(life(boot), 0));
        assert_eq!((forgotten.get(life(0)), forgotten.get(life(1))), (Some(7), None));
    }
}
