//! Compares the sorted collections with those of the standard library, under random operations.

use super::{SortedMap, SortedSet};
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

const KEYS: u64 = 24;
const STEPS: u64 = 5_000;

#[test]
fn map_behaves_like_a_b_tree() {
    let mut rng = Rng::new(1);
    let mut map = SortedMap::new();
    let mut model = BTreeMap::new();
    for step in 0..STEPS {
        let key = rng.below(KEYS);
        match rng.below(8) {
            0 | 1 => assert_eq!(map.insert(key, step), model.insert(key, step)),
            2 | 3 => assert_eq!(map.entry(key).or_insert(step), model.entry(key).or_insert(step)),
            4 => assert_eq!(map.remove(&key), model.remove(&key)),
            5 => assert_eq!(map.pop_first(), model.pop_first()),
            6 => {
                map.retain(|other, _| other % 11 != key);
                model.retain(|other, _| other % 11 != key);
            }
            _ => assert_eq!(map.get_mut(&key), model.get_mut(&key)),
        }
        assert!(map.iter().eq(&model), "step {step}: {map:?} differs from {model:?}");
    }
}

#[test]
fn collected_map_is_sorted_and_keeps_the_last_value_of_a_key() {
    let map = SortedMap::from_iter([("b", 1), ("a", 2), ("b", 3)]);
    assert_eq!(format!("{map:?}"), r#"{"a": 2, "b": 3}"#);
}

#[test]
fn set_behaves_like_a_b_tree() {
    let mut rng = Rng::new(2);
    let mut set = SortedSet::new();
    let mut model = BTreeSet::new();
    let even = || (0..KEYS).rev().filter(|item| item % 2 == 0);
    for step in 0..STEPS {
        let item = rng.below(KEYS);
        match rng.below(3) {
            0 => assert_eq!(set.insert(item), model.insert(item)),
            1 => assert_eq!(set.remove(&item), model.remove(&item)),
            _ => assert_eq!(set.contains(&item), model.contains(&item)),
        }
        assert!(set.iter().eq(&model), "step {step}: {set:?} differs from {model:?}");
        assert!(set.difference(&even().collect()).eq(model.difference(&even().collect())));
    }
}
