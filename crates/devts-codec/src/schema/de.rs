//! The tracing `Deserializer`. It supplies a small sample for every value and records the requested type in
//! the tree. Types call the same methods as with postcard, so the recorded schema matches the wire format.

use super::named::{self, Fields, Selection};
use super::pass::{SampleRejected, Tracer, at_node, enter};
use super::tree::{Id, Kind, MAX_FULL_ATTEMPTS};
use serde::de::value::U32Deserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use std::any::type_name;

/// The string samples, offered in order until the type accepts one. Timestamps, UUIDs, hashes and addresses
/// accept only certain formats or lengths.
///
/// This list must never change, because [fingerprints depend on it](super).
const TEXTS: [&str; MAX_FULL_ATTEMPTS] = [
    "a",
    "",
    "1",
    "2000-01-01T00:00:00Z",
    "0123456789abcdef",
    "2000-01-01",
    "00:00:00",
    "2000-01-01T00:00:00",
    "http://a.b/",
    "1.0.0",
    "a@b.cc",
    "0123456789abcdef0123456789abcdef",
    // The remaining samples are offered only by a tree in `full` mode.
    "UTC",
    "USD",
    "US",
    "en",
    "GET",
    "1s",
    "P1D",
    "/a",
    "#000000",
    "text/plain",
    "127.0.0.1",
    "127.0.0.1:80",
    "+12125550123",
    "00:00:00:00:00:00",
    "01ARZ3NDEKTSV4RRFFQ69G5FAV",
    "2000-01-01T00:00:00+00:00[UTC]",
    "00000000-0000-0000-0000-000000000000",
    "0123456789abcdef01234567",
    "0123456789abcdef0123456789abcdef01234567",
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
];
const NUMBERS: [u8; 4] = [1, 0, 2, 100];

/// Extracts the inner type name, such as `Email` from `core::option::Option<Email>`.
fn name_in_option(name: &'static str) -> &'static str {
    name.split_once('<').and_then(|(_, inner)| inner.strip_suffix('>')).unwrap_or(name)
}

/// The deserializer for one node of the tree.
pub(super) struct TracingDeserializer<'a, 't> {
    pub(super) tracer: &'a mut Tracer<'t>,
    pub(super) node_id: Option<Id>,
    pub(super) sample: usize,
}

impl<'t> TracingDeserializer<'_, 't> {
    fn leaf(&mut self, name: &'static str) -> Result<(), SampleRejected> {
        self.tracer.step()?;
        if let Some(node_id) = self.node_id {
            self.tracer.tree.set_kind(node_id, Kind::Leaf(name), &[]);
        }
        Ok(())
    }

    fn number(&self) -> u8 {
        NUMBERS[self.tracer.tree.sample(self.sample) % NUMBERS.len()]
    }

    fn text(&self) -> &'static str {
        match self.tracer.tree.is_detailed() {
            true => TEXTS[self.tracer.tree.sample(self.sample) % self.tracer.tree.max_attempts()],
            false => TEXTS[(self.sample % 4).min(2)], // the stored hashes of `format` depend on this
        }
    }

    /// Enters a compound type, records it and visits its parts.
    fn compound<'de, V: Visitor<'de>>(
        mut self,
        (kind, names): (Kind, &'static [&'static str]),
        visitor: V,
        visit: impl FnOnce(V, TracingDeserializer<'_, 't>) -> Result<V::Value, SampleRejected>,
    ) -> Result<V::Value, SampleRejected> {
        self.open(type_name::<V::Value>(), kind, names)?;
        let result = visit(visitor, self.reborrow());
        self.close(result.is_ok());
        result
    }

    /// Records a compound value and visits its parts. Called directly for variants, whose enum has already
    /// been entered.
    fn content<'de, V: Visitor<'de>>(
        mut self,
        (kind, names): (Kind, &'static [&'static str]),
        visitor: V,
        visit: impl FnOnce(V, TracingDeserializer<'_, 't>) -> Result<V::Value, SampleRejected>,
    ) -> Result<V::Value, SampleRejected> {
        self.begin_content(kind, names);
        let result = visit(visitor, self.reborrow());
        self.end_content(result.is_ok());
        result
    }

    fn reborrow(&mut self) -> TracingDeserializer<'_, 't> {
        TracingDeserializer { tracer: &mut *self.tracer, node_id: self.node_id, sample: self.sample }
    }

    fn open(
        &mut self,
        name: &'static str,
        kind: Kind,
        names: &'static [&'static str],
    ) -> Result<(), SampleRejected> {
        self.node_id = self.tracer.open(self.node_id, name, true)?;
        self.begin_content(kind, names);
        Ok(())
    }

    fn close(&mut self, is_made: bool) {
        self.end_content(is_made);
        self.tracer.outer.pop();
    }

    fn begin_content(&mut self, kind: Kind, names: &'static [&'static str]) {
        if let Some(id) = self.node_id {
            self.tracer.tree.set_kind(id, kind, names);
        }
    }

    fn end_content(&mut self, is_made: bool) {
        if let Some(id) = self.node_id {
            self.tracer.tree.leave(id, is_made);
        }
    }

    /// Returns whether to put an element into an option, sequence or map.
    fn fill(&mut self) -> bool {
        self.node_id.map_or(self.sample % 2 == 1, |node_id| self.tracer.tree.fill(node_id, self.sample))
    }

    /// Visits the fields of a struct: all by position, or the required ones by name.
    fn fields<'de, V: Visitor<'de>>(mut self, len: usize, visitor: V) -> Result<V::Value, SampleRejected> {
        match self.fields_by_name() {
            Some(fields) => fields.visit(visitor),
            None => visitor.visit_seq(self.items(len, false)),
        }
    }

    /// Returns the fields of a struct, if this pass supplies them by name.
    fn fields_by_name(&mut self) -> Option<Fields<'_, 't>> {
        let node_id = self.node_id?;
        let selection = match self.tracer.named {
            true => Selection::Required,
            false => self.tracer.tree.goes_by_name(node_id).then_some(Selection::Possible)?,
        };
        Some(Fields::new(self.tracer, node_id, self.sample, selection))
    }

    /// Visits the members of a tuple or array.
    fn members<'de, V: Visitor<'de>>(mut self, len: usize, visitor: V) -> Result<V::Value, SampleRejected> {
        let result = visitor.visit_seq(self.items(len, false));
        if let (Err(_), Some(node_id)) = (&result, self.node_id) {
            let is_array = type_name::<V::Value>().starts_with('[');
            self.tracer.tree.add_unreached(node_id, len, is_array);
        }
        result
    }

    fn items<'b>(&'b mut self, len: usize, same_type: bool) -> Items<'b, 't> {
        Items {
            tracer: &mut *self.tracer,
            node_id: self.node_id,
            sample: self.sample,
            next: 0,
            len,
            same_type,
        }
    }
}

/// Methods that record a leaf and return a sample.
macro_rules! leaves {
    ($($method:ident $name:literal $visit:ident $self:ident => $sample:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(mut $self, visitor: V) -> Result<V::Value, SampleRejected> {
            $self.leaf($name)?;
            visitor.$visit($sample)
        }
    )*};
}

impl<'de> Deserializer<'de> for TracingDeserializer<'_, '_> {
    type Error = SampleRejected;

    leaves! {
        deserialize_bool "bool" visit_bool self => self.sample % 2 == 1;
        deserialize_i8 "i8" visit_i8 self => self.number() as i8;
        deserialize_i16 "i16" visit_i16 self => self.number().into();
        deserialize_i32 "i32" visit_i32 self => self.number().into();
        deserialize_i64 "i64" visit_i64 self => self.number().into();
        deserialize_i128 "i128" visit_i128 self => self.number().into();
        deserialize_u8 "u8" visit_u8 self => self.number();
        deserialize_u16 "u16" visit_u16 self => self.number().into();
        deserialize_u32 "u32" visit_u32 self => self.number().into();
        deserialize_u64 "u64" visit_u64 self => self.number().into();
        deserialize_u128 "u128" visit_u128 self => self.number().into();
        deserialize_f32 "f32" visit_f32 self => self.number().into();
        deserialize_f64 "f64" visit_f64 self => self.number().into();
        deserialize_char "char" visit_char self => self.text().chars().next().unwrap_or('a');
        deserialize_str "str" visit_str self => self.text();
        deserialize_string "str" visit_str self => self.text();
        deserialize_bytes "bytes" visit_bytes self => self.text().as_bytes();
        deserialize_byte_buf "bytes" visit_bytes self => self.text().as_bytes();
    }

    fn deserialize_unit<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, SampleRejected> {
        self.leaf("()")?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, SampleRejected> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleRejected> {
        self.compound((Kind::Option, &[]), visitor, |visitor, mut at| {
            if !at.fill() {
                return visitor.visit_none();
            }
            let node_id = at.tracer.child(at.node_id, 0);
            let name = name_in_option(type_name::<V::Value>());
            at_node(at.tracer, node_id, at.sample, name, |at| visitor.visit_some(at))
        })
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, SampleRejected> {
        let TracingDeserializer { tracer, node_id, sample } = self;
        let inner = tracer.open(node_id, type_name::<V::Value>(), false)?;
        let result = visitor.visit_newtype_struct(TracingDeserializer {
            tracer: &mut *tracer,
            node_id: inner,
            sample,
        });
        tracer.outer.pop();
        result
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleRejected> {
        self.compound((Kind::Seq, &[]), visitor, |visitor, mut at| {
            let len = usize::from(at.fill());
            visitor.visit_seq(at.items(len, true))
        })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleRejected> {
        self.compound((Kind::Map, &[]), visitor, |visitor, mut at| {
            let len = usize::from(at.fill());
            visitor.visit_map(at.items(2 * len, false))
        })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, SampleRejected> {
        self.compound((Kind::Tuple, &[]), visitor, |visitor, at| at.members(len, visitor))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, SampleRejected> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, SampleRejected> {
        let kind = self.tracer.kind_of(fields);
        self.compound(kind, visitor, |visitor, at| at.fields(fields.len(), visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, SampleRejected> {
        let name = type_name::<V::Value>();
        self.compound((Kind::Enum, variants), visitor, |visitor, at| match at.node_id {
            Some(node_id) => recorded_enum(at, node_id, variants, visitor),
            None => small_enum(at, (name, variants.len()), visitor),
        })
    }

    /// postcard does not support this method either, so such a type cannot be sent with it.
    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, SampleRejected> {
        self.node_id.into_iter().for_each(|node_id| self.tracer.tree.varies(node_id));
        Err(SampleRejected::custom("the format is not self-describing"))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleRejected> {
        self.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SampleRejected> {
        self.deserialize_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Visits the variant that the tree chooses.
fn recorded_enum<'de, V: Visitor<'de>>(
    at: TracingDeserializer<'_, '_>,
    node_id: Id,
    variants: &[&'static str],
    visitor: V,
) -> Result<V::Value, SampleRejected> {
    let TracingDeserializer { tracer, sample, .. } = at;
    if variants.is_empty() {
        return Err(SampleRejected::custom("the enum has no variants"));
    }
    for number in 0..variants.len() {
        tracer.tree.child(node_id, number);
    }
    let index = tracer.tree.variant(node_id);
    let by_name = tracer.tree.is_by_name().then(|| (node_id, variants[index]));
    let node_id = tracer.child(Some(node_id), index);
    // An enum may refuse a variant itself, such as a Windows string on Unix.
    at_node(tracer, node_id, sample, type_name::<V::Value>(), |at| {
        visitor.visit_enum(Variant { at, index, by_name })
    })
}

/// Visits an enum inside a recursive type. To keep the sample finite, variants are tried in order until one
/// is found that does not recurse.
fn small_enum<'de, V: Visitor<'de>>(
    at: TracingDeserializer<'_, '_>,
    (name, variants): (&'static str, usize),
    visitor: V,
) -> Result<V::Value, SampleRejected> {
    let TracingDeserializer { tracer, sample, .. } = at;
    let index = tracer.enter_small_enum(name, variants)?;
    let at = TracingDeserializer { tracer: &mut *tracer, node_id: None, sample };
    let mut result = visitor.visit_enum(Variant { at, index, by_name: None });
    tracer.leave_small_enum(result.as_mut().err());
    result
}

/// The items of a sequence, tuple or struct, or the alternating keys and values of a map.
struct Items<'a, 't> {
    tracer: &'a mut Tracer<'t>,
    node_id: Option<Id>,
    sample: usize,
    next: usize,
    len: usize,
    /// Whether all items have the same type and therefore share a tree node.
    same_type: bool,
}

impl Items<'_, '_> {
    fn item<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, SampleRejected> {
        let node_id = self.tracer.child(self.node_id, if self.same_type { 0 } else { self.next });
        self.next += 1;
        enter(self.tracer, node_id, self.sample, seed)
    }
}

impl<'de> SeqAccess<'de> for Items<'_, '_> {
    type Error = SampleRejected;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, SampleRejected> {
        if self.next < self.len { self.item(seed).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.len - self.next)
    }
}

impl<'de> MapAccess<'de> for Items<'_, '_> {
    type Error = SampleRejected;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, SampleRejected> {
        if self.next < self.len { self.item(seed).map(Some) } else { Ok(None) }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, SampleRejected> {
        self.item(seed)
    }

    /// Most map types call this method, which lets us trace the value even if the key rejects every sample.
    fn next_entry_seed<K: DeserializeSeed<'de>, V: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: V,
    ) -> Result<Option<(K::Value, V::Value)>, SampleRejected> {
        if self.next >= self.len {
            return Ok(None);
        }
        let key = self.item(key);
        if key.is_err() && !(self.node_id.is_some() && self.tracer.tree.is_full()) {
            return key.map(|_| None);
        }
        let value = self.item(value)?;
        Ok(Some((key?, value)))
    }
}

/// An enum variant, with its own tree node for the content.
struct Variant<'a, 't> {
    at: TracingDeserializer<'a, 't>,
    index: usize,
    /// The enum's tree node and the variant's name, if variants are visited by name.
    by_name: Option<(Id, &'static str)>,
}

impl<'de> EnumAccess<'de> for Variant<'_, '_> {
    type Error = SampleRejected;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), SampleRejected> {
        if let Some((node_id, name)) = self.by_name {
            let (variant, part) = named::part(seed, name)?;
            self.at.tracer.tree.set_part(node_id, self.index, part);
            return Ok((variant, self));
        }
        let index: U32Deserializer<SampleRejected> =
            u32::try_from(self.index).unwrap_or(u32::MAX).into_deserializer();
        Ok((seed.deserialize(index)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, '_> {
    type Error = SampleRejected;

    fn unit_variant(mut self) -> Result<(), SampleRejected> {
        self.at.leaf("()")
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, SampleRejected> {
        enter(self.at.tracer, self.at.node_id, self.at.sample, seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, SampleRejected> {
        self.at.content((Kind::Tuple, &[]), visitor, |visitor, at| at.members(len, visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, SampleRejected> {
        let kind = self.at.tracer.kind_of(fields);
        self.at.content(kind, visitor, |visitor, at| at.fields(fields.len(), visitor))
    }
}
