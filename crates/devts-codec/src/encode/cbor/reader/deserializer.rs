//! Maps each type of serde's data model to the CBOR items that it accepts.

use super::variant::Variant;
use super::{Error, Reader};
use crate::encode::unknown_fields::note_skipped_value;
use cbor4ii::core::dec::{Decode, Read, if_major};
use cbor4ii::core::{major, marker};
use serde::de::value::SeqDeserializer;
use serde::de::{Deserializer, Error as _, Unexpected, Visitor};
use serde::forward_to_deserialize_any;

/// The empty array, which encodes a unit value.
const EMPTY: u8 = major::ARRAY << 5;

/// Implements the integer methods. As a map key, an integer may be encoded as a string.
macro_rules! integers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.next()?.1 {
                major::UNSIGNED => visitor.visit_u64(self.unsigned()?),
                major::STRING if self.is_key => {
                    let text = self.text()?;
                    match (text.parse(), text.parse()) {
                        (Ok(number), _) => visitor.visit_u64(number),
                        (_, Ok(number)) => visitor.visit_i64(number),
                        _ => Err(Error::invalid_type(Unexpected::Str(&text), &visitor)),
                    }
                }
                _ => self.deserialize_any(visitor),
            }
        }
    )*};
}

/// Implements the sequence methods. A byte string is accepted as a sequence of `u8`.
macro_rules! lists {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Error> {
            match self.next()?.1 {
                major::ARRAY => return self.list()?.visit_seq(visitor),
                major::BYTES => {}
                _ => return self.deserialize_any(visitor),
            }
            let bytes = self.byte_string()?;
            let mut numbers = SeqDeserializer::<_, Error>::new(bytes.iter().copied());
            let list = visitor.visit_seq(&mut numbers)?;
            numbers.end()?;
            Ok(list)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.next()?.1 {
            major::ARRAY => self.list()?.visit_seq(visitor),
            major::MAP => self.map()?.visit_map(visitor),
            _ => self.scalar()?.visit(visitor),
        }
    }

    forward_to_deserialize_any! { bool char bytes byte_buf map }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.next()?.0 {
            marker::F64 => visitor.visit_f64(f64::decode(self)?),
            _ => self.deserialize_any(visitor),
        }
    }

    integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    lists! {
        deserialize_seq()
        deserialize_tuple(_len: usize)
        deserialize_tuple_struct(_name: &'static str, _len: usize)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.next()?.1 {
            major::STRING => self.visit_text(visitor),
            major::UNSIGNED | major::NEGATIVE if self.is_key => visitor.visit_string(self.integer_as_text()?),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if matches!(self.next()?.0, marker::NULL | marker::UNDEFINED) {
            self.advance(1);
            return visitor.visit_none();
        }
        self.enter()?;
        let value = visitor.visit_some(&mut *self);
        self.step_out();
        value
    }

    /// Also accepts and skips a map, since the sender's version of the type may have gained fields.
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !matches!(self.next()?, (marker::NULL | marker::UNDEFINED | EMPTY, _) | (_, major::MAP)) {
            return self.deserialize_any(visitor);
        }
        if self.next()?.1 == major::MAP {
            note_skipped_value();
        }
        self.skip()?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    /// Rejects a non-empty array, because fields are matched by name. Accepts a unit, since the sender's
    /// version of the type may have no fields yet.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.next()? {
            (_, major::MAP) => self.named_map()?.visit_map(visitor),
            (marker::NULL | marker::UNDEFINED | EMPTY, _) => {
                self.advance(1);
                self.no_items().visit_map(visitor)
            }
            (_, major::ARRAY) => Err(Error::invalid_type(Unexpected::Seq, &visitor)),
            _ => self.scalar()?.visit(visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (mut items, name) = self.variant()?;
        if name.as_deref().is_some_and(|name| !variants.contains(&name)) {
            note_skipped_value(); // `#[serde(other)]` accepts it
        }
        let value = visitor.visit_enum(Variant { items: &mut items, name: name.as_deref() })?;
        items.close()?;
        Ok(value)
    }

    /// A struct with `flatten` is a map, and reads all its keys with this method. So those may be other
    /// scalars than text. Bytes are rejected, so that keys such as UUIDs are encoded in their human-readable
    /// form, in which all releases store and compare them.
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if let Some(name) = self.buffered_name() {
            return visitor.visit_str(name?);
        }
        match self.next()?.1 {
            major::UNSIGNED | major::NEGATIVE | major::SIMPLE if self.is_key && !self.is_name => {
                self.scalar()?.visit(visitor)
            }
            _ => self.visit_text(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        note_skipped_value();
        self.skip()?;
        visitor.visit_unit()
    }

    /// Types such as `IpAddr` may arrive in their compact or their human-readable encoding. If the next item
    /// is a string, the encoding is taken to be human-readable.
    fn is_human_readable(&self) -> bool {
        self.peek().is_some_and(|byte| if_major(*byte) == major::STRING)
    }
}
