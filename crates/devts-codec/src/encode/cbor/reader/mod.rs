//! A lenient CBOR deserializer.
//!
//! Each item is passed to the visitor as its actual CBOR type, and the visitor accepts or rejects it. Numbers
//! may therefore have any width, and integers are accepted as floats. Bogus lengths and unbounded nesting are
//! rejected safely.
//!
//! Code that is generic over a visitor is compiled again for every type that is decoded, and a visitor's own
//! code again for every accessor type. The parsing is therefore not generic, structs are visited only through
//! [`Items`], and enums only through [`Variant`](variant::Variant).

mod deserializer;
mod items;
mod variant;

use super::error::Error;
use super::input::Input;
use super::scalar::Scalar;
use cbor4ii::core::dec::{Decode, Error as ReadError, IgnoredAny, Read, Reference, if_major};
use cbor4ii::core::{major, types};
use items::Items;
use serde::de::{Error as _, Visitor};
use std::borrow::Cow;
use std::convert::Infallible;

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
