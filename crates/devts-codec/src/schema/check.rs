//! Checks that values survive a round trip. `Serialize` and `Deserialize` can disagree: a skipped variant,
//! for example, shifts the indexes of the variants after it.

use super::fault_in;
use super::layout::Layout;
use super::pass::catch_panic;
use super::value::{AnyValue, Sample};
use crate::encode::{self, CborNotes, Codec, CodecError, DecodeError, Decoder, Encode, LimitedBuffer};
use serde::{Serialize, de::DeserializeOwned};

/// Which values of a type need a round-trip check before they are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Every value, because some may be decoded incorrectly.
    EachValue,
    /// Values that skip a field in CBOR, since the field may have no default or a different one.
    SkippedFields,
    /// No value, as far as is known.
    Passed,
}

/// Decodes bytes and returns whether the result equals the original value.
pub type RoundTripFn = fn(&[u8], &dyn AnyValue) -> Result<bool, DecodeError>;

/// The [`RoundTripFn`] function for `T` in the codec `D`.
pub fn decodes_to_same<T: Serialize + DeserializeOwned, D: Decoder>(
    bytes: &[u8],
    written: &dyn AnyValue,
) -> Result<bool, DecodeError> {
    Ok(is_same(&D::decode::<T>(bytes)?, (D::CODEC, bytes), written))
}

/// Returns whether a decoded value matches the original. If re-encoding the value gives different bytes, the
/// layouts of the two values are compared instead, because a `HashMap` may change its order and a type may
/// normalize strings.
fn is_same(value: &dyn AnyValue, (codec, bytes): (Codec, &[u8]), written: &dyn AnyValue) -> bool {
    value.to_vec(codec).is_ok_and(|again| again == bytes) || value.full_layout() == written.full_layout()
}

/// Checks a sample's round trip in postcard, and describes the mismatch if there is one. `expected` is the
/// layout that `Deserialize` expects. A panic in the user's `Serialize` is ignored.
pub(super) fn sample(sample: &dyn Sample, expected: &Layout) -> Option<String> {
    catch_panic(|| {
        // An encoding error may be specific to this sample. A real value would report its own error when it
        // is sent.
        let bytes = sample.value().to_vec(Codec::Postcard).ok()?;
        let misread = sample.value().layout().misread_as(expected).map(|misread| misread.what);
        match sample.decode(&bytes) {
            // Differing layouts are a problem only if the bytes differ too. Hand-written `Serialize` and
            // `Deserialize` implementations may describe the same bytes in different ways.
            Ok(back) => misread.filter(|_| back.value().to_vec(Codec::Postcard) != Ok(bytes)),
            Err(error) => Some(misread.unwrap_or_else(|| format!("it cannot be read back: {error}"))),
        }
    })?
}

/// Returns whether a sample survives a round trip in a codec with field names. An encoding error counts as
/// success, because such a value fails visibly when it is sent and never reaches a peer.
pub(super) fn is_readable(sample: &dyn Sample, codec: Codec) -> bool {
    let check = || match sample.value().to_vec(codec) {
        Ok(bytes) => {
            let back = sample.decode(&bytes);
            back.is_ok_and(|back| is_same(back.value(), (codec, &bytes), sample.value()))
        }
        Err(_) => true,
    };
    catch_panic(check).unwrap_or(false)
}

/// A value to send. `write` can be called under a lock, because it never calls the user's `Deserialize`.
#[derive(Debug)]
pub enum ValueToSend<'a, T: ?Sized> {
    /// A value whose type has passed the check. It is encoded directly into the message, and `write` fails if
    /// it skips a field in CBOR.
    Unencoded(Codec, &'a T),
    /// A value that has already been encoded and, if necessary, verified.
    Encoded(Vec<u8>),
}

/// Encodes a value, and verifies the round trip if necessary.
pub fn encode_checked(
    value: &dyn AnyValue,
    codec: Codec,
    (read, check): (RoundTripFn, Check),
) -> Result<Vec<u8>, CodecError> {
    let must_read = |notes: CborNotes| check == Check::EachValue || notes.skipped_fields > 0;
    let read = |bytes: &[u8], notes| match must_read(notes) {
        true => verify_round_trip(value, read, bytes),
        false => Ok(()),
    };
    encode::encode_verified(|| value.to_vec(codec), read)
}

impl<T: AnyValue + ?Sized> Encode for ValueToSend<'_, T> {
    #[inline]
    fn write(&self, out: LimitedBuffer<'_>) -> Result<usize, CodecError> {
        match self {
            ValueToSend::Unencoded(codec, value) => value.write(*codec, out),
            ValueToSend::Encoded(bytes) => Ok(out.append(bytes)),
        }
    }
}

/// Checks that `bytes` decode to `value`.
#[cold]
pub fn verify_round_trip(value: &dyn AnyValue, read: RoundTripFn, bytes: &[u8]) -> Result<(), CodecError> {
    let why = match catch_panic(|| read(bytes, value)) {
        Some(Ok(true)) => return Ok(()),
        Some(Ok(false)) => "it is read back as another value".into(),
        Some(Err(error)) => format!("it cannot be read back: {error}"),
        None => "its `Deserialize` panics".into(),
    };
    Err(CodecError::Misread(fault_in(value.type_name(), &why, "give the field another type").into()))
}

#[cfg(test)]
mod tests;
