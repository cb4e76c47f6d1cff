//! CBOR items other than arrays and maps.

use super::error::Error;
use cbor4ii::core::dec::{Decode, Read, if_major};
use cbor4ii::core::{major, marker, types};
use serde::de::Visitor;
use std::borrow::Cow;
use std::convert::Infallible;

/// A decoded item that contains no other items.
pub(super) enum Scalar<'de> {
    Unit,
    Bool(bool),
    U64(u64),
    I64(i64),
    U128(u128),
    I128(i128),
    F32(f32),
    F64(f64),
    Str(&'de str),
    String(String),
    Bytes(&'de [u8]),
    ByteBuf(Vec<u8>),
}

impl<'de> Scalar<'de> {
    /// Decodes the next item of `input`, whose initial byte is `byte`.
    pub(super) fn decode(byte: u8, input: &mut impl Read<'de, Error = Infallible>) -> Result<Self, Error> {
        Ok(match (if_major(byte), byte) {
            (major::UNSIGNED, _) => Scalar::U64(u64::decode(input)?),
            (major::NEGATIVE, _) => {
                let number = i128::decode(input)?;
                i64::try_from(number).map_or(Scalar::I128(number), Scalar::I64)
            }
            // A string that was read in pieces has spare capacity, which the decoded value must not keep.
            (major::BYTES, _) => match types::Bytes::<Cow<[u8]>>::decode(input)?.0 {
                Cow::Borrowed(bytes) => Scalar::Bytes(bytes),
                Cow::Owned(bytes) => Scalar::ByteBuf(bytes.into_boxed_slice().into()),
            },
            (major::STRING, _) => match Cow::<str>::decode(input)? {
                Cow::Borrowed(text) => Scalar::Str(text),
                Cow::Owned(text) => Scalar::String(text.into_boxed_str().into()),
            },
            (major::TAG, 0xc2) => Scalar::U128(u128::decode(input)?),
            (major::TAG, _) => Scalar::I128(i128::decode(input)?),
            (_, marker::F16) => Scalar::F32(half(types::F16::decode(input)?.0)),
            (_, marker::F32) => Scalar::F32(f32::decode(input)?),
            (_, marker::F64) => Scalar::F64(f64::decode(input)?),
            (_, marker::NULL | marker::UNDEFINED) => {
                input.advance(1);
                Scalar::Unit
            }
            _ => Scalar::Bool(bool::decode(input)?),
        })
    }

    pub(super) fn visit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Scalar::Unit => visitor.visit_unit(),
            Scalar::Bool(value) => visitor.visit_bool(value),
            Scalar::U64(number) => visitor.visit_u64(number),
            Scalar::I64(number) => visitor.visit_i64(number),
            Scalar::U128(number) => visitor.visit_u128(number),
            Scalar::I128(number) => visitor.visit_i128(number),
            Scalar::F32(number) => visitor.visit_f32(number),
            Scalar::F64(number) => visitor.visit_f64(number),
            Scalar::Str(text) => visitor.visit_borrowed_str(text),
            Scalar::String(text) => visitor.visit_string(text),
            Scalar::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Scalar::ByteBuf(bytes) => visitor.visit_byte_buf(bytes),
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
