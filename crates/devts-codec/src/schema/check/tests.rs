//! Tests that a type is rejected if, and only if, its `Serialize` and `Deserialize` disagree.

#![expect(clippy::disallowed_types, reason = "user types may contain them")]

use crate::encode::Codec;
use crate::schema::fixtures::NestedCbor;
use crate::schema::value::TracedType;
use crate::schema::{Check, Checked};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet, LinkedList, VecDeque};
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};
use std::num::{NonZeroI8, NonZeroU64, Wrapping};
use std::ops::{Bound, Range};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

fn checked<T: Serialize + DeserializeOwned>(codec: Codec) -> Checked {
    let ty = match codec {
        Codec::Postcard => TracedType::encoded::<T, crate::encode::Postcard>(),
        Codec::Cbor => TracedType::encoded::<T, crate::encode::Cbor>(),
    };
    super::super::checked(ty, codec)
}

fn fault<T: Serialize + DeserializeOwned>() -> Option<String> {
    checked::<T>(Codec::Postcard).fault
}

/// Derives `Serialize` and `Deserialize` for each type.
macro_rules! types {
    ($($item:item)*) => {$( #[allow(dead_code, reason = "the types are only traced")] #[derive(Serialize, Deserialize)] $item )*};
}

types! {
    enum Step { A, #[serde(skip)] B, C, D }
    struct Steps { count: u8, steps: Vec<Step> }
    struct Unwritten { #[serde(default, skip_serializing)] note: u8, count: u8 }
    struct Unread { #[serde(skip_deserializing)] note: u8, count: u8 }
    #[serde(untagged)] enum Untagged { Number(u8), Text(String) }
    #[serde(tag = "kind")] enum Tagged { Number { it: u8 }, Text { it: String } }
    #[serde(tag = "kind", content = "it")] enum Adjacent { Number(u8), Text(String) }
    struct Flat { count: u8, #[serde(flatten)] rest: Plain }
    struct Outer { plain: Plain, maybe: Option<Untagged> }
    struct Pair(u8, #[serde(default, skip_serializing_if = "Option::is_none")] Option<u8>);
    struct Rest(u8, #[serde(default, skip_serializing_if = "is_zero")] u32);
    struct Named { id: devts_proto::NodeId, list: Vec<Rest> }
    enum Turn { Stop, Go(u8, #[serde(default, skip_serializing_if = "String::is_empty")] String) }
    struct Full(u8, #[serde(default, skip_serializing_if = "Vec::is_empty")] Vec<u8>);
    struct Mixed { #[serde(serialize_with = "as_u32")] count: i64 }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn as_u32<S: Serializer>(count: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u32(*count as u32)
}

#[test]
fn types_that_would_be_misread_are_rejected_with_their_name() {
    let varies = "its form depends on the value";
    for (fault, words) in [
        (fault::<Step>(), ["`Step`", "variant `C` is read as `D`"]),
        (fault::<Steps>(), ["`Steps`", "`steps`: variant `C` is read as `D`"]),
        (fault::<Unwritten>(), ["`Unwritten`", "field `note` is read and not written"]),
        (fault::<Unread>(), ["`Unread`", "field `note` is written and not read"]),
        (fault::<Untagged>(), ["`Untagged`", varies]),
        (fault::<Tagged>(), ["`Tagged`", varies]),
        (fault::<Adjacent>(), ["`Adjacent`", varies]),
        (fault::<Flat>(), ["`Flat`", varies]),
        (fault::<Outer>(), ["`Outer`", "field `maybe`"]),
        (fault::<Pair>(), ["`Pair`", "1 values are written and 2 are read"]),
        (fault::<Rest>(), ["`Rest`", "1 values are written and 2 are read"]),
        (fault::<Named>(), ["`Named`", "1 values are written and 2 are read"]),
        (fault::<Turn>(), ["`Turn`", "1 values are written and 2 are read"]),
        (fault::<Full>(), ["`Full`", "1 values are written and 2 are read"]),
        (fault::<Mixed>(), ["`Mixed`", "`count`: u32 is read as i64"]),
    ] {
        let fault = fault.expect(words[1]);
        assert!(words.iter().all(|word| fault.contains(word)), "{fault}");
        assert!(fault.contains("codec = \"cbor\""), "{fault}");
    }
}

types! {
    struct Plain { a: i64, b: Option<Option<String>> }
    enum LastSkipped { A, B(u8), C { it: char }, #[serde(skip)] D }
    struct Skipped { #[serde(skip)] local: u8, count: u8 }
    struct Sometimes { #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<u8>, count: u8 }
    #[serde(rename_all = "kebab-case")] enum Renamed { FirstOne, #[serde(alias = "x")] SecondOne }
    struct TwoNames { #[serde(rename(serialize = "b", deserialize = "c"))] a: u8, #[serde(rename = "a")] b: u8 }
    enum TwoVariants { #[serde(rename(serialize = "B", deserialize = "C"))] A, #[serde(rename = "A")] B }
    enum Other { A, #[serde(other)] B }
    #[serde(transparent)] struct Transparent { it: Vec<u8> }
    #[serde(from = "u8", into = "u8")] #[derive(Clone)] struct Into(i64);
    #[serde(try_from = "String", into = "String")] #[derive(Clone)] struct Email(String);
    struct With { #[serde(with = "pairs")] map: BTreeMap<String, u8>, after: u8 }
    struct Generic<T> { it: T, phantom: PhantomData<T> }
    struct Tree { value: i64, children: Vec<Tree>, parent: Option<Box<Tree>> }
    enum List { Cons(i64, Box<List>), Nil }
    enum Egg { Laid(Box<Hen>), Fried }
    struct Hen { eggs: Vec<Egg>, first: Option<Egg> }
    enum Never {}
    struct Unit;
    struct Empty {}
}

impl From<u8> for Into {
    fn from(it: u8) -> Into {
        Into(it.into())
    }
}

impl From<Into> for u8 {
    fn from(Into(it): Into) -> u8 {
        it as u8
    }
}

impl TryFrom<String> for Email {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Email, &'static str> {
        if text.contains('@') { Ok(Email(text)) } else { Err("no email") }
    }
}

impl From<Email> for String {
    fn from(Email(text): Email) -> String {
        text
    }
}

/// Serializes a map and deserializes a list of pairs, which have the same encoding.
mod pairs {
    use super::{BTreeMap, Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(
        map: &BTreeMap<String, u8>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        map.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<BTreeMap<String, u8>, D::Error> {
        Ok(Vec::<(String, u8)>::deserialize(deserializer)?.into_iter().collect())
    }
}

/// Serializes a tuple and deserializes an option, which have the same encoding.
struct ByHand(bool);

impl Serialize for ByHand {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 { (1u8, 7u8).serialize(serializer) } else { 0u8.serialize(serializer) }
    }
}

impl<'de> Deserialize<'de> for ByHand {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ByHand, D::Error> {
        Ok(ByHand(Option::<u8>::deserialize(deserializer)?.is_some()))
    }
}

/// `Sent` can only be serialized, and `Received` only deserialized.
struct Sent;
struct Received;

impl Serialize for Received {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        panic!("expected panic")
    }
}

impl<'de> Deserialize<'de> for Received {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Received, D::Error> {
        u8::deserialize(deserializer).map(|_| Received)
    }
}

impl Serialize for Sent {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(1)
    }
}

impl<'de> Deserialize<'de> for Sent {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Sent, D::Error> {
        Err(serde::de::Error::custom("this type is serialize-only"))
    }
}

macro_rules! assert_accepted {
    ($($type:ty),* $(,)?) => {$( assert_eq!(fault::<$type>(), None, stringify!($type)); )*};
}

#[test]
fn types_of_the_standard_library_are_accepted() {
    assert_accepted! {
        (), bool, i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize, f32, f64, char, String, Box<str>, Cow<'static, str>,
        Vec<u8>, Box<[u16]>, [u8; 32], [(); 2], VecDeque<i8>, LinkedList<bool>, BinaryHeap<u8>, BTreeSet<String>, HashSet<char>,
        BTreeMap<(u8, String), Vec<Option<f64>>>, HashMap<String, HashMap<i64, ()>>, Option<Option<Option<u8>>>,
        Result<u8, String>, Duration, SystemTime, IpAddr, SocketAddr, PathBuf, std::ffi::CString, NonZeroI8, NonZeroU64, Wrapping<i16>,
        Reverse<u8>, Cell<u8>, RefCell<String>, Mutex<Vec<u8>>, PhantomData<u8>, Range<u32>, Bound<u8>, Box<Box<i64>>,
        (u8, (u16, (i8, ((), String)))), Bytes, devts_proto::NodeId,
    }
    assert_accepted! { NestedCbor<Tagged> }
}

#[test]
fn types_that_are_decoded_correctly_are_accepted() {
    assert_accepted! {
        Plain, LastSkipped, Skipped, Sometimes, Renamed, TwoNames, TwoVariants, Other, Transparent, Into, Email, With, Generic<Vec<Plain>>,
        Generic<Generic<()>>, Tree, List, Egg, Hen, Never, Option<Never>, Unit, Empty, ByHand, Sent, Received,
    }
}

/// Like `uuid::Uuid`, accepts exactly 16 bytes.
struct Uuid([u8; 16]);

impl Serialize for Uuid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Uuid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Uuid, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        bytes[..].try_into().map(Uuid).map_err(|_| serde::de::Error::custom("not 16 bytes"))
    }
}

/// Rejects every sample.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Code(String);

impl TryFrom<String> for Code {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Code, &'static str> {
        if text.starts_with("code-") { Ok(Code(text)) } else { Err("no code") }
    }
}

impl From<Code> for String {
    fn from(Code(text): Code) -> String {
        text
    }
}

types! {
    struct Defaulted { #[serde(default)] code: Code, place: u32 }
    struct Aliased { code: Code, #[serde(alias = "sum")] amount: i64, note: String }
    struct Long { code: Code, blocks: [[[[u8; 2]; 16]; 16]; 16], biome: u8 }
    enum Message { Long(Box<Long>), Short(Untagged) }
    struct Paid { id: Uuid, step: Step }
    struct Coded<T> { code: Code, inner: Option<(Code, T)>, after: T }
}

/// A field whose type rejects some or all sample values must not prevent the later fields from being checked.
#[test]
fn fields_after_a_type_that_rejects_samples_are_checked() {
    assert_eq!(fault::<(Uuid, Code, u8)>(), None);
    assert!(fault::<Paid>().unwrap().contains("variant `C` is read as `D`"));
    assert_eq!(fault::<Defaulted>(), None);
    assert!(fault::<(Uuid, Untagged)>().unwrap().contains("its form depends on the value"));
    assert!(
        fault::<Message>().unwrap().contains("its form depends on the value"),
        "after a type that is too large"
    );
    assert_eq!(crate::schema::of_decoded::<Aliased>(), "{code:!Code:str,amount=sum:i64,note:str}");
    let schema = crate::schema::of_decoded::<(Uuid, Coded<i64>)>();
    assert_eq!(schema, "(bytes,{code:!Code:str,inner:?(!Code:str,_),after:i64})");
    let misread = crate::schema::state_misread(
        &crate::schema::of_decoded::<Coded<u32>>(),
        &crate::schema::of_decoded::<Coded<i64>>(),
    );
    assert!(misread.unwrap().contains("u32 is read as i64"));
    // Schemas from builds before 0.1.0, which stop at the first type that rejects a sample.
    for written in ["[!Uuid:bytes]", "[(!Uuid:bytes)]", "[{id:!Uuid:bytes}]"] {
        assert_eq!(crate::schema::state_misread(written, "[bytes={balance:i64,limit:i64}]"), None);
    }
}

types! {
    struct First { code: Code, count: u8 }
    struct Last { id: Uuid, count: u8, #[serde(alias = "number")] code: Code }
}

/// In CBOR, a struct reports a missing field only after it has decoded all the fields that are present.
#[test]
fn untraceable_type_hides_later_fields_in_cbor() {
    fn of<T: Serialize + DeserializeOwned>() -> (String, Option<String>) {
        let Checked { text, uncovered, .. } = checked::<T>(Codec::Cbor);
        (text, uncovered)
    }
    assert_eq!(of::<Last>(), ("{code:str,count:u8,id:bytes}".into(), None));
    assert!(of::<Vec<First>>().1.is_some_and(|uncovered| uncovered.contains("behind `Code`")));
    for whole_or_varying in [of::<Plain>(), of::<Flat>(), of::<Tagged>(), of::<Untagged>()] {
        assert_eq!(whole_or_varying.1, None);
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Seen {
    Count { count: u32 },
    At { ip: IpAddr, by: devts_proto::NodeId, mark: () },
    Times { count: i128 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Place {
    at: SocketAddr,
    #[serde(flatten)]
    what: Option<Seen>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Number {
    Narrow(f32),
    Wide(f64),
}

fn in_cbor<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: T) -> Result<(), String> {
    let bytes = super::encode_checked(
        &value,
        Codec::Cbor,
        (super::decodes_to_same::<T, crate::encode::Cbor>, Check::EachValue),
    );
    let bytes = bytes.map_err(|error| error.to_string())?;
    assert_eq!(Codec::Cbor.decode(&bytes), Ok(value));
    Ok(())
}

/// serde buffers the content of tagged, untagged and flattened types before it knows the target type.
#[test]
fn tagged_enum_values_round_trip_or_are_rejected() {
    let seen = || Seen::At { ip: [10, 0, 0, 7].into(), by: devts_proto::NodeId::new(42).unwrap(), mark: () };
    assert_eq!(in_cbor(Seen::Count { count: 1 }), Ok(()));
    assert_eq!(in_cbor(seen()), Ok(()));
    assert_eq!(in_cbor(vec![Seen::Count { count: 1 }, seen()]), Ok(()));
    assert_eq!(in_cbor(Place { at: ([10, 0, 0, 7], 80).into(), what: Some(seen()) }), Ok(()));
    assert_eq!(in_cbor(Number::Narrow(1.5)), Ok(()));
    assert!(in_cbor(Seen::Times { count: 1 }).unwrap_err().contains("i128 is not supported"));
    assert!(in_cbor(Number::Wide(0.1)).unwrap_err().contains("read back as another value"));
}

/// Types whose samples all survive a round trip are checked again only for values that skip a field.
#[test]
fn only_types_that_may_be_misread_are_checked_value_by_value() {
    fn is_certain<T: Serialize + DeserializeOwned>() -> bool {
        checked::<T>(Codec::Cbor).check == Check::Passed
    }
    assert!(
        is_certain::<Plain>()
            && is_certain::<(devts_proto::NodeId, IpAddr, Tree)>()
            && is_certain::<Sometimes>()
    );
    assert!(is_certain::<BTreeMap<String, Vec<Duration>>>() && is_certain::<Uuid>());
    assert!(!is_certain::<Seen>() && !is_certain::<Vec<Place>>() && !is_certain::<Code>());
    assert_eq!(checked::<Plain>(Codec::Postcard).check, Check::Passed);
    assert_eq!(checked::<(u8, Vec<NestedCbor<Plain>>)>(Codec::Postcard).check, Check::EachValue);
}

/// The iteration order of a `HashMap` or `HashSet` differs between equal values.
#[test]
fn unordered_collections_are_accepted_in_cbor() {
    for size in [2, 10, 100] {
        let map: HashMap<u32, (Option<u8>, Vec<u8>)> =
            (0..size).map(|key| (key, ((key % 2 == 0).then_some(7), vec![1; key as usize % 3]))).collect();
        assert_eq!(in_cbor(map), Ok(()), "{size}");
        let set: HashSet<Option<u32>> = (0..size).map(Some).chain([None]).collect();
        assert_eq!(in_cbor(set), Ok(()), "{size}");
    }
}
