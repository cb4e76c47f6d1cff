//! Tests that a state is read back as it was written, unless storing it fails.

mod model;

use crate::machine::base::Profile;
use crate::machine::erased::{AnyMachine, MachineType, downcast_state};
use crate::machine::field_set::FieldSet;
use crate::machine::filter::Filtered;
use crate::machine::format::{decode, encode_checked};
use crate::machine::round_trip::RoundTrip;
use crate::storage::blob::Blob;
use crate::storage::scratch::Scratch;
use crate::{At, Machine};
use bytes::Bytes;
use devts::__private::read_cbor_seed;
use model::{Generator, Value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::marker::PhantomData;

const SEEDS: u64 = 3000;

#[derive(Debug, Serialize, Deserialize)]
struct State<T>(Vec<T>);

impl<T> Default for State<T> {
    fn default() -> Self {
        State(Vec::new())
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Machine for State<T> {
    const NAME: &'static str = "state";
    type Command = ();
    type Reply = ();

    fn apply(&mut self, (): (), _at: &mut At) {}
}

/// Encodes and verifies a state, as a compaction does.
fn store(machine_type: MachineType, state: &dyn AnyMachine) -> Result<Bytes, String> {
    let bytes = state.encode()?;
    let blob = Blob::from(bytes.clone());
    Profile::of(&RoundTrip::new(machine_type, &Scratch::default(), &blob), FieldSet::default())?;
    Ok(bytes)
}

/// Returns at most seven bytes from each read, so that items span the pieces as they do in a large file.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.0.read(&mut out[..7])
    }
}

/// Runs `read_back` on random values. It returns the text of each decoded copy, or why the value is refused.
/// Texts are compared because NaN equals nothing, and zero equals its negation.
fn assert_read_back(read_back: impl Fn(&State<Value>) -> Result<Vec<String>, String>) {
    let mut failures = Vec::new();
    let mut refusals = 0;
    for seed in 0..SEEDS {
        let mut generator = Generator::new(seed);
        let state = State(vec![generator.value()]);
        let text = format!("{state:?}");
        match read_back(&state) {
            Ok(copies) => {
                let wrong = copies.into_iter().find(|copy| *copy != text);
                failures.extend(wrong.map(|copy| format!("seed {seed}: {text} is read as {copy}")));
            }
            Err(_) if generator.may_be_refused => refusals += 1,
            Err(why) => failures.push(format!("seed {seed}: {text} is refused: {why}")),
        }
    }
    failures.sort_by_key(String::len);
    let shortest = failures[..failures.len().min(5)].join("\n");
    assert!(failures.is_empty(), "{} values fail. The shortest are:\n{shortest}", failures.len());
    assert!((1..SEEDS / 4).contains(&refusals), "{refusals}");
}

#[test]
fn any_state_is_read_back_unless_serde_cannot_represent_it() {
    let machine_type = MachineType::of::<State<Value>>();
    assert_read_back(|state| {
        let bytes = store(machine_type, state)?;
        let whole = (machine_type.decode)(&bytes.clone().into(), &|_| false).unwrap();
        let seed = Filtered::new(PhantomData::<State<Value>>, &|_| false);
        let in_pieces = read_cbor_seed(&mut Trickle(&bytes), seed).unwrap().unwrap();
        Ok(vec![format!("{:?}", downcast_state::<State<Value>>(&*whole)), format!("{in_pieces:?}")])
    });
}

#[test]
fn any_command_is_read_back_unless_serde_cannot_represent_it() {
    assert_read_back(|command| {
        Ok(vec![format!("{:?}", decode::<State<Value>>(&encode_checked(command)?).unwrap())])
    });
}

/// The main thread of Windows has such a stack. Only dropping the state recurses on it.
#[test]
fn deepest_state_needs_no_large_stack_from_its_caller() {
    let test = || {
        let machine_type = MachineType::of::<State<serde_json::Value>>();
        let within = |inner, _| serde_json::Value::from_iter([("inner", inner)]);
        let nested = |levels| State(vec![(1..levels).fold(serde_json::Value::Null, within)]);
        let bytes = store(machine_type, &nested(1024)).unwrap();
        assert_eq!((machine_type.decode)(&bytes.into(), &|_| false).map(drop), Ok(()));
        assert!(store(machine_type, &nested(1025)).unwrap_err().contains("more than 1024 levels"));
        assert!(encode_checked(&nested(129)).unwrap_err().contains("more than 128"), "a command");
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}

#[test]
fn error_names_the_fields_of_tuple_and_struct_variants() {
    #[derive(Serialize, Deserialize)]
    enum Tree {
        Tuple(u8, Box<Tree>),
        Struct { next: BTreeMap<String, Tree> },
        Unwritable(Option<Option<u8>>),
        Unreadable(#[serde(skip_deserializing)] u8, u8),
    }
    for (leaf, name) in [(Tree::Unwritable(Some(None)), "Unwritable"), (Tree::Unreadable(1, 2), "Unreadable")]
    {
        let tree = Tree::Tuple(1, Tree::Struct { next: BTreeMap::from([("key".into(), leaf)]) }.into());
        let why = store(MachineType::of::<State<Tree>>(), &State(vec![tree])).unwrap_err();
        assert!(why.starts_with(&format!("in `Tuple.Struct.next.{name}`: ")), "{why}");
    }
}

/// Like `Uuid`, this is written as bytes or as text, and is read from both in either representation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Id(String);

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.serialize_str(&self.0),
            false => serializer.serialize_bytes(self.0.as_bytes()),
        }
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Id, D::Error> {
        String::deserialize(deserializer).map(Id)
    }
}

/// Other releases store these bytes, and compare their digest.
#[test]
fn flattened_keys_that_have_a_text_form_are_stored_as_text() {
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        map: BTreeMap<Id, u8>,
    }
    let state = State(vec![Flat { map: BTreeMap::from([(Id("a".into()), 1)]) }]);
    assert_eq!(store(MachineType::of::<State<Flat>>(), &state).unwrap(), b"\x81\xbf\x61a\x01\xff"[..]);
}
