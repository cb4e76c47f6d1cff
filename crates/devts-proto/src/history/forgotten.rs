//! The lives that no member lists any more, with their last events. They may return, and a node that was away may lack some of their events.

use crate::id::Life;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// Each with its place in the order, and its last event.
    lives: BTreeMap<Life, (u64, u64)>,
    /// The last place.
    count: u64,
}

impl Forgotten {
    /// How many are kept. Beyond that, lives without events are evicted, and then those that were forgotten first.
    pub const MAX: usize = 4096;

    /// Whether no life is kept.
    pub fn is_empty(&self) -> bool {
        self.lives.is_empty()
    }

    /// The last event of a life.
    pub fn get(&self, life: Life) -> Option<u64> {
        self.lives.get(&life).map(|(_, last)| *last)
    }

    /// Adds a life as the one that was forgotten last. Returns the life that it has evicted.
    pub fn insert(&mut self, life: Life, last: u64) -> Option<Life> {
        self.count += 1;
        self.lives.insert(life, (self.count, last));
        if self.lives.len() <= Self::MAX {
            return None;
        }
        let (&first, _) = self.lives.iter().min_by_key(|(_, (place, last))| (*last > 0, *place))?;
        self.lives.remove(&first).map(|_| first)
    }

    /// Adds a life if it has more events than are known here. So lives without events take no room.
    pub(crate) fn raise(&mut self, life: Life, last: u64) {
        if last > self.get(life).unwrap_or(0) {
            self.insert(life, last);
        }
    }

    /// Removes a life that has returned. Returns its last event.
    pub fn remove(&mut self, life: Life) -> Option<u64> {
        self.lives.remove(&life).map(|(_, last)| last)
    }

    /// All lives with their last events, in the order in which they were forgotten.
    pub fn in_order(&self) -> impl DoubleEndedIterator<Item = (Life, u64)> {
        let mut lives: Vec<_> =
            self.lives.iter().map(|(life, (place, last))| (*place, *life, *last)).collect();
        lives.sort_unstable();
        lives.into_iter().map(|(_, life, last)| (life, last))
    }

    /// The highest boot number, if the table is full. Unknown lives up to it may have been evicted.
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
    fn the_first_forgotten_life_is_evicted_first() {
        let mut forgotten = Forgotten::default();
        (1..=MAX + 1).rev().for_each(|boot| _ = forgotten.insert(life(boot), boot));
        assert_eq!((forgotten.get(life(MAX + 1)), forgotten.get(life(1))), (None, Some(1)));
        assert_eq!(forgotten.in_order().next(), Some((life(MAX), MAX)));
    }

    #[test]
    fn lives_without_events_displace_no_emitter() {
        let mut forgotten = Forgotten::default();
        forgotten.insert(life(0), 7);
        (1..=MAX).for_each(|boot| _ = forgotten.insert(life(boot), 0));
        assert_eq!((forgotten.get(life(0)), forgotten.get(life(1))), (Some(7), None));
    }
}
