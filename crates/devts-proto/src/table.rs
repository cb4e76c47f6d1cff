//! A sorted map for keys that are looked up for every event but change only with the membership.
//!
//! It caches the index of the last lookup, since most lookups repeat that key or ask for the next one.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Index;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A sorted map backed by vectors, optimised for repeated and sequential lookups.
#[derive(Debug)]
pub struct Table<K, V> {
    keys: Vec<K>,
    /// In key order. Boxed to make insertions cheap, since they shift all later values.
    values: Vec<Box<V>>,
    /// The index of the last lookup. It is only a hint and is verified before use.
    last: AtomicUsize,
}

impl<K: Clone, V: Clone> Clone for Table<K, V> {
    fn clone(&self) -> Table<K, V> {
        Table { keys: self.keys.clone(), values: self.values.clone(), last: AtomicUsize::new(0) }
    }
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Table<K, V> {
        Table { keys: Vec::new(), values: Vec::new(), last: AtomicUsize::new(0) }
    }
}

impl<K: Ord + Copy, V> Table<K, V> {
    /// Returns the index of the key, or the index at which to insert it.
    #[inline]
    fn find(&self, key: &K) -> Result<usize, usize> {
        let last = self.last.load(Relaxed);
        if self.keys.get(last) == Some(key) {
            return Ok(last);
        }
        let next = last + 1;
        let found = if self.keys.get(next) == Some(key) { Ok(next) } else { self.keys.binary_search(key) };
        if let Ok(at) = found {
            self.last.store(at, Relaxed);
        }
        found
    }

    /// Returns a reference to the value of `key`.
    #[inline]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.find(key).ok().map(|at| &*self.values[at])
    }

    /// Returns a mutable reference to the value of `key`.
    #[inline]
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.find(key).ok().map(|at| &mut *self.values[at])
    }

    /// Returns whether the table contains `key`.
    #[inline]
    pub fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    /// Sets the value of a key, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(at) => Some(core::mem::replace(&mut *self.values[at], value)),
            Err(at) => {
                self.keys.insert(at, key);
                self.values.insert(at, Box::new(value));
                None
            }
        }
    }

    /// Returns the value of `key`, inserting the result of `make` if it is missing.
    #[inline]
    pub fn get_or_insert_with(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        let at = self.find(&key).unwrap_or_else(|at| {
            self.keys.insert(at, key);
            self.values.insert(at, Box::new(make()));
            at
        });
        &mut self.values[at]
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.find(key).ok()?;
        self.keys.remove(at);
        Some(*self.values.remove(at))
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.keys.clear();
        self.values.clear();
    }
}

impl<K, V> Table<K, V> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Iterates over the keys in ascending order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.keys.iter()
    }

    /// Iterates over the values in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.values.iter().map(|value| &**value)
    }

    /// Iterates mutably over the values in key order.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.values.iter_mut().map(|value| &mut **value)
    }

    /// Iterates over the entries in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.keys().zip(self.values())
    }

    /// Iterates over the entries in key order, with mutable values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.keys.iter().zip(self.values.iter_mut().map(|value| &mut **value))
    }
}

impl<K: Ord + Copy, V> Index<&K> for Table<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("key not found in table")
    }
}

#[cfg(test)]
mod tests {
    use super::Table;
    use alloc::collections::BTreeMap;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn table_behaves_like_a_btree_map(steps in vec((0..4_u8, 0..12_u8), 0..200)) {
            let mut table = Table::default();
            let mut map = BTreeMap::new();
            for (number, (operation, key)) in steps.into_iter().enumerate() {
                match operation {
                    0 => prop_assert_eq!(table.insert(key, number), map.insert(key, number)),
                    1 => prop_assert_eq!(table.remove(&key), map.remove(&key)),
                    2 => prop_assert_eq!(table.get_mut(&key), map.get_mut(&key)),
                    _ => {
                        let made = *table.get_or_insert_with(key, || number);
                        prop_assert_eq!(made, *map.entry(key).or_insert(number));
                    }
                }
                prop_assert!(table.iter().eq(map.iter()) && table.len() == map.len());
            }
        }
    }
}
