//! Tests which changes to a type affect its schema, and that schema texts are stable.

#![expect(clippy::disallowed_types, reason = "their schemas are under test")]

mod aliases;

use super::fixtures::{FixedLength, schema};
use super::{Fingerprint, fnv1a, trace};
use crate::encode::Postcard;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::num::{NonZeroI8, NonZeroU64};
use std::path::PathBuf;
use std::time::Duration;

/// Puts each group of types into its own module, so that different definitions can share a name.
macro_rules! types {
    ($($module:ident { $($item:item)* })*) => {$(
        #[allow(dead_code, unused_imports, reason = "the types are only traced")]
        mod $module { use super::*; $(#[derive(Deserialize)] $item)* }
    )*};
}

types! {
    plain { pub(super) struct Event { pub(super) a: i64, pub(super) b: String } }
    renamed_type { pub(super) struct Happening { a: i64, b: String } }
    swapped { pub(super) struct Event { b: String, a: i64 } }
    other_integer { pub(super) struct Event { a: u64, b: String } }
    renamed_field { pub(super) struct Event { a: i64, c: String } }
    nested { pub(super) struct Event { inner: plain::Event } }
    nested_swapped { pub(super) struct Event { inner: swapped::Event } }
    path { pub(super) struct Event { path: PathBuf } }
    full_path { pub(super) struct Event { path: std::path::PathBuf } }
    structs {
        pub(super) struct Unit;
        pub(super) struct Newtype(pub(super) u32);
        pub(super) struct Pair(u32, bool);
        pub(super) struct Empty {}
        pub(super) struct Ref<'a> { text: Cow<'a, str> }
    }
    enums {
        pub(super) enum All { Unit, Newtype(u8), Tuple(u8, char), Struct { x: f32, y: Option<f64> } }
        pub(super) enum Inner { A(All), B(i8), C }
        pub(super) struct Container { one: Inner, two: Vec<Inner>, three: HashMap<String, Inner> }
        pub(super) enum Never {}
    }
    tolerant {
        pub(super) struct Event { #[serde(default)] new: u8, b: String, may: Option<u8>, a: i64 }
        pub(super) struct Outer { inner: Vec<Event> }
        pub(super) struct Never { before: u8, never: Panics }
    }
    recursive {
        pub(super) struct Tree { value: i64, children: Vec<Tree> }
        pub(super) struct Rose(Vec<Rose>);
        pub(super) enum List { Cons(i64, Box<List>), Nil }
        pub(super) enum Expression { Sum(Box<Expression>, Box<Expression>), Not(Box<Expression>), Value { it: i64 } }
        pub(super) enum Egg { Laid(Hen) }
        pub(super) enum Hen { Hatched(Box<Egg>), First }
        pub(super) struct Wrap<T> { it: T }
        pub(super) struct Endless { it: Box<Endless> }
        pub(super) struct BesideEndless { it: Option<Endless>, after: u8 }
    }
}

fn text<T: DeserializeOwned>() -> String {
    trace::<T>(false)
}

fn full<T: DeserializeOwned>() -> String {
    super::of_decoded::<T>()
}

/// Returns the schema for a codec with field names.
fn named<T: DeserializeOwned>() -> String {
    trace::<T>(true)
}

#[test]
fn primitives_and_containers_are_traced() {
    assert_eq!(text::<(bool, i8, i16, i32, i64, i128)>(), "(bool,i8,i16,i32,i64,i128)");
    assert_eq!(text::<(u8, u16, u32, u64, u128)>(), "(u8,u16,u32,u64,u128)");
    assert_eq!(text::<(f32, f64, char, String)>(), "(f32,f64,char,str)");
    assert_eq!(text::<()>(), "()");
    assert_eq!(text::<Option<Vec<Option<u8>>>>(), "?[?u8]");
    assert_eq!(text::<BTreeMap<String, HashSet<u16>>>(), "[str=[u16]]");
    assert_eq!(text::<[u8; 32]>(), "(u8*32)");
    assert_eq!(text::<Result<u8, String>>(), "<Ok:u8|Err:str>");
    assert_eq!(text::<Duration>(), "{secs:u64,nanos:u32}");
    assert_eq!(text::<Box<str>>(), "str");
    assert_eq!(text::<std::net::IpAddr>(), "<V4:(u8*4)|V6:(u8*16)>");
}

#[test]
fn structs_are_traced() {
    assert_eq!(text::<plain::Event>(), "{a:i64,b:str}");
    assert_eq!(text::<structs::Unit>(), "()");
    assert_eq!(text::<structs::Newtype>(), "u32");
    assert_eq!(text::<structs::Pair>(), "(u32,bool)");
    assert_eq!(text::<structs::Empty>(), "{}");
    assert_eq!(text::<structs::Ref<'static>>(), "{text:str}");
}

#[test]
fn all_enum_variants_are_traced() {
    let all = "<Unit|Newtype:u8|Tuple:(u8,char)|Struct:{x:f32,y:?f64}>";
    assert_eq!(text::<enums::All>(), all);
    let inner = format!("<A:{all}|B:i8|C>");
    assert_eq!(text::<enums::Container>(), format!("{{one:{inner},two:[{inner}],three:[str={inner}]}}"));
    assert_eq!(text::<(u8, enums::Never)>(), "(u8,<>)");
    assert_eq!(text::<enums::Never>(), "<>");
}

#[test]
fn tracing_terminates_on_recursive_types() {
    assert_eq!(text::<recursive::Tree>(), "{value:i64,children:[^2]}");
    assert_eq!(text::<recursive::Rose>(), "[^1]");
    assert_eq!(text::<recursive::List>(), "<Cons:(i64,^1)|Nil>");
    assert_eq!(text::<recursive::Expression>(), "<Sum:(^1*2)|Not:^1|Value:{it:i64}>");
    assert_eq!(text::<recursive::Egg>(), "<Laid:<Hatched:^2|First>>");
    assert_eq!(text::<recursive::Endless>(), "{it:!Box<Endless>:^1}");
    assert_eq!(text::<recursive::BesideEndless>(), "{it:?{it:!Box<Endless>:^1},after:u8}");
}

#[test]
fn nested_generic_type_is_not_treated_as_recursive() {
    assert_eq!(text::<recursive::Wrap<recursive::Wrap<u8>>>(), "{it:{it:u8}}");
    assert_eq!(text::<Vec<Vec<u8>>>(), "[[u8]]");
}

#[test]
fn different_definitions_have_different_schemas() {
    let differ = [
        text::<plain::Event>(),
        text::<swapped::Event>(),
        text::<other_integer::Event>(),
        text::<renamed_field::Event>(),
        text::<nested::Event>(),
        text::<nested_swapped::Event>(),
    ];
    let hashes: HashSet<u64> = differ.iter().map(|text| fnv1a(text.as_bytes())).collect();
    assert_eq!(hashes.len(), differ.len(), "{differ:?}");
}

#[test]
fn renamed_types_have_the_same_schema() {
    assert_eq!(text::<plain::Event>(), text::<renamed_type::Happening>());
    assert_eq!(text::<path::Event>(), text::<full_path::Event>());
    assert_eq!(text::<path::Event>(), "{path:str}");
    assert_eq!(text::<(String, PathBuf)>(), "(str*2)");
}

/// Optional fields can be added and removed without changing the schema.
#[test]
fn schema_for_named_codecs_has_only_required_fields() {
    assert_eq!(named::<plain::Event>(), "{a:i64,b:str}");
    assert_eq!(named::<swapped::Event>(), "{a:i64,b:str}");
    assert_eq!(named::<tolerant::Event>(), "{a:i64,b:str}");
    assert_eq!(named::<other_integer::Event>(), "{a:u64,b:str}");
    assert_eq!(named::<(tolerant::Outer, u8)>(), "({inner:[{a:i64,b:str}]},u8)");
    assert_eq!(named::<structs::Pair>(), "(u32,bool)");
    assert_eq!(named::<structs::Empty>(), "{}");
    assert_eq!(named::<enums::All>(), "<Unit|Newtype:u8|Tuple:(u8,char)|Struct:{x:f32}>");
    assert_eq!(named::<recursive::Tree>(), "{children:[^2],value:i64}");
    assert_eq!(named::<recursive::BesideEndless>(), "{after:u8}");
    assert_eq!(named::<tolerant::Never>(), "{before:u8,never:!Panics:str}");
}

#[test]
fn rejected_sample_is_followed_by_another() {
    assert_eq!(text::<(NonZeroI8, NonZeroU64)>(), "(i8,u64)");
    assert_eq!(text::<devts_proto::NodeId>(), "u64");
    assert_eq!(text::<(FixedLength<1>, u8)>(), "(str,u8)");
    assert_eq!(text::<(FixedLength<0>, u8)>(), "(str,u8)");
}

#[test]
fn types_that_reject_all_samples_are_marked_by_name() {
    #[derive(Deserialize)]
    #[allow(dead_code)]
    struct Event {
        before: u8,
        picky: FixedLength<7>,
        after: u16,
    }
    #[derive(Deserialize)]
    #[allow(dead_code)]
    struct Around {
        maybe: Option<FixedLength<7>>,
        many: Vec<Event>,
        after: u16,
    }
    assert_eq!(text::<FixedLength<7>>(), "!FixedLength<7>:str");
    assert_eq!(text::<Event>(), "{before:u8,picky:!FixedLength<7>:str,after:_}");
    assert_eq!(
        text::<Around>(),
        "{maybe:?!FixedLength<7>:str,many:[{before:u8,picky:!FixedLength<7>:str,after:_}],after:u16}"
    );
}

#[test]
fn types_that_need_a_self_describing_format_are_named() {
    #[derive(Deserialize)]
    #[serde(untagged)]
    #[allow(dead_code)]
    enum Untagged {
        A(u8),
        B(String),
    }
    assert_eq!(text::<Untagged>(), "!Untagged");
    assert_eq!(text::<serde::de::IgnoredAny>(), "!IgnoredAny");
}

struct Panics;

impl<'de> Deserialize<'de> for Panics {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        assert!(text.len() > 100, "expected panic");
        Ok(Panics)
    }
}

#[test]
fn panic_in_deserialize_counts_as_a_rejected_sample() {
    assert_eq!(text::<(u8, Panics)>(), "(u8,!Panics:str)");
}

#[test]
fn os_string_traces_only_the_native_variant() {
    let os = text::<std::ffi::OsString>();
    if cfg!(unix) {
        assert_eq!(os, "<Unix:[u8]|Windows:!OsString>");
    }
    assert!(os.starts_with('<'), "{os}");
}

#[derive(Deserialize)]
#[allow(dead_code)]
struct Deep<T>(T, ());

#[derive(Deserialize)]
#[allow(dead_code)]
struct Wide<T> {
    a: T,
    b: T,
    c: T,
}

type Four<T> = Deep<Deep<Deep<Deep<T>>>>;
type Sixteen<T> = Four<Four<Four<Four<T>>>>;
type Wide4<T> = Wide<Wide<Wide<Wide<T>>>>;

#[test]
fn depth_and_size_are_bounded() {
    let deep = text::<Sixteen<Sixteen<Sixteen<Sixteen<Four<u8>>>>>>();
    assert!(deep.contains('~') && deep.len() < 1000, "{deep}");
    let wide = text::<Wide4<Wide4<u8>>>();
    assert!(wide.contains('~') && wide.len() < 100_000, "{} bytes", wide.len());
    type Cube<T> = [[[T; 32]; 32]; 32];
    assert_eq!(
        full::<(Cube<Cube<FixedLength<27>>>, u8)>(),
        "(((((((!FixedLength<27>:str*32)*32)*32)*32)*32)*32),_)"
    );
}

struct Query(u8);

impl<'de> Deserialize<'de> for Query {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u8::deserialize(deserializer).map(Query)
    }
}

impl serde::Serialize for Query {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(self.0)
    }
}

#[test]
fn the_reply_is_part_of_the_schema() {
    let schema = super::of_event::<Query, Vec<String>, Postcard>();
    assert_eq!(schema.text, "u8 -> [str]");
    assert_eq!(schema.fingerprint.hash, fnv1a(schema.text.as_bytes()));
}

/// If this test fails, nodes of this version would reject the events of the previous version. Do not just
/// update the hashes: such a change requires a new wire version.
#[test]
fn hashes_never_change() {
    let golden = |text: String, hash: u64| assert_eq!(fnv1a(text.as_bytes()), hash, "{text}");
    assert_eq!(fnv1a(b""), 0xcbf2_9ce4_8422_2325);
    assert_eq!(fnv1a(b"foobar"), 0x8594_4171_f739_67e8);
    golden(text::<plain::Event>(), 0x814d_e4b2_d37f_3334);
    golden(text::<enums::Container>(), 0xb184_70d5_adb7_9f41);
    golden(text::<recursive::Expression>(), 0x12ef_840a_79d1_f46f);
    // This text contains the name of the type, which was `Picky` when the hash was recorded.
    golden(text::<FixedLength<7>>().replace("FixedLength", "Picky"), 0xdd8f_2365_a1ad_11c4);
}

/// Rejects every sample. Depending on the compiler, its type name may include the lifetime.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Tag<'a>(Cow<'a, str>);

impl<'de> Deserialize<'de> for Tag<'_> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.starts_with("tag-") { Ok(Tag(text.into())) } else { Err(serde::de::Error::custom("no tag")) }
    }
}

impl serde::Serialize for Tag<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

#[derive(Deserialize, serde::Serialize)]
struct Tagged {
    tag: Tag<'static>,
    count: u32,
}

#[test]
fn a_hash_does_not_depend_on_the_compiler() {
    let schema = schema::<Tagged>();
    assert_eq!(schema.text, "{tag:str,count:u32} -> ()");
    // Builds before 0.1.0 hashed type names, which compilers from 2024 print without the lifetime.
    let marked = ["{tag:!Tag:str,count:_} -> ()", "{tag:!Tag:str,count:u32} -> ()"];
    assert!(
        marked
            .iter()
            .all(|text| schema.fingerprint.is_same(&Fingerprint::from_lock_file(fnv1a(text.as_bytes()), "")))
    );
}

#[test]
fn map_values_are_traced_after_an_untraceable_key() {
    type Key = Tag<'static>;
    let map = schema::<BTreeMap<Key, u32>>();
    assert_eq!((&*map.text, map.uncovered), ("[str=u32] -> ()", None));
    assert_eq!(schema::<BTreeMap<Key, Result<u8, Vec<i64>>>>().text, "[str=<Ok:u8|Err:[i64]>] -> ()");
    let array = schema::<([Key; 3], u8)>();
    assert_eq!(array.text, "((str*3),_) -> ()");
    assert_eq!(schema::<[Key; 3]>().uncovered, None);
    let tuple = schema::<(u8, Key, u32)>();
    assert_eq!(tuple.text, "(u8,str,_) -> ()");
    assert!(tuple.uncovered.is_some_and(|uncovered| uncovered.contains("behind `Tag")));
    let optional = super::of_state::<(Option<FixedLength<27>>, Key, u32)>();
    assert!(
        optional.uncovered.is_some_and(|uncovered| uncovered.contains("behind `Tag")),
        "an option hides nothing"
    );
}

#[test]
fn fields_are_traced_after_hundreds_of_untraceable_ones() {
    #[derive(Deserialize)]
    #[allow(dead_code)]
    struct Orders<T> {
        ids: Wide4<Wide<FixedLength<27>>>,
        after: T,
    }
    assert!(full::<Orders<u32>>().ends_with(",after:u32}"));
    assert!(full::<Orders<i64>>().ends_with(",after:i64}"));
    assert_eq!(super::of_state::<Orders<u32>>().uncovered, None);
}

#[test]
fn types_that_are_compared_only_in_part_are_reported() {
    let uncovered = super::of_state::<Wide4<Wide4<u8>>>().uncovered;
    assert!(uncovered.is_some_and(|uncovered| uncovered.contains("only in part")));
}

/// Deserializes without consuming any input.
struct Marker;

impl<'de> Deserialize<'de> for Marker {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Ok(Marker)
    }
}

#[test]
fn type_that_consumes_no_input_does_not_block_tracing() {
    assert_eq!(super::of_state::<(Marker, FixedLength<27>)>().uncovered, None);
}

/// Types such as time zones, currency codes and ULIDs accept only strings in a specific format.
#[test]
fn common_string_formats_have_a_sample() {
    assert_eq!(full::<(FixedLength<3>, u8)>(), "(str,u8)");
    assert_eq!(full::<(FixedLength<26>, u8)>(), "(str,u8)");
    assert_eq!(full::<(FixedLength<27>, u8)>(), "(!FixedLength<27>:str,_)");
}
