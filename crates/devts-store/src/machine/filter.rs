//! A deserializer adapter that shows each struct field to a callback, which may hide it from the type.
//!
//! A field that is neither hidden nor known to the type is an error: ignoring it would silently lose data.
//! Fields inside `flatten`, `tag` and `untagged` are not visible here, because serde buffers those values.
//!
//! The adapter also notes the fields and variants through which an error passes.

use devts_codec::encode::note_failure_in;
use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use std::any::type_name;
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

type Names = &'static [&'static str];

/// One occurrence of a struct field in the input.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<'a> {
    /// The name of the closest field or variant around the struct. Empty at the top level.
    pub(crate) parent: &'a str,
    pub(crate) name: &'a str,
    /// Identifies the type of the struct within this binary.
    pub(crate) owner: &'static str,
    /// The number of fields and variants around the struct.
    pub(crate) depth: usize,
    /// Whether the type being deserialized has this field.
    pub(crate) is_known: bool,
    /// Whether this is a variant of an enum instead, which only [`Filtered::showing_variants`] reports.
    pub(crate) is_variant: bool,
    /// Whether the value is null, which only [`Filtered::skipping_unknown`] reports.
    pub(crate) is_null: bool,
}

impl<'a> Field<'a> {
    /// Identifies a field that does not come from an input.
    pub(crate) fn named(parent: &'a str, name: &'a str) -> Field<'a> {
        Field { parent, name, owner: "", depth: 0, is_known: true, is_variant: false, is_null: false }
    }
}

/// Wraps a seed, deserializer, visitor or accessor, and wraps everything that it hands on.
pub(crate) struct Filtered<'a, T> {
    inner: T,
    scope: Scope<'a>,
}

/// What the callback sees.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    Fields,
    /// It cannot hide the variants.
    FieldsAndVariants,
    /// These are skipped, whatever the callback returns.
    UnknownFields,
}

#[derive(Clone, Copy)]
struct Scope<'a> {
    hides: &'a dyn Fn(Field<'_>) -> bool,
    shown: Shown,
    parent: &'static str,
    depth: usize,
    /// The fields of the struct, or the variants of the enum, that the wrapped visitor expects.
    names: Option<Names>,
    /// The type of that visitor.
    owner: &'static str,
}

impl<'a, T> Filtered<'a, T> {
    pub(crate) fn new(seed: T, hides: &'a dyn Fn(Field<'_>) -> bool) -> Filtered<'a, T> {
        Filtered {
            inner: seed,
            scope: Scope { hides, shown: Shown::Fields, parent: "", depth: 0, names: None, owner: "" },
        }
    }

    pub(crate) fn showing_variants(mut self) -> Filtered<'a, T> {
        self.scope.shown = Shown::FieldsAndVariants;
        self
    }

    /// Skips the unknown fields, and shows only those. That includes the fields which a unit struct or a unit
    /// variant has gained.
    pub(crate) fn skipping_unknown(mut self) -> Filtered<'a, T> {
        self.scope.shown = Shown::UnknownFields;
        self
    }
}

impl<'a> Scope<'a> {
    fn wrap<T>(self, inner: T) -> Filtered<'a, T> {
        Filtered { inner, scope: Scope { names: None, ..self } }
    }

    fn inside(self, parent: &'static str) -> Scope<'a> {
        Scope { parent, depth: self.depth + 1, ..self }
    }

    fn expecting<V>(self, names: Names, visitor: V) -> Filtered<'a, V> {
        Filtered { inner: visitor, scope: Scope { names: Some(names), owner: type_name::<V>(), ..self } }
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Filtered<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(self.scope.wrap(deserializer))
    }
}

macro_rules! forward_deserialize {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($argument,)* self.scope.wrap(visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Filtered<'_, D> {
    type Error = D::Error;

    forward_deserialize! {
        deserialize_any() deserialize_ignored_any() deserialize_identifier()
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_seq() deserialize_map()
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize) deserialize_tuple_struct(name: &'static str, len: usize)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if self.scope.shown != Shown::UnknownFields {
            return self.inner.deserialize_unit(self.scope.wrap(visitor));
        }
        // Asked for a unit, the CBOR decoder would skip a map without showing its keys.
        self.deserialize_struct("", &[], NoFields)?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_struct(name, fields, self.scope.expecting(fields, visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_enum(name, variants, self.scope.expecting(variants, visitor))
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! forward_visit {
    ($($method:ident($($value:ident: $type:ty)?))*) => {$(
        fn $method<E: Error>(self, $($value: $type)?) -> Result<V::Value, E> {
            self.inner.$method($($value)?)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Filtered<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    // The CBOR decoder never visits an integer narrower than 64 bits.
    forward_visit! {
        visit_unit() visit_none() visit_bool(value: bool) visit_f32(value: f32) visit_f64(value: f64)
        visit_i64(value: i64) visit_i128(value: i128) visit_u64(value: u64) visit_u128(value: u128)
        visit_str(value: &str) visit_borrowed_str(value: &'de str) visit_string(value: String)
        visit_bytes(value: &[u8]) visit_borrowed_bytes(value: &'de [u8]) visit_byte_buf(value: Vec<u8>)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(self.scope.wrap(deserializer))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(self.scope.wrap(deserializer))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<V::Value, A::Error> {
        self.inner.visit_seq(self.scope.wrap(seq))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(Entries { map, scope: self.scope, value_scope: self.scope })
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(Filtered { inner: data, scope: self.scope })
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Filtered<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(self.scope.wrap(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

/// The entries of a map, or the fields of a struct.
struct Entries<'a, A> {
    map: A,
    scope: Scope<'a>,
    /// The scope of the value whose key was read last.
    value_scope: Scope<'a>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Entries<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let Scope { hides, shown, parent, depth, names: Some(fields), owner, .. } = self.scope else {
            return self.map.next_key_seed(self.scope.wrap(seed));
        };
        while let Some(name) = self.map.next_key_seed(Lookup(fields))? {
            let is_known = matches!(name, Cow::Borrowed(_));
            let field = Field { owner, depth, is_known, ..Field::named(parent, &name) };
            if shown == Shown::UnknownFields {
                if !is_known {
                    hides(Field { is_null: self.map.next_value::<Option<IgnoredAny>>()?.is_none(), ..field });
                    continue;
                }
            } else if hides(field) {
                self.map.next_value::<IgnoredAny>()?;
                continue;
            }
            let Cow::Borrowed(name) = name else {
                let dot = if parent.is_empty() { "" } else { "." };
                return Err(A::Error::custom(format_args!("unknown field `{parent}{dot}{name}`")));
            };
            self.value_scope = self.scope.inside(name);
            return seed.deserialize(StrDeserializer::new(name)).map(Some);
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let value = self.map.next_value_seed(self.value_scope.wrap(seed));
        if value.is_err() && self.scope.names.is_some() {
            note_failure_in(self.value_scope.parent);
        }
        value
    }

    fn size_hint(&self) -> Option<usize> {
        self.map.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Filtered<'a, A> {
    type Error = A::Error;
    type Variant = Filtered<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let mut scope = self.scope;
        let (name, variant) = self.inner.variant_seed(Lookup(scope.names.unwrap_or_default()))?;
        if let Cow::Borrowed(name) = name {
            if scope.shown == Shown::FieldsAndVariants {
                (scope.hides)(Field {
                    depth: scope.depth,
                    is_variant: true,
                    ..Field::named(scope.parent, name)
                });
            }
            scope = scope.inside(name);
        }
        Ok((seed.deserialize(StrDeserializer::new(&name))?, scope.wrap(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Filtered<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        match self.scope.shown {
            Shown::UnknownFields => self.newtype_variant_seed(PhantomData::<()>),
            _ => self.inner.unit_variant(),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner
            .newtype_variant_seed(self.scope.wrap(seed))
            .inspect_err(|_| note_failure_in(self.scope.parent))
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.inner
            .tuple_variant(len, self.scope.wrap(visitor))
            .inspect_err(|_| note_failure_in(self.scope.parent))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, A::Error> {
        self.inner
            .struct_variant(fields, self.scope.expecting(fields, visitor))
            .inspect_err(|_| note_failure_in(self.scope.parent))
    }
}

/// Visits a unit as a struct without fields.
struct NoFields;

impl<'de> Visitor<'de> for NoFields {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("unit")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        // All fields are unknown, so the search for a known one skips them all.
        map.next_key::<IgnoredAny>().map(drop)
    }
}

/// Reads the name of a field or variant. The result is borrowed if the name is in the list, and owned if not.
struct Lookup(Names);

impl<'de> DeserializeSeed<'de> for Lookup {
    type Value = Cow<'static, str>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for Lookup {
    type Value = Cow<'static, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field or variant")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        let known = self.0.iter().find(|known| **known == name);
        Ok(known.map_or_else(|| Cow::Owned(name.to_owned()), |known| Cow::Borrowed(*known)))
    }
}
