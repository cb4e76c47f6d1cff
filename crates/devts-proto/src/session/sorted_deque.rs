//! A sorted map for keys that are inserted and removed in roughly ascending order, such as request ids and
//! deadlines.
//!
//! Operations at either end take constant time. Other operations move up to half of the entries, which takes
//! less than a microsecond for a thousand requests.

use alloc::collections::VecDeque;

/// A sorted map backed by a deque.
#[derive(Debug)]
pub(super) struct SortedDeque<K, V>(VecDeque<(K, V)>);

impl<K, V> Default for SortedDeque<K, V> {
    fn default() -> SortedDeque<K, V> {
        SortedDeque(VecDeque::new())
    }
}

impl<K: Ord, V> SortedDeque<K, V> {
    /// Returns the index of the key, or the index at which to insert it.
    fn find(&self, key: &K) -> Result<usize, usize> {
        match self.0.front() {
            Some((first, _)) if first == key => Ok(0),
            _ => self.0.binary_search_by(|(known, _)| known.cmp(key)),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn first(&self) -> Option<&(K, V)> {
        self.0.front()
    }

    /// Returns the values that follow those which satisfy `is_skipped`. The latter must form a prefix.
    pub(super) fn values_after(&self, is_skipped: impl Fn(&V) -> bool) -> impl Iterator<Item = &V> {
        self.0.range(self.0.partition_point(|(_, value)| is_skipped(value))..).map(|(_, value)| value)
    }

    /// Returns the lowest key whose value matches.
    pub(super) fn find_key(&self, matches: impl Fn(&V) -> bool) -> Option<&K> {
        self.0.iter().find(|(_, value)| matches(value)).map(|(key, _)| key)
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.find(key).ok().map(|at| &self.0[at].1)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.find(key).ok().map(|at| &mut self.0[at].1)
    }

    /// Inserts a key that must not be in the map yet.
    pub(super) fn insert(&mut self, key: K, value: V) {
        if self.0.back().is_none_or(|(last, _)| *last < key) {
            return self.0.push_back((key, value));
        }
        let at = self.find(&key).expect_err("the key must not be in the map yet");
        self.0.insert(at, (key, value));
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.find(key).ok()?;
        // Most removals are at the front, where `pop_front` is cheaper than `remove`.
        let (_, value) = if at == 0 { self.0.pop_front()? } else { self.0.remove(at)? };
        if self.0.is_empty() {
            self.0.shrink_to(RETAINED_CAPACITY);
        }
        Some(value)
    }

    /// Returns all keys in ascending order.
    pub(super) fn into_keys(self) -> impl Iterator<Item = K> {
        self.0.into_iter().map(|(key, _)| key)
    }
}

/// Capacity that an empty map retains.
const RETAINED_CAPACITY: usize = 64;

#[cfg(test)]
mod tests {
    use super::SortedDeque;
    use alloc::collections::BTreeMap;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ascending_map_behaves_like_a_btree_map(steps in vec((0..3_u8, 0..20_u8), 0..200)) {
            let mut entries = SortedDeque::default();
            let mut map = BTreeMap::new();
            for (number, (operation, key)) in steps.into_iter().enumerate() {
                match operation {
                    0 if !map.contains_key(&key) => {
                        entries.insert(key, number);
                        map.insert(key, number);
                    }
                    1 => prop_assert_eq!(entries.remove(&key), map.remove(&key)),
                    _ => prop_assert_eq!(entries.get_mut(&key), map.get_mut(&key)),
                }
                prop_assert_eq!(entries.get(&key), map.get(&key));
                let first = entries.first().map(|(key, value)| (key, value));
                prop_assert_eq!((first, entries.len()), (map.first_key_value(), map.len()));
            }
            prop_assert!(entries.into_keys().eq(map.into_keys()));
        }
    }
}
