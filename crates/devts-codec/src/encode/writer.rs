//! Serializes values in the [postcard](https://postcard.jamesmunns.com/wire-format) format, directly into the
//! message buffer.
//!
//! It rejects values that could not be decoded: those that are nested too deeply, and those that skip a
//! field, which postcard cannot represent.

use super::lossless::Loss;
use super::postcard_errors::{self, WriteError as Error};
use super::{CodecError, LimitedBuffer, verify};
use serde::Serialize;
use serde::ser::{
    SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};
use std::fmt::{Display, Write};

type Result<T = (), E = Error> = std::result::Result<T, E>;

/// Appends a value. Returns the number of bytes by which it exceeds the size limit.
#[inline]
pub(super) fn write<T: Serialize + ?Sized>(value: &T, out: LimitedBuffer<'_>) -> Result<usize, CodecError> {
    verify::begin_message();
    let depth = out.depth;
    let mut message = Message { out, loss: None };
    match value.serialize(Writer { message: &mut message, depth }) {
        Ok(()) => Ok(message.out.over),
        Err(error) => Err(CodecError::loss(message.loss, postcard_errors::of_writing(error))),
    }
}

/// The output that all nested serializers share.
struct Message<'a> {
    out: LimitedBuffer<'a>,
    /// The reason for a rejection, which postcard's error type cannot carry.
    loss: Option<Loss>,
}

impl Message<'_> {
    #[cold]
    fn refuse<T>(&mut self, loss: Loss) -> Result<T> {
        self.loss = Some(loss);
        Err(serde::ser::Error::custom("refused"))
    }

    /// Appends a LEB128 varint.
    #[inline]
    fn varint(&mut self, value: u64) {
        if value >> 56 != 0 {
            return self.long_varint(value.into());
        }
        let groups = spread(value);
        let before_last = (63 - (groups | 1).leading_zeros()) & !7; // in bits
        let more = CONTINUATION & ((1 << before_last) - 1);
        self.out.extend_short((groups | more).to_le_bytes(), before_last as usize / 8 + 1);
    }

    /// Appends a varint that may have more than 56 bits.
    fn long_varint(&mut self, mut value: u128) {
        while value >> 56 != 0 {
            self.out.extend(&(spread(value as u64) | CONTINUATION).to_le_bytes());
            value >>= 56;
        }
        self.varint(value as u64);
    }
}

/// The continuation bit of each varint byte.
const CONTINUATION: u64 = 0x8080_8080_8080_8080;

/// Spreads the low 56 bits over eight bytes, 7 bits each. It avoids a loop by splitting into halves, then
/// quarters, then eighths.
#[inline]
fn spread(bits: u64) -> u64 {
    let halves = (bits & 0x0fff_ffff) | ((bits & 0x00ff_ffff_f000_0000) << 4);
    let quarters = (halves & 0x0000_3fff_0000_3fff) | ((halves & 0x0fff_c000_0fff_c000) << 2);
    (quarters & 0x007f_007f_007f_007f) | ((quarters & 0x3f80_3f80_3f80_3f80) << 1)
}

/// Writes one value.
struct Writer<'a, 'b> {
    message: &'a mut Message<'b>,
    /// The remaining nesting depth. For non-recursive types, the compiler can constant-fold it.
    depth: u32,
}

impl<'a, 'b> Writer<'a, 'b> {
    /// Starts a compound value, one nesting level deeper.
    #[inline]
    fn parts(self, name: &'static str) -> Result<Parts<'a, 'b>> {
        match self.depth.checked_sub(1) {
            Some(depth) => Ok(Parts { message: self.message, depth, name }),
            None => self.message.refuse(Loss::Depth),
        }
    }

    /// Starts an enum variant.
    #[inline]
    fn variant(self, index: u32, name: &'static str) -> Result<Parts<'a, 'b>> {
        self.message.varint(index.into());
        self.parts(name)
    }

    /// Starts a sequence or map. Its length must be known.
    #[inline]
    fn list(self, len: Option<usize>) -> Result<Parts<'a, 'b>> {
        self.message.varint(len.ok_or(Error::SeqLengthUnknown)? as u64);
        self.parts("")
    }
}

/// Serializes the parts of a compound value in order.
struct Parts<'a, 'b> {
    message: &'a mut Message<'b>,
    depth: u32,
    /// The name of the struct, for error messages.
    name: &'static str,
}

impl<'b> Parts<'_, 'b> {
    #[inline]
    fn part<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        value.serialize(Writer::<'_, 'b> { message: &mut *self.message, depth: self.depth })
    }
}

/// Implements the varint methods. Signed integers are zigzag encoded.
macro_rules! numbers {
    ($($unsigned:ident($u:ty) $signed:ident($i:ty) $write:ident)*) => {$(
        #[inline]
        fn $unsigned(self, value: $u) -> Result {
            self.message.$write(value.into());
            Ok(())
        }
        #[inline]
        fn $signed(self, value: $i) -> Result {
            self.$unsigned(((value << 1) ^ (value >> (<$i>::BITS - 1))) as $u)
        }
    )*};
}

/// Implements the methods for fixed-size values.
macro_rules! bytes {
    ($($method:ident($value:ident: $type:ty) $bytes:expr;)*) => {$(
        #[inline]
        fn $method(self, $value: $type) -> Result {
            self.message.out.extend($bytes);
            Ok(())
        }
    )*};
}

impl<'a, 'b> Serializer for Writer<'a, 'b> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Parts<'a, 'b>;
    type SerializeTuple = Parts<'a, 'b>;
    type SerializeTupleStruct = Parts<'a, 'b>;
    type SerializeTupleVariant = Parts<'a, 'b>;
    type SerializeMap = Parts<'a, 'b>;
    type SerializeStruct = Parts<'a, 'b>;
    type SerializeStructVariant = Parts<'a, 'b>;

    numbers! {
        serialize_u16(u16) serialize_i16(i16) varint
        serialize_u32(u32) serialize_i32(i32) varint
        serialize_u64(u64) serialize_i64(i64) varint
        serialize_u128(u128) serialize_i128(i128) long_varint
    }

    bytes! {
        serialize_bool(value: bool) &[value.into()];
        serialize_u8(value: u8) &[value];
        serialize_i8(value: i8) &value.to_le_bytes();
        serialize_f32(value: f32) &value.to_le_bytes();
        serialize_f64(value: f64) &value.to_le_bytes();
    }

    #[inline]
    fn serialize_bytes(self, value: &[u8]) -> Result {
        self.message.varint(value.len() as u64);
        self.message.out.extend(value);
        Ok(())
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Result {
        self.serialize_bytes(value.as_bytes())
    }

    #[inline]
    fn serialize_char(self, value: char) -> Result {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result {
        let mut text = String::new();
        write!(text, "{value}").map_err(Error::PushError)?;
        self.serialize_str(&text)
    }

    #[inline]
    fn serialize_none(self) -> Result {
        self.parts("")?.part(&0u8)
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        let mut parts = self.parts("")?;
        parts.part(&1u8)?;
        parts.part(value)
    }

    #[inline]
    fn serialize_unit(self) -> Result {
        Ok(())
    }

    #[inline]
    fn serialize_unit_struct(self, _: &'static str) -> Result {
        Ok(())
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result {
        self.parts("")?.part(value)
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, index: u32, variant: &'static str) -> Result {
        self.variant(index, variant).map(drop)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result {
        self.variant(index, variant)?.part(value)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Parts<'a, 'b>> {
        self.list(len)
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Parts<'a, 'b>> {
        self.list(len)
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Parts<'a, 'b>> {
        self.parts("")
    }

    #[inline]
    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Parts<'a, 'b>> {
        self.parts("")
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Parts<'a, 'b>> {
        self.parts(name)
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        _: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'a, 'b>> {
        self.variant(index, variant)
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        _: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'a, 'b>> {
        self.variant(index, variant)
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Implements the compound serializer traits that have no field names.
macro_rules! parts {
    ($($trait:ident { $($method:ident),* })*) => {$(
        impl $trait for Parts<'_, '_> {
            type Ok = ();
            type Error = Error;
            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
                    self.part(value)
                }
            )*
            #[inline]
            fn end(self) -> Result {
                Ok(())
            }
        }
    )*};
}

parts! {
    SerializeSeq { serialize_element }
    SerializeTuple { serialize_element }
    SerializeTupleStruct { serialize_field }
    SerializeTupleVariant { serialize_field }
    SerializeMap { serialize_key, serialize_value }
}

/// Implements the struct serializer traits, which reject skipped fields.
macro_rules! fields {
    ($($trait:ident)*) => {$(
        impl $trait for Parts<'_, '_> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, _: &'static str, value: &T) -> Result {
                self.part(value)
            }

            #[inline]
            fn skip_field(&mut self, name: &'static str) -> Result {
                self.message.refuse(Loss::Field { of: self.name, name })
            }

            #[inline]
            fn end(self) -> Result {
                Ok(())
            }
        }
    )*};
}

fields! { SerializeStruct SerializeStructVariant }

#[cfg(test)]
mod tests {
    use crate::encode::{CodecError, EncodeError, append};
    use serde::Serialize;
    use std::collections::BTreeMap;
    use std::fmt;

    fn assert_matches_postcard(value: &impl Serialize) {
        let mut out = vec![7];
        let len = append(&mut out, [], value, 1 << 20);
        let expected = postcard::to_vec(value).unwrap();
        assert_eq!((&out[1..], len), (&expected[..], Ok(expected.len())));
    }

    #[test]
    fn varints_of_every_length_match_postcard() {
        let around = |bit: u32| [(1u128 << bit) - 1, 1 << bit, (1 << bit) + 1, !(1 << bit), 0x55 << bit >> 3];
        for value in (0..128).flat_map(around) {
            assert_matches_postcard(&(value, value as u64, value as u32, value as u16, value as u8));
            assert_matches_postcard(&(value as i128, value as i64, value as i32, value as i16, value as i8));
            assert_matches_postcard(&(value as usize, value as f64, value as f32, value & 1 == 0));
        }
    }

    #[derive(Serialize)]
    enum Any<'a> {
        Unit,
        Wrapped(Option<char>),
        Tuple(Option<()>, &'a str),
        Named { list: Vec<Any<'a>>, map: BTreeMap<u16, Wrapped>, bytes: bytes::Bytes },
    }

    #[derive(Serialize)]
    struct Wrapped(i32);

    #[derive(Serialize)]
    struct Pair(Nothing, u64);

    #[derive(Serialize)]
    struct Nothing;

    #[test]
    fn compound_values_match_postcard() {
        let text = "ä".repeat(200);
        let list = vec![Any::Unit, Any::Wrapped(Some('ß')), Any::Wrapped(None), Any::Tuple(Some(()), &text)];
        let map = BTreeMap::from([(3, Wrapped(-1)), (300, Wrapped(1 << 30))]);
        assert_matches_postcard(&Any::Named { list, map, bytes: vec![1, 2, 3].into() });
        assert_matches_postcard(&(Pair(Nothing, 5), format_args!("{:?} {}", Some(1), 2)));
    }

    #[test]
    fn values_that_postcard_cannot_write_are_refused() {
        struct Endless;
        impl Serialize for Endless {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq(std::iter::from_fn(|| Some(1)).take_while(|number| *number == 1))
            }
        }
        struct Broken;
        impl fmt::Display for Broken {
            fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
                Err(fmt::Error)
            }
        }
        let refused = |value: Result<usize, EncodeError>, words: &str| {
            let Err(EncodeError::Serde(CodecError::Postcard(text))) = value else { panic!("{value:?}") };
            assert!(text.contains(words), "{text}");
        };
        let mut out = Vec::new();
        refused(append(&mut out, [], &Endless, 100), "use CBOR");
        refused(append(&mut out, [], &format_args!("{Broken}"), 100), "`Display`");
        assert_eq!(out, []);
    }
}
