//! A type that covers serde's data model and its common attributes, and random values of it.

use crate::support::hash::hash_words;
use bytes::Bytes;
use devts::NodeId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

macro_rules! types {
    ($($item:item)*) => {$( #[derive(Debug, Serialize, Deserialize)] $item )*};
}

types! {
    pub(super) enum Value {
        Leaf(Leaf),
        List(Vec<Value>),
        Tuple(Box<Value>, Option<Box<Value>>),
        Struct { fields: Box<Fields>, transparent: Transparent },
        Keys(Keys),
        Internal(Box<Internal>),
        Adjacent(Box<Adjacent>),
        Untagged(Box<Untagged>),
        Flat(Box<Flat>),
        FlatKeys(FlatKeys),
    }

    pub(super) enum Leaf {
        UnitVariant,
        EmptyTuple(),
        EmptyStruct {},
        Units((), Unit, Empty, [u8; 0], Result<(), ()>),
        Unsigned(u8, u16, u32, u64),
        Signed(i8, i16, i32, i64),
        Wide(u128, i128),
        Floats(f32, f64),
        Text(bool, char, String, Displayed),
        Bytes(Bytes, Vec<u8>, [u8; 2]),
        Structs(Newtype, Pair, Duration),
        TwoRepresentations(IpAddr, SocketAddr, NodeId),
        Options(Option<Option<u8>>),
        OptionalUnit(Option<()>),
        OptionalNewtype(Option<Newtype>),
        Json(Option<serde_json::Value>),
    }

    pub(super) struct Unit;
    pub(super) struct Empty {}
    pub(super) struct Newtype(Option<u8>);
    pub(super) struct Pair(u8, String);
    #[serde(transparent)]
    pub(super) struct Transparent { inner: Box<Value> }

    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub(super) struct Fields {
        #[serde(rename = "größe, in a name that needs a byte for its length", alias = "size")]
        renamed: Value,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        skipped_if_empty: Vec<Value>,
        #[serde(skip_serializing_if = "Option::is_none")]
        skipped_if_none: Option<u8>,
        #[serde(skip)]
        _skipped: (),
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    pub(super) enum Key { Unit, Number(u8), Named { text: String } }

    pub(super) enum Keys {
        Text(BTreeMap<String, Value>),
        Numbers(BTreeMap<i64, Value>),
        Tuples(BTreeMap<(String, Option<u8>), bool>),
        Enums(BTreeMap<Key, bool>, BTreeSet<Key>),
        Bytes(BTreeMap<Bytes, bool>),
        Addresses(BTreeMap<IpAddr, bool>),
    }

    #[serde(tag = "type", rename_all = "snake_case")]
    pub(super) enum Internal { Unit, Struct { value: Value }, Newtype(Fields), Map(BTreeMap<u8, Value>) }

    #[serde(tag = "t", content = "c")]
    pub(super) enum Adjacent {
        Unit,
        Newtype(Option<Value>),
        Nothing(()),
        Address(IpAddr),
        Tuple(u8, Value),
        Struct { value: Value },
    }

    #[serde(untagged)]
    pub(super) enum Untagged {
        Unit,
        Bool(bool),
        Integer(i64),
        Float(f64),
        Text(String),
        Tuple(u8, Value),
        Struct { value: Value },
    }

    pub(super) struct Flat {
        direct: Value,
        #[serde(flatten)]
        named: Named,
        #[serde(flatten)]
        variant: FlatVariant,
        #[serde(flatten)]
        rest: BTreeMap<String, Value>,
    }

    pub(super) struct Named { named: Value }
    pub(super) enum FlatVariant { Newtype(Value), Struct { value: Value } }

    #[serde(bound(deserialize = "K: Ord + Deserialize<'de>"))]
    pub(super) struct FlatMap<K> {
        name: u8,
        #[serde(flatten)]
        map: BTreeMap<K, bool>,
    }

    pub(super) enum FlatKeys {
        Unsigned(FlatMap<u64>),
        Signed(FlatMap<i32>),
        Bool(FlatMap<bool>),
        Char(FlatMap<char>),
        Option(FlatMap<Option<u8>>),
        Address(FlatMap<IpAddr>),
        NodeId(FlatMap<NodeId>),
        Tuple(FlatMap<(u8, u8)>),
    }
}

/// Is written with `collect_str`, which splits a long text into chunks.
#[derive(Debug)]
pub(super) struct Displayed(String);

impl Serialize for Displayed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{}", self.0.escape_debug()))
    }
}

impl<'de> Deserialize<'de> for Displayed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Displayed, D::Error> {
        String::deserialize(deserializer).map(Displayed)
    }
}

/// Generates a value from a random seed.
pub(super) struct Generator {
    random: u64,
    depth: u32,
    /// Whether serde buffers the current part before it knows its type.
    is_buffered: bool,
    /// Whether the value has a part that serde or CBOR may be unable to represent.
    pub(super) may_be_refused: bool,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        Generator { random: seed, depth: 0, is_buffered: false, may_be_refused: false }
    }

    pub(super) fn value(&mut self) -> Value {
        self.depth += 1;
        let value = match if self.depth > 3 { 0 } else { self.below(11) } {
            0 | 1 => Value::Leaf(self.leaf()),
            2 => Value::List(self.some(Self::value)),
            3 => Value::Tuple(self.value().into(), self.option(|this| this.value().into())),
            4 => Value::Struct {
                fields: self.fields().into(),
                transparent: Transparent { inner: self.value().into() },
            },
            5 => Value::Keys(self.keys()),
            6 => Value::Internal(self.buffered(Self::internal).into()),
            7 => Value::Adjacent(self.adjacent().into()),
            8 => Value::Untagged(self.buffered(Self::untagged).into()),
            9 => Value::Flat(self.flat().into()),
            _ => Value::FlatKeys(self.flat_keys()),
        };
        self.depth -= 1;
        value
    }

    fn leaf(&mut self) -> Leaf {
        let leaf = match self.below(16) {
            0 => Leaf::UnitVariant,
            1 => Leaf::EmptyTuple(),
            2 => Leaf::EmptyStruct {},
            3 => Leaf::Units((), Unit, Empty {}, [], self.option(|_| ()).ok_or(())),
            4 => Leaf::Unsigned(self.bits() as _, self.bits() as _, self.bits() as _, self.bits() as _),
            5 => Leaf::Signed(self.bits() as _, self.bits() as _, self.bits() as _, self.bits() as _),
            6 => Leaf::Wide(self.bits(), self.bits() as _),
            7 => Leaf::Floats(self.float() as _, self.float()),
            8 => Leaf::Text(self.bool(), self.char(), self.text(), Displayed(self.text())),
            9 => Leaf::Bytes(self.text().into(), self.some(Self::byte), [self.byte(), self.byte()]),
            10 => {
                let duration = Duration::from_nanos(self.bits() as _);
                Leaf::Structs(Newtype(self.option(Self::byte)), Pair(self.byte(), self.text()), duration)
            }
            11 => Leaf::TwoRepresentations(self.address(), (self.address(), 80).into(), self.node_id()),
            12 => Leaf::Options(self.option(|this| this.option(Self::byte))),
            13 => Leaf::OptionalUnit(self.option(|_| ())),
            14 => Leaf::OptionalNewtype(self.option(|this| Newtype(this.option(Self::byte)))),
            _ => Leaf::Json(self.option(|this| match this.bool() {
                true => serde_json::json!({ "list": [null, -1, 0.5, {}], "text": this.text() }),
                false => serde_json::Value::Null,
            })),
        };
        self.may_be_refused |= match &leaf {
            // serde's buffer has no place for these numbers.
            Leaf::Wide(..) => self.is_buffered,
            // CBOR has only one `null`. A unit becomes `null` in the human-readable representation.
            Leaf::Options(Some(None))
            | Leaf::OptionalUnit(Some(()))
            | Leaf::OptionalNewtype(Some(Newtype(None)))
            | Leaf::Json(Some(serde_json::Value::Null)) => true,
            _ => false,
        };
        leaf
    }

    fn fields(&mut self) -> Fields {
        Fields {
            renamed: self.value(),
            skipped_if_empty: self.some(Self::value),
            skipped_if_none: self.option(Self::byte),
            _skipped: (),
        }
    }

    fn keys(&mut self) -> Keys {
        let key = |this: &mut Self| match this.below(3) {
            0 => Key::Unit,
            1 => Key::Number(this.byte()),
            _ => Key::Named { text: this.text() },
        };
        match self.below(6) {
            0 => Keys::Text(self.some(|this| (this.text(), this.value()))),
            1 => Keys::Numbers(self.some(|this| (this.bits() as _, this.value()))),
            2 => Keys::Tuples(self.some(|this| ((this.text(), this.option(Self::byte)), true))),
            3 => Keys::Enums(self.some(|this| (key(this), true)), self.some(key)),
            4 => Keys::Bytes(self.some(|this| (this.text().into(), true))),
            _ => Keys::Addresses(self.some(|this| (this.address(), true))),
        }
    }

    fn internal(&mut self) -> Internal {
        match self.below(4) {
            0 => Internal::Unit,
            1 => Internal::Struct { value: self.value() },
            2 => Internal::Newtype(self.fields()),
            _ => Internal::Map(self.some(|this| (this.byte(), this.value()))),
        }
    }

    fn adjacent(&mut self) -> Adjacent {
        match self.below(6) {
            0 => Adjacent::Unit,
            1 => Adjacent::Newtype(self.option(Self::value)),
            2 => Adjacent::Nothing(()),
            3 => Adjacent::Address(self.address()),
            4 => Adjacent::Tuple(self.byte(), self.value()),
            _ => Adjacent::Struct { value: self.value() },
        }
    }

    fn untagged(&mut self) -> Untagged {
        match self.below(7) {
            0 => Untagged::Unit,
            1 => Untagged::Bool(self.bool()),
            2 => Untagged::Integer(self.bits() as _),
            3 => Untagged::Float(self.float()),
            4 => Untagged::Text(self.text()),
            5 => Untagged::Tuple(self.byte(), self.value()),
            _ => Untagged::Struct { value: self.value() },
        }
    }

    fn flat(&mut self) -> Flat {
        let direct = self.value();
        self.buffered(|this| Flat {
            direct,
            named: Named { named: this.value() },
            variant: match this.bool() {
                true => FlatVariant::Newtype(this.value()),
                false => FlatVariant::Struct { value: this.value() },
            },
            rest: this.some(|this| (this.text(), this.value())),
        })
    }

    fn flat_keys(&mut self) -> FlatKeys {
        let keys = match self.below(8) {
            0 => FlatKeys::Unsigned(self.flat_map(|this| this.bits() as _)),
            1 => FlatKeys::Signed(self.flat_map(|this| this.bits() as _)),
            2 => FlatKeys::Bool(self.flat_map(Self::bool)),
            3 => FlatKeys::Char(self.flat_map(Self::char)),
            4 => FlatKeys::Option(self.flat_map(|this| this.option(Self::byte))),
            5 => FlatKeys::Address(self.flat_map(Self::address)),
            6 => FlatKeys::NodeId(self.flat_map(Self::node_id)),
            _ => FlatKeys::Tuple(self.flat_map(|this| (this.byte(), this.byte()))),
        };
        // serde takes only a scalar as a flattened key, and from its buffer only text or an unsigned integer.
        self.may_be_refused |= match keys {
            FlatKeys::Tuple(_) => true,
            FlatKeys::Signed(_) | FlatKeys::Bool(_) | FlatKeys::Option(_) => self.is_buffered,
            _ => false,
        };
        keys
    }

    fn flat_map<K: Ord>(&mut self, key: impl Fn(&mut Self) -> K) -> FlatMap<K> {
        FlatMap { name: self.byte(), map: self.some(|this| (key(this), true)) }
    }

    fn buffered<T>(&mut self, generate: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.is_buffered, true);
        let value = generate(self);
        self.is_buffered = outer;
        value
    }

    fn some<T, C: FromIterator<T>>(&mut self, generate: impl Fn(&mut Self) -> T) -> C {
        (0..self.below(3)).map(|_| generate(self)).collect()
    }

    fn option<T>(&mut self, generate: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.bool().then(|| generate(self))
    }

    /// Returns a number near a power of two, or its complement. That is where encodings change their length.
    fn bits(&mut self) -> u128 {
        let shift = if self.bool() { self.below(128) } else { [0, 7, 8, 16, 32, 63, 64, 127][self.below(8)] };
        let number = (1_u128 << shift) + self.below(3) as u128 - 1;
        if self.bool() { number } else { !number }
    }

    fn float(&mut self) -> f64 {
        [0.0, -0.0, 1.0, 0.1, 5e-324, f64::MAX, f64::NEG_INFINITY, f64::NAN][self.below(8)]
    }

    fn text(&mut self) -> String {
        let len = [0, 1, 2, 23, 24, 64, 255, 256][self.below(8)];
        self.char().to_string().repeat(len)
    }

    fn char(&mut self) -> char {
        ['7', 'a', 'ß', '€', '🦀'][self.below(5)]
    }

    fn address(&mut self) -> IpAddr {
        if self.bool() { self.bits().to_be_bytes().into() } else { [10, 0, 0, self.byte()].into() }
    }

    fn node_id(&mut self) -> NodeId {
        NodeId::new(self.bits() as u64 | 1).unwrap()
    }

    fn byte(&mut self) -> u8 {
        self.below(256) as u8
    }

    fn bool(&mut self) -> bool {
        self.below(2) == 0
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random = hash_words(&[self.random]);
        (self.random % limit as u64) as usize
    }
}
