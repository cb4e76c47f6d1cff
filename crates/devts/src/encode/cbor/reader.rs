//! A lenient CBOR deserializer.
//!
//! Each item is passed to the visitor as its actual CBOR type, and the visitor accepts or rejects it. Numbers
//! may therefore have any width, and integers are accepted as floats. Bogus lengths and unbounded nesting are
//! rejected safely.

use cbor4ii::core::dec::{Decode, Error as ReadError, IgnoredAny, Read, Reference, if_major, is_break};
use cbor4ii::core::{major, marker, types};
use cbor4ii::serde::DecodeError;
use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, Unexpected, VariantAccess,
    Visitor,
};
use serde::forward_to_deserialize_any;
use std::borrow::Cow;
use std::convert::Infallible;

type Error = DecodeError<Infallible>;

/// The empty array, which encodes a unit value.
const EMPTY: u8 = major::ARRAY << 5;

/// A deserializer over the remaining input.
pub(super) struct Reader<'de> {
    pub(super) bytes: &'de [u8],
    /// The remaining nesting depth.
    pub(super) depth: u32,
    /// Whether the next item is a map key. JSON keys are always strings, so numbers and numeric strings are
    /// interchangeable in keys.
    is_key: bool,
}

impl<'de> Read<'de> for Reader<'de> {
    type Error = Infallible;

    #[inline]
    fn fill<'b>(&'b mut self, want: usize) -> Result<Reference<'de, 'b>, Infallible> {
        Ok(Reference::Long(&self.bytes[..want.min(self.bytes.len())]))
    }

    #[inline]
    fn advance(&mut self, count: usize) {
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
        Reader { bytes, depth, is_key: false }
    }

    /// Peeks at the next item, and returns its initial byte and major type. Skips all tags except bignums.
    #[inline]
    fn next(&mut self) -> Result<(u8, u8), Error> {
        loop {
            match self.bytes.first() {
                Some(byte) if if_major(*byte) != major::TAG || matches!(byte, 0xc2 | 0xc3) => {
                    return Ok((*byte, if_major(*byte)));
                }
                Some(_) => _ = types::Tag::tag(self)?,
                None => return Err(Error::custom("unexpected end of input")),
            }
        }
    }

    /// Runs `read` one nesting level deeper.
    #[inline]
    fn within<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if !self.step_in() {
            return Err(ReadError::DepthOverflow { name: &"value" }.into());
        }
        let value = read(self)?;
        self.step_out();
        Ok(value)
    }

    /// Reads an array or map of `left` items. `None` means indefinite length, terminated by a break marker.
    #[inline]
    fn items<T>(
        &mut self,
        left: Option<usize>,
        read: impl FnOnce(&mut Items<'_, 'de>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.within(|reader| {
            let mut items = Items { reader, left };
            let value = read(&mut items)?;
            if items.next()? {
                Err(Error::custom("the input has more items than the type expects"))
            } else {
                Ok(value)
            }
        })
    }

    #[inline]
    fn list<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        let len = types::Array::len(self)?;
        self.items(len, |items| visitor.visit_seq(items))
    }

    #[inline]
    fn map<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        let len = types::Map::len(self)?;
        self.items(len, |items| visitor.visit_map(items))
    }

    #[inline]
    fn text<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        match Cow::<str>::decode(self)? {
            Cow::Borrowed(text) => visitor.visit_borrowed_str(text),
            Cow::Owned(text) => visitor.visit_string(text),
        }
    }

    fn simple<V: Visitor<'de>>(&mut self, byte: u8, visitor: V) -> Result<V::Value, Error> {
        match byte {
            marker::F16 => visitor.visit_f32(half(types::F16::decode(self)?.0)),
            marker::F32 => visitor.visit_f32(f32::decode(self)?),
            marker::F64 => visitor.visit_f64(f64::decode(self)?),
            marker::NULL | marker::UNDEFINED => {
                self.advance(1);
                visitor.visit_unit()
            }
            _ => visitor.visit_bool(bool::decode(self)?),
        }
    }
}

/// Decodes a half-precision float, as described in RFC 8949.
fn half(bits: u16) -> f32 {
    let exponent = i32::from(bits >> 10 & 0x1f);
    let fraction = f32::from(bits & 0x3ff);
    let value = match exponent {
        0 => fraction * 2f32.powi(-24),
        31 if fraction == 0.0 => f32::INFINITY,
        31 => f32::NAN,
        _ => (fraction + 1024.0) * 2f32.powi(exponent - 25),
    };
    if bits >> 15 == 0 { value } else { -value }
}

/// Implements the integer methods. As a map key, an integer may be encoded as a string.
macro_rules! integers {
    ($($method:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.next()?.1 {
                major::UNSIGNED => visitor.visit_u64(u64::decode(self)?),
                major::STRING if self.is_key => {
                    let text = Cow::<str>::decode(self)?;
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
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Error> {
            match self.next()?.1 {
                major::ARRAY => return self.list(visitor),
                major::BYTES => {}
                _ => return self.deserialize_any(visitor),
            }
            let bytes = types::Bytes::<Cow<[u8]>>::decode(self)?.0;
            let mut numbers = SeqDeserializer::<_, Error>::new(bytes.iter().copied());
            let list = visitor.visit_seq(&mut numbers)?;
            numbers.end()?;
            Ok(list)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (byte, major) = self.next()?;
        match major {
            major::UNSIGNED => visitor.visit_u64(u64::decode(self)?),
            major::NEGATIVE => {
                let number = i128::decode(self)?;
                match i64::try_from(number) {
                    Ok(number) => visitor.visit_i64(number),
                    Err(_) => visitor.visit_i128(number),
                }
            }
            major::BYTES => match types::Bytes::<Cow<[u8]>>::decode(self)?.0 {
                Cow::Borrowed(bytes) => visitor.visit_borrowed_bytes(bytes),
                Cow::Owned(bytes) => visitor.visit_byte_buf(bytes),
            },
            major::STRING => self.text(visitor),
            major::ARRAY => self.list(visitor),
            major::MAP => self.map(visitor),
            major::TAG if byte == 0xc2 => visitor.visit_u128(u128::decode(self)?),
            major::TAG => visitor.visit_i128(i128::decode(self)?),
            _ => self.simple(byte, visitor),
        }
    }

    forward_to_deserialize_any! { bool char bytes byte_buf map }

    #[inline]
    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_f64(visitor)
    }

    #[inline]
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

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.next()?.1 {
            major::STRING => self.text(visitor),
            major::UNSIGNED | major::NEGATIVE if self.is_key => {
                visitor.visit_string(i128::decode(self)?.to_string())
            }
            _ => self.deserialize_any(visitor),
        }
    }

    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if matches!(self.next()?.0, marker::NULL | marker::UNDEFINED) {
            self.advance(1);
            return visitor.visit_none();
        }
        self.within(|reader| visitor.visit_some(reader))
    }

    /// Also accepts and skips a map, since the sender's version of the type may have gained fields.
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !matches!(self.next()?, (marker::NULL | marker::UNDEFINED | EMPTY, _) | (_, major::MAP)) {
            return self.deserialize_any(visitor);
        }
        IgnoredAny::decode(self)?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    /// Rejects a non-empty array, because fields are matched by name. Accepts a unit, since the sender's
    /// version of the type may have no fields yet.
    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.next()? {
            (_, major::MAP) => self.map(visitor),
            (marker::NULL | marker::UNDEFINED | EMPTY, _) => {
                self.advance(1);
                visitor.visit_map(MapDeserializer::new(std::iter::empty::<((), ())>()))
            }
            (_, major::ARRAY) => Err(Error::invalid_type(Unexpected::Seq, &visitor)),
            _ => self.deserialize_any(visitor),
        }
    }

    /// Accepts a variant name, or a map from the variant name to its content.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.next()?.1 == major::MAP {
            let len = types::Map::len(self)?;
            return self.items(len, |items| visitor.visit_enum(MapAccessDeserializer::new(items)));
        }
        self.within(|reader| visitor.visit_enum(Name(Cow::<str>::decode(reader)?)))
    }

    #[inline]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.next()?;
        self.text(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        IgnoredAny::decode(self)?;
        visitor.visit_unit()
    }

    /// Types such as `IpAddr` may arrive in their compact or their human-readable encoding. If the next item
    /// is a string, the encoding is taken to be human-readable.
    fn is_human_readable(&self) -> bool {
        self.bytes.first().is_some_and(|byte| if_major(*byte) == major::STRING)
    }
}

/// The name of an enum variant that was encoded without content. It may still be decoded as a variant with
/// content, because the receiver's version of the enum may have added optional fields.
struct Name<'de>(Cow<'de, str>);

/// Returns a reader that yields `null`. It stands in for the content of a variant that was encoded without
/// any.
fn nothing<'de>() -> Reader<'de> {
    Reader::new(&[marker::NULL], 0)
}

impl<'de> EnumAccess<'de> for Name<'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let name: StrDeserializer<'_, Error> = StrDeserializer::new(&self.0);
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'de> VariantAccess<'de> for Name<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut nothing())
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        nothing().deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        nothing().deserialize_struct("", fields, visitor)
    }
}

/// The items of an array, or the entries of a map.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    /// The number of remaining items, or `None` for indefinite length.
    left: Option<usize>,
}

impl Items<'_, '_> {
    /// Advances to the next item. Returns `false` at the end.
    #[inline]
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

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.next()? { seed.deserialize(&mut *self.reader).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}

impl<'de> MapAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if !self.next()? {
            return Ok(None);
        }
        self.reader.is_key = true;
        let key = seed.deserialize(&mut *self.reader);
        self.reader.is_key = false;
        key.map(Some)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}
