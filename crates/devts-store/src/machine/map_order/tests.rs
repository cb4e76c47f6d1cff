//! Tests which maps count, and what it costs to find that out.

#![expect(clippy::disallowed_types, reason = "the states of users have such types")]

use crate::machine::base::{EncodedState, Profile};
use crate::machine::erased::{AnyMachine, MachineType};
use crate::machine::field_set::FieldSet;
use crate::machine::round_trip::RoundTrip;
use crate::machine::state_writer::write_state;
use crate::machine::timers::PendingTimers;
use crate::storage::blob::Blob;
use crate::storage::scratch::Scratch;
use crate::{At, Machine};
use indexmap::IndexMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

trait Value: Default + Serialize + DeserializeOwned + Send + 'static {}

impl<T: Default + Serialize + DeserializeOwned + Send + 'static> Value for T {}

#[derive(Default, Serialize, Deserialize)]
struct State<T>(T, Counted);

impl<T: Value> Machine for State<T> {
    const NAME: &'static str = "state";
    type Command = ();
    type Reply = ();

    fn apply(&mut self, (): (), _at: &mut At) {}
}

thread_local! {
    static DECODINGS: Cell<u32> = const { Cell::new(0) };
}

/// Counts how often a state is decoded.
#[derive(Default, Serialize, Deserialize)]
#[serde(from = "u8")]
struct Counted(u8);

impl From<u8> for Counted {
    fn from(byte: u8) -> Counted {
        DECODINGS.set(DECODINGS.get() + 1);
        Counted(byte)
    }
}

/// Hides the type of a map, so that only the experiment can tell whether it counts.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Opaque<T>(T);

fn encode<T: Value>(value: T) -> (EncodedState, Profile) {
    let machine_type = MachineType::of::<State<T>>();
    let scratch = Scratch::default();
    let state: &dyn AnyMachine = &State(value, Counted(0));
    let (state, ()) = write_state(machine_type, &scratch, || Ok((state, ())), |_, _| false).unwrap();
    let profile = Profile::of(&RoundTrip::new(machine_type, &scratch, &state), FieldSet::default()).unwrap();
    (EncodedState { state, timers: PendingTimers::default(), time: Duration::ZERO }, profile)
}

fn order<T: Value>(value: T) -> u64 {
    let (state, profile) = encode(value);
    DECODINGS.set(0);
    state.map_order(MachineType::of::<State<T>>(), &Scratch::default(), &profile).unwrap()
}

/// Returns a map with the keys up to `len` in ascending order, except that two of them are swapped.
fn swapped<M: FromIterator<(u32, u8)>>(len: u32, first: usize, second: usize) -> M {
    let mut keys = Vec::from_iter(0..len);
    keys.swap(first, second);
    keys.into_iter().map(|key| (key, 1)).collect()
}

fn index_map(first: usize, second: usize) -> IndexMap<u32, u8> {
    swapped(40, first, second)
}

#[test]
fn any_two_swapped_entries_of_an_index_map_change_the_hash() {
    let hashes = [(0, 0), (0, 1), (15, 16), (38, 39)].map(|(first, second)| order(index_map(first, second)));
    assert_eq!(HashSet::from(hashes).len(), hashes.len());
    assert_eq!(order(index_map(0, 1)), hashes[1]);
}

/// Nodes of different releases compare the hash.
#[test]
fn hash_matches_golden_value() {
    assert_eq!(order(index_map(0, 1)), 0xbf6d_b688_0670_0bab);
}

#[test]
fn index_map_counts_from_16_entries() {
    assert_eq!(order(swapped::<IndexMap<_, _>>(15, 0, 1)), 0);
    assert_ne!(order(swapped::<IndexMap<_, _>>(16, 0, 1)), 0);
}

#[derive(Default, Serialize, Deserialize)]
#[rustfmt::skip]
struct Wide<T> {
    a: u8, b: u8, c: u8, d: u8, e: u8, f: u8, g: u8, h: u8, inner: T,
    j: u8, k: u8, l: u8, m: u8, n: u8, o: u8, p: u8, q: u8,
}

#[test]
fn standard_maps_and_structs_cost_no_decoding() {
    let maps = (vec![swapped::<HashMap<_, _>>(40, 0, 1)], Some(swapped::<BTreeMap<_, _>>(40, 0, 1)));
    let small = swapped::<IndexMap<_, _>>(15, 0, 1);
    assert_eq!(order(Wide { inner: (maps, small), ..Wide::default() }), 0);
    assert_eq!(DECODINGS.get(), 0);
}

#[test]
fn standard_maps_and_structs_fail_the_experiment() {
    for len in 16..80 {
        let maps =
            (Opaque(swapped::<HashMap<_, _>>(len, 0, 1)), Opaque(swapped::<BTreeMap<_, _>>(len, 0, 1)));
        assert_eq!(order(Wide { inner: maps, ..Wide::default() }), 0);
        assert_eq!(DECODINGS.get(), 1);
    }
}

#[test]
fn index_map_counts_inside_other_containers() {
    fn assert_counts<T: Value>(wrap: impl Fn(IndexMap<u32, u8>) -> T) {
        let expected = order(wrap(index_map(0, 0)));
        assert_eq!(order(wrap(index_map(0, 0))), expected);
        assert_ne!(order(wrap(index_map(20, 21))), expected);
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Flattened<T> {
        #[serde(flatten)]
        rest: T,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum HumanReadable {
        Address(IpAddr),
    }

    #[derive(PartialEq, Eq, Serialize, Deserialize)]
    struct Member(u32, IndexMap<u32, u8>);

    impl std::hash::Hash for Member {
        fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
            self.0.hash(hasher);
        }
    }

    assert_counts(|inner| Wide { inner, ..Wide::default() });
    assert_counts(|map| (0..40).map(|key| (key, map.clone())).collect::<HashMap<u8, _>>());
    assert_counts(|map| (0..40).map(|key| (key, map.clone())).collect::<IndexMap<u8, _>>());
    assert_counts(|map| (0..40).map(|key| Member(key, map.clone())).collect::<HashSet<_>>());
    assert_counts(|map| (swapped::<HashMap<_, _>>(40, 0, 0), swapped::<BTreeMap<_, _>>(40, 0, 0), map));
    assert_counts(|map| {
        let addresses = map.into_keys().map(|key| (key, HumanReadable::Address(key.to_be_bytes().into())));
        addresses.collect::<IndexMap<_, _>>()
    });
    assert_counts(|map| Flattened {
        rest: map.into_keys().map(|key| (key.to_string(), 1_u8)).collect::<IndexMap<_, _>>(),
    });
}

#[test]
fn order_within_the_values_of_an_index_map_is_ignored() {
    let values = || (swapped::<HashMap<_, _>>(40, 0, 0), HashSet::<u8>::from_iter(0..40));
    let map = || (0..20).map(|key| (key, values())).collect::<IndexMap<u8, _>>();
    assert_eq!(order(map()), order(map()));
    assert_ne!(order(map()), 0);
}

#[test]
fn two_maps_that_exchange_their_orders_change_the_hash() {
    let state = |first, second| BTreeMap::from([(1_u8, first), (2, second)]);
    assert_ne!(
        order(state(index_map(0, 0), index_map(0, 1))),
        order(state(index_map(0, 1), index_map(0, 0)))
    );
}

#[test]
fn keys_that_differ_only_in_the_order_of_their_parts_are_told_apart() {
    let map = |keys: [(u8, u8); 2]| {
        keys.into_iter().chain((3..20).map(|key| (key, key))).map(|key| (key, ())).collect::<IndexMap<_, _>>()
    };
    assert_ne!(order(map([(1, 2), (2, 1)])), order(map([(2, 1), (1, 2)])));
}

#[test]
fn state_that_refuses_another_order_has_no_map_that_counts() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(try_from = "IndexMap<u32, u8>")]
    struct Sorted(IndexMap<u32, u8>);

    impl TryFrom<IndexMap<u32, u8>> for Sorted {
        type Error = &'static str;

        fn try_from(map: IndexMap<u32, u8>) -> Result<Sorted, &'static str> {
            map.keys().is_sorted().then_some(Sorted(map)).ok_or("it is not sorted")
        }
    }

    assert_eq!(order(Sorted(index_map(0, 0))), 0);
}

#[test]
fn entries_may_span_the_blocks_of_a_file() {
    let state = |first, second| {
        let entries = index_map(first, second).into_keys();
        entries
            .map(|key| (key, ("x".repeat(5_501 * key as usize), index_map(0, 0))))
            .collect::<IndexMap<_, _>>()
    };
    assert!(matches!(encode(state(0, 0)).0.state, Blob::File(..)));
    assert_ne!(order(state(0, 0)), order(state(14, 15)));
    assert_eq!(DECODINGS.get(), 1);
}

#[test]
fn profile_no_longer_fits_once_a_map_needs_the_experiment() {
    let (_, profile) = encode(swapped::<IndexMap<_, _>>(14, 0, 0));
    for (len, fits) in [(15, true), (16, false)] {
        let (state, _) = encode(swapped::<IndexMap<_, _>>(len, 0, 0));
        let machine_type = MachineType::of::<State<IndexMap<u32, u8>>>();
        assert_eq!(profile.fits(&RoundTrip::new(machine_type, &Scratch::default(), &state.state)), fits);
    }
}
