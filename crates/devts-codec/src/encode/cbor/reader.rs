//! A lenient CBOR deserializer.
//!
//! Each item is passed to the visitor as its actual CBOR type, and the visitor accepts or rejects it. Numbers
//! may therefore have any width, and integers are accepted as floats. Bogus lengths and unbounded nesting are
//! rejected safely.
//!
//! Code that is generic over a visitor is compiled again for every type that is decoded, and a visitor's own
//! code again for every accessor type. The parsing is therefore not generic, structs are visited only through
//! [`Items`], and enums only through [`Variant`].

use super::error::Error;
use super::input::Input;
use super::scalar::Scalar;
use crate::encode::unknown_fields::note_skipped_value;
use cbor4ii::core::dec::{Decode, Error as ReadError, IgnoredAny, Read, Reference, if_major, is_break};
use cbor4ii::core::{major, marker, types};
use serde::de::value::{SeqDeserializer, StrDeserializer};
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, Unexpected, VariantAccess,
    Visitor,
};
use serde::{Deserialize, forward_to_deserialize_any};
use std::borrow::Cow;
use std::convert::Infallible;

/// The empty array, which encodes a unit value.
const EMPTY: u8 = major::ARRAY << 5;
/// The largest number or length that fits into the initial byte of an item.
const MAX_SHORT: u8 = 23;

/// A deserializer over the remaining input.
pub(super) struct Reader<'de> {
    pub(super) bytes: &'de [u8],
    /// The input, if it is not in `bytes`. A type parameter would compile each visitor a second time.
    pub(super) input: Option<&'de mut Input<'de>>,
    /// The remaining nesting depth.
    pub(super) depth: u32,
    /// Whether the next item is a map key. JSON keys are always strings, so numbers and numeric strings are
    /// interchangeable in keys.
    is_key: bool,
    /// Whether the next key names a field or a variant. Derived code would take a number for its position.
    is_name: bool,
}

impl<'de> Read<'de> for Reader<'de> {
    type Error = Infallible;

    #[inline]
    fn fill<'b>(&'b mut self, want: usize) -> Result<Reference<'de, 'b>, Infallible> {
        if let Some(input) = &self.input {
            return Ok(Reference::Short(input.buffered()).take(want));
        }
        Ok(Reference::Long(&self.bytes[..want.min(self.bytes.len())]))
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        if let Some(input) = &mut self.input {
            return input.advance(count);
        }
        self.bytes = &self.bytes[count.min(self.bytes.len())..];
    }

    #[inline]
    fn step_in(&mut self) -> bool {
        let inside = self.depth > 0;
        self.depth -= u32::from(inside);
        inside
    }

    #[inline]
    fn step_out(&mut self) {
        self.depth += 1;
    }
}

impl<'de> Reader<'de> {
    pub(super) fn new(bytes: &'de [u8], depth: u32) -> Reader<'de> {
        Reader { bytes, input: None, depth, is_key: false, is_name: false }
    }

    /// Returns the next bytes. They are empty only at the end of the input.
    #[inline]
    pub(super) fn buffered(&self) -> &[u8] {
        self.input.as_ref().map_or(self.bytes, |input| input.buffered())
    }

    #[inline]
    fn peek(&self) -> Option<&u8> {
        self.buffered().first()
    }

    /// Peeks at the next item, and returns its initial byte and major type. Skips all tags except bignums.
    fn next(&mut self) -> Result<(u8, u8), Error> {
        loop {
            match self.peek() {
                Some(byte) if if_major(*byte) != major::TAG || matches!(byte, 0xc2 | 0xc3) => {
                    return Ok((*byte, if_major(*byte)));
                }
                Some(_) => _ = types::Tag::tag(self)?,
                None => return Err(Error::custom("unexpected end of input")),
            }
        }
    }

    /// Enters a nesting level. The caller leaves it with `step_out`.
    fn enter(&mut self) -> Result<(), Error> {
        if self.step_in() { Ok(()) } else { Err(ReadError::DepthOverflow { name: &"value" }.into()) }
    }

    fn list(&mut self) -> Result<Items<'_, 'de>, Error> {
        let left = types::Array::len(self)?;
        self.items(left)
    }

    fn map(&mut self) -> Result<Items<'_, 'de>, Error> {
        let left = types::Map::len(self)?;
        self.items(left)
    }

    /// Enters a map whose keys name fields or a variant.
    fn named_map(&mut self) -> Result<Items<'_, 'de>, Error> {
        Ok(Items { has_names: true, ..self.map()? })
    }

    fn items(&mut self, left: Option<usize>) -> Result<Items<'_, 'de>, Error> {
        let outer_depth = self.depth;
        self.enter()?;
        Ok(Items { reader: self, left, outer_depth, has_names: false })
    }

    /// Returns an empty map that consumes neither input nor nesting depth.
    fn no_items(&mut self) -> Items<'_, 'de> {
        Items { outer_depth: self.depth, reader: self, left: Some(0), has_names: false }
    }

    fn scalar(&mut self) -> Result<Scalar<'de>, Error> {
        Scalar::decode(self.next()?.0, self)
    }

    /// Reads an item whose major type is `UNSIGNED`. The general case copies its bytes in a loop, so this
    /// reads a whole word if there is one.
    fn unsigned(&mut self) -> Result<u64, Error> {
        let Some([first, word @ ..]) = self.buffered().first_chunk::<9>().copied() else {
            return Ok(u64::decode(self)?);
        };
        let (number, len) = match first {
            0..=MAX_SHORT => (first.into(), 0),
            24..=27 => {
                let len = 1 << (first - 24);
                (u64::from_be_bytes(word) >> (64 - 8 * len), len)
            }
            _ => return Ok(u64::decode(self)?),
        };
        self.advance(1 + len);
        Ok(number)
    }

    fn text(&mut self) -> Result<Cow<'de, str>, Error> {
        Ok(Cow::<str>::decode(self)?)
    }

    /// Reads the name of a field or variant from the buffer of a stream, without allocating. Returns `None`,
    /// and consumes nothing, unless it is short and lies within the buffer.
    fn buffered_name(&mut self) -> Option<Result<&str, Error>> {
        let input = self.input.as_mut()?;
        let len =
            input.buffered().first()?.checked_sub(major::STRING << 5).filter(|len| *len <= MAX_SHORT)?;
        let name = &input.take(1 + usize::from(len))?[1..];
        Some(str::from_utf8(name).map_err(|_| ReadError::RequireUtf8 { name: &"str" }.into()))
    }

    fn byte_string(&mut self) -> Result<Cow<'de, [u8]>, Error> {
        Ok(types::Bytes::<Cow<[u8]>>::decode(self)?.0)
    }

    fn integer_as_text(&mut self) -> Result<String, Error> {
        Ok(i128::decode(self)?.to_string())
    }

    fn skip(&mut self) -> Result<(), Error> {
        IgnoredAny::decode(self)?;
        Ok(())
    }

    /// Enters an enum, which is either a variant name or a map from the variant name to its content.
    fn variant(&mut self) -> Result<(Items<'_, 'de>, Option<Cow<'de, str>>), Error> {
        if self.next()?.1 == major::MAP {
            return Ok((self.named_map()?, None));
        }
        let items = self.items(Some(0))?;
        let name = items.reader.text()?;
        Ok((items, Some(name)))
    }

    fn visit_text<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        match self.text()? {
            Cow::Borrowed(text) => visitor.visit_borrowed_str(text),
            Cow::Owned(text) => visitor.visit_string(text.into_boxed_str().into()),
        }
    }
}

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

/// An enum variant.
struct Variant<'v, 'a, 'de> {
    /// The map from the variant's name to its content.
    items: &'v mut Items<'a, 'de>,
    /// The name, if the variant was encoded without content. It may still be decoded as a variant with
    /// content, because the receiver's version of the enum may have added optional fields.
    name: Option<&'v str>,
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

/// The items of an array, or the entries of a map.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    /// The number of remaining items, or `None` for indefinite length.
    left: Option<usize>,
    /// The reader's remaining nesting depth after the last item.
    outer_depth: u32,
    /// Whether the keys name fields or a variant.
    has_names: bool,
}

impl<'de> Items<'_, 'de> {
    fn visit_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(&mut self)?;
        self.close()?;
        Ok(value)
    }

    fn visit_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_map(&mut self)?;
        self.close()?;
        Ok(value)
    }

    /// Checks that all items have been read, and leaves the nesting level.
    fn close(&mut self) -> Result<(), Error> {
        if self.next()? {
            return Err(Error::custom("the input has more items than the type expects"));
        }
        self.reader.depth = self.outer_depth;
        Ok(())
    }

    /// Advances to the next item. Returns `false` at the end.
    fn next(&mut self) -> Result<bool, Error> {
        match &mut self.left {
            Some(0) => return Ok(false),
            Some(left) => *left -= 1,
            None if is_break(self.reader)? => {
                self.left = Some(0);
                return Ok(false);
            }
            None => {}
        }
        Ok(true)
    }
}

impl<'de> SeqAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.next()? { seed.deserialize(&mut *self.reader).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}

impl<'de> MapAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if !self.next()? {
            return Ok(None);
        }
        self.reader.is_key = true;
        self.reader.is_name = self.has_names;
        let key = seed.deserialize(&mut *self.reader);
        self.reader.is_key = false;
        key.map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}
