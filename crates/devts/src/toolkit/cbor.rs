//! CBOR with the checks that devts applies to events, for nodes that store or replicate a user's values.

use crate::error::Error;
use devts_codec::encode::{self, Cbor, CborNotes, Codec, CodecError, DecodeError, Decoder, WithCodec};
use devts_codec::schema::{self, Check};
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed};

/// Encodes a value in CBOR, and verifies that it survives a round trip.
///
/// Some serde attributes produce bytes that fail to decode, or decode to another value. Use this function
/// before replicating a value, so that the caller gets the error rather than every replica.
///
/// # Errors
///
/// Returns [`CodecError::Misread`] if the value does not survive the round trip, and another [`CodecError`]
/// if it cannot be encoded.
///
/// # Examples
///
/// ```
/// let bytes = devts::toolkit::to_cbor(&vec![1_u32, 2])?;
/// assert_eq!(bytes, [0x82, 1, 2]);
/// # devts::Result::Ok(())
/// ```
pub fn to_cbor<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, CodecError> {
    schema::encode_checked(value, Codec::Cbor, (schema::decodes_to_same::<T, Cbor>, Check::EachValue))
}

/// Encodes a value in CBOR without the round trip of [`to_cbor`], which is expensive for a large state.
///
/// Some values are still decoded, for example those with skipped fields, because only decoding shows whether
/// their type accepts serde's compact representation or needs the human-readable one.
///
/// # Errors
///
/// Fails if the value cannot be encoded, or if it had to be decoded and neither representation was accepted.
///
/// # Examples
///
/// ```
/// let bytes = devts::toolkit::to_cbor_unchecked(&vec![1_u32, 2])?;
/// assert_eq!(bytes, [0x82, 1, 2]);
/// # devts::Result::Ok(())
/// ```
pub fn to_cbor_unchecked<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, Error> {
    let write = || WithCodec(Codec::Cbor, value).to_vec().map_err(Error::from);
    let read = |bytes: &[u8], notes: CborNotes| {
        if notes.is_format_sensitive {
            Cbor::decode::<T>(bytes)?;
        }
        Ok(())
    };
    encode::encode_verified(write, read)
}

/// Decodes one CBOR value with a [`DeserializeSeed`]. Pass `PhantomData::<T>` to decode a plain `T`.
///
/// # Errors
///
/// Returns [`DecodeError::Serde`] if the bytes do not encode such a value, and [`DecodeError::Trailing`] if
/// more bytes follow it.
///
/// # Examples
///
/// ```
/// use std::marker::PhantomData;
///
/// let numbers = devts::toolkit::from_cbor_seed(&[0x82, 1, 2], PhantomData::<Vec<u32>>)?;
/// assert_eq!(numbers, [1, 2]);
/// # devts::Result::Ok(())
/// ```
pub fn from_cbor_seed<'de, S: DeserializeSeed<'de>>(
    bytes: &'de [u8],
    seed: S,
) -> Result<S::Value, DecodeError> {
    encode::decode_cbor_seed(bytes, seed)
}
