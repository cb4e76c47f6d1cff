//! [`Variant`]: passes the name and the content of an enum variant to a visitor.

use super::{Error, Items, Reader};
use cbor4ii::core::{major, marker};
use serde::Deserialize;
use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, Unexpected, VariantAccess, Visitor,
};

/// An enum variant.
pub(super) struct Variant<'v, 'a, 'de> {
    /// The map from the variant's name to its content.
    pub(super) items: &'v mut Items<'a, 'de>,
    /// The name, if the variant was encoded without content. It may still be decoded as a variant with
    /// content, because the receiver's version of the enum may have added optional fields.
    pub(super) name: Option<&'v str>,
}

impl<'de> Variant<'_, '_, 'de> {
    /// Returns the reader of the content, which is `nothing` if the variant was encoded without any.
    fn content<'r>(&'r mut self, nothing: &'r mut Reader<'de>) -> &'r mut Reader<'de> {
        if self.name.is_some() { nothing } else { self.items.reader }
    }
}

/// Returns a reader that yields `null`.
fn nothing<'de>() -> Reader<'de> {
    Reader::new(&[marker::NULL], 0)
}

impl<'de> EnumAccess<'de> for Variant<'_, '_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<(S::Value, Self), Error> {
        if let Some(name) = self.name {
            return Ok((seed.deserialize(StrDeserializer::<Error>::new(name))?, self));
        }
        match self.items.next_key_seed(seed)? {
            Some(variant) => Ok((variant, self)),
            None => Err(Error::invalid_type(Unexpected::Map, &"enum")),
        }
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, '_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.name.is_some() { Ok(()) } else { <()>::deserialize(&mut *self.items.reader) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.content(&mut nothing()))
    }

    fn tuple_variant<V: Visitor<'de>>(mut self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.content(&mut nothing()).deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let reader = &mut *self.items.reader;
        match self.name {
            Some(_) => reader.no_items().visit_map(visitor),
            None if reader.next()?.1 == major::MAP => reader.named_map()?.visit_map(visitor),
            None => reader.deserialize_any(visitor),
        }
    }
}
