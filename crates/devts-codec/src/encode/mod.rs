//! Encodes values into message buffers, and decodes them. The default codec is postcard, and an event can opt
//! into CBOR.

mod cbor;
mod depth;
mod failure_path;
mod lossless;
mod postcard_errors;
mod scratch;
mod unknown_fields;
mod verify;
mod writer;

pub use cbor::stream::{read_cbor_seed, write_cbor};
use depth::{Bounded, MAX_DEPTH};
pub use depth::{MAX_STATE_DEPTH, STATE_STACK, with_state_depth, with_state_limit};
pub use failure_path::{note_failure_in, with_failure_path};
use lossless::Loss;
pub(crate) use postcard_errors::WriteError;
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed};
use std::cell::Cell;
use std::fmt;
pub use unknown_fields::decode_noting_loss;
pub(crate) use verify::with_notes;
pub use verify::{CborNotes, LARGE_MAP_LEN, decode_nested, encode_nested, encode_verified};

/// The encoding of an event and of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Codec {
    /// [postcard](https://postcard.jamesmunns.com), which is compact and fast. Fields are identified by
    /// position, so sender and receiver need the same schema. Events with a different schema are rejected.
    Postcard,
    /// CBOR (RFC 8949), which is larger and slower, and requires the `cbor` feature. Fields are identified by
    /// name, so schemas may differ. Unknown fields are skipped, and missing ones need `#[serde(default)]`.
    Cbor,
}

impl Codec {
    /// Decodes a value that spans all of `bytes`.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a valid encoding of `T`, or if bytes remain after the value.
    #[inline]
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        match self {
            Codec::Postcard => Postcard::decode(bytes),
            Codec::Cbor => Cbor::decode(bytes),
        }
    }
}

// These are free functions because `devts` re-exports `Codec`, and methods would become part of its API.

/// Returns the codec's id on the wire.
#[inline]
pub fn codec_id(codec: Codec) -> u8 {
    match codec {
        Codec::Postcard => 0,
        Codec::Cbor => 1,
    }
}

/// Returns the codec with this id, or `None` if this build does not support it.
#[inline]
pub fn codec_from_id(id: u8) -> Option<Codec> {
    match id {
        0 => Some(Codec::Postcard),
        1 => Some(Codec::Cbor),
        _ => None,
    }
}

/// Returns whether the codec identifies fields by name, so that schemas may differ.
#[inline]
pub const fn has_field_names(codec: Codec) -> bool {
    !matches!(codec, Codec::Postcard)
}

/// A codec that is selected at compile time. [`Codec::decode`] compiles the decoders of both codecs for a
/// type, and decoders are the largest part of the code that is generated for an event.
pub trait Decoder: 'static {
    /// The codec that this type decodes.
    const CODEC: Codec;

    /// Decodes a value that spans all of `bytes`.
    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError>;
}

/// The [`Decoder`] of [`Codec::Postcard`].
#[derive(Debug)]
pub enum Postcard {}

impl Decoder for Postcard {
    const CODEC: Codec = Codec::Postcard;

    #[inline]
    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
        without_trailing(from_postcard(bytes))
    }
}

/// The [`Decoder`] of [`Codec::Cbor`].
#[derive(Debug)]
pub enum Cbor {}

impl Decoder for Cbor {
    const CODEC: Codec = Codec::Cbor;

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
        without_trailing(cbor::decode(bytes))
    }
}

#[inline]
fn without_trailing<T>(decoded: Result<(T, usize), CodecError>) -> Result<T, DecodeError> {
    match decoded {
        Ok((value, 0)) => Ok(value),
        Ok((_, left)) => Err(DecodeError::Trailing(left)),
        Err(error) => Err(DecodeError::Serde(error)),
    }
}

/// Decodes the value at the start of `bytes`. Also returns the number of bytes after it.
#[inline]
fn from_postcard<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), CodecError> {
    match from_postcard_with_depth(bytes, MAX_DEPTH) {
        Err(CodecError::TooDeep) if depth::limit() > MAX_DEPTH => {
            from_postcard_with_depth(bytes, depth::limit())
        }
        decoded => decoded,
    }
}

/// Like [`from_postcard`], with an explicit limit on the nesting depth.
#[inline]
fn from_postcard_with_depth<T: DeserializeOwned>(bytes: &[u8], depth: u32) -> Result<(T, usize), CodecError> {
    verify::begin_message();
    let mut deserializer = postcard::Deserializer::from_bytes(bytes);
    let too_deep = Cell::new(false);
    let value = T::deserialize(Bounded::new(&mut deserializer, depth, &too_deep));
    let rest = value.and_then(|value| Ok((value, deserializer.finalize()?.len())));
    rest.map_err(
        |error| if too_deep.get() { CodecError::too_deep() } else { postcard_errors::of_reading(error) },
    )
}

/// A value that can be appended to a buffer. A plain serde value is encoded in postcard, and [`WithCodec`]
/// selects a codec.
pub trait Encode {
    /// Appends the value. Returns the number of bytes by which it exceeds the size limit.
    fn write(&self, out: LimitedBuffer<'_>) -> Result<usize, CodecError>;
}

impl<T: Serialize> Encode for T {
    #[inline]
    fn write(&self, out: LimitedBuffer<'_>) -> Result<usize, CodecError> {
        writer::write(self, out)
    }
}

/// A value paired with the codec to encode it in.
#[derive(Debug)]
pub struct WithCodec<'a, T>(pub Codec, pub &'a T);

impl<T: Serialize> WithCodec<'_, T> {
    /// Like `write`, but fails if the value skips a field in CBOR.
    #[inline(never)] // keeps the postcard fast path small
    pub(crate) fn write_all_fields(&self, out: LimitedBuffer<'_>) -> Result<usize, CodecError> {
        match with_notes(|| self.write(out)) {
            (Ok(_), CborNotes { skipped_fields: 1.., .. }) => {
                Err(CodecError::Misread("a field is left out".into()))
            }
            (written, _) => written,
        }
    }

    /// Encodes the value into a new buffer.
    pub fn to_vec(&self) -> Result<Vec<u8>, CodecError> {
        scratch::to_vec(&|out| {
            self.write(LimitedBuffer { out, limit: usize::MAX, over: 0, depth: depth::limit() })
        })
    }
}

impl<T: Serialize> Encode for WithCodec<'_, T> {
    #[inline]
    fn write(&self, out: LimitedBuffer<'_>) -> Result<usize, CodecError> {
        match self.0 {
            Codec::Postcard => self.1.write(out),
            Codec::Cbor => cbor::write(self.1, out),
        }
    }
}

/// Why a value could not be encoded. The buffer is unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EncodeError {
    /// The encoded value exceeds the size limit.
    TooLarge {
        /// The length of the encoded value in bytes.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// The value's `Serialize` failed.
    Serde(CodecError),
}

/// A size-limited writer. It appends to a vector up to `limit`, and only counts the bytes beyond that.
#[derive(Debug)]
pub struct LimitedBuffer<'a> {
    out: &'a mut Vec<u8>,
    limit: usize,
    /// The number of bytes beyond the limit.
    over: usize,
    /// The maximum nesting depth.
    depth: u32,
}

impl LimitedBuffer<'_> {
    /// Appends raw bytes. Returns the number of bytes beyond the limit.
    #[inline]
    pub(crate) fn append(mut self, bytes: &[u8]) -> usize {
        self.extend(bytes);
        self.over
    }

    #[inline]
    fn extend(&mut self, bytes: &[u8]) {
        if self.over == 0 && bytes.len() <= self.limit - self.out.len() {
            self.out.extend_from_slice(bytes);
        } else {
            self.over += bytes.len();
        }
    }

    /// Appends the first `len` bytes. Copying all eight and truncating is faster than a variable-length copy.
    #[inline]
    fn extend_short(&mut self, bytes: [u8; 8], len: usize) {
        if self.over == 0 && len <= self.limit - self.out.len() {
            let end = self.out.len() + len;
            self.out.extend_from_slice(&bytes);
            self.out.truncate(end);
        } else {
            self.over += len;
        }
    }
}

/// Truncates the buffer when dropped, unless `keep` is set. This also covers a panic in the user's
/// `Serialize`.
struct Undo<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
    keep: bool,
}

impl Drop for Undo<'_> {
    fn drop(&mut self) {
        if !self.keep {
            self.out.truncate(self.start);
        }
    }
}

/// Appends `head` and the encoded value, which may have at most `max` bytes. Returns the length of the value.
#[inline]
pub fn append<const HEAD: usize, T: Encode>(
    out: &mut Vec<u8>,
    head: [u8; HEAD],
    value: &T,
    max: usize,
) -> Result<usize, EncodeError> {
    let start = out.len();
    let undo = &mut Undo { out, start, keep: false };
    undo.out.extend_from_slice(&head);
    let over = value
        .write(LimitedBuffer { limit: start + HEAD + max, out: undo.out, over: 0, depth: MAX_DEPTH })
        .map_err(EncodeError::Serde)?;
    let len = undo.out.len() - start - HEAD;
    if over > 0 {
        return Err(EncodeError::TooLarge { len: len + over, max });
    }
    undo.keep = true;
    Ok(len)
}

/// Decodes a postcard value that spans all of `bytes`.
#[inline]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    Postcard::decode(bytes)
}

/// Decodes a CBOR value that spans all of `bytes`, with a [`DeserializeSeed`].
pub fn decode_cbor_seed<'de, S: DeserializeSeed<'de>>(
    bytes: &'de [u8],
    seed: S,
) -> Result<S::Value, DecodeError> {
    without_trailing(cbor::decode_seed(bytes, seed))
}

/// An error from decoding bytes as a value of the expected type.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// This many bytes are left over after the value.
    Trailing(usize),
    /// The bytes are not a valid encoding of the type.
    Serde(CodecError),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::Trailing(count) => write!(f, "{count} bytes are left over after the value"),
            DecodeError::Serde(error) => write!(f, "the bytes do not encode such a value: {error}"),
        }
    }
}

impl std::error::Error for DecodeError {}

/// An error from a codec, while encoding or decoding.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CodecError {
    /// An error from postcard.
    Postcard(Box<str>),
    /// The value is nested more than 128 levels deep, or 1024 for a state. Each list, struct, enum and option
    /// is one level. In CBOR, a variant with fields is two.
    TooDeep,
    /// Other nodes would decode the value incorrectly. The message names the field or variant, and says how
    /// to fix it.
    Misread(Box<str>),
    /// An error from the CBOR codec, such as a missing field.
    Cbor(Box<str>),
}

impl CodecError {
    fn too_deep() -> CodecError {
        depth::refuse();
        CodecError::TooDeep
    }

    /// Returns the error for `loss`, the reason why one of our own checks rejected the value. Falls back to
    /// the codec's error if there is no such reason.
    #[cold]
    fn loss(loss: Option<Loss>, error: CodecError) -> CodecError {
        loss.map_or(error, CodecError::from)
    }
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CodecError::TooDeep => {
                write!(f, "more than {MAX_DEPTH} values are nested: send a tree as a list of its nodes")
            }
            CodecError::Postcard(text) | CodecError::Misread(text) | CodecError::Cbor(text) => {
                f.write_str(text)
            }
        }
    }
}

impl std::error::Error for CodecError {}

#[cfg(test)]
mod tests {
    use super::{DecodeError, EncodeError, append, decode};

    #[test]
    fn value_is_encoded_in_place_after_the_header() {
        let mut out = vec![9];
        assert_eq!(append(&mut out, [0; 2], &(1u8, "ab"), 100), Ok(4));
        assert_eq!(out, [9, 0, 0, 1, 2, b'a', b'b']);
        assert_eq!(decode(&out[3..]), Ok((1u8, "ab".to_string())));
    }

    #[test]
    fn a_value_above_the_limit_is_removed_and_its_length_reported() {
        let mut out = vec![9];
        let value = "x".repeat(10);
        assert_eq!(append(&mut out, [0; 2], &value, 10), Err(EncodeError::TooLarge { len: 11, max: 10 }));
        assert_eq!(
            append(&mut out, [0; 2], &vec![1u8; 20], 10),
            Err(EncodeError::TooLarge { len: 21, max: 10 })
        );
        assert_eq!(out, [9]);
    }

    #[test]
    fn a_panic_in_serialize_leaves_the_buffer_unchanged() {
        struct Bad;
        impl serde::Serialize for Bad {
            fn serialize<S: serde::Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
                panic!("bad")
            }
        }
        let mut out = vec![9];
        let caught = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            append(&mut out, [0; 2], &Bad, 10).map(drop).ok();
        }));
        assert!(caught.is_err());
        assert_eq!(out, [9]);
    }

    /// The types of member infos and channel messages are not checked in advance, so the decoding error has
    /// to explain the problem.
    #[test]
    fn a_type_that_postcard_cannot_read_is_explained() {
        #[derive(Debug, serde::Serialize, serde::Deserialize)]
        #[serde(untagged)]
        enum Untagged {
            Number(u8),
        }
        let mut out = Vec::new();
        append(&mut out, [], &Untagged::Number(1), 10).unwrap();
        let text = decode::<Untagged>(&out).unwrap_err().to_string();
        assert!(text.contains("`untagged`") && text.contains("`devts::codecs::Cbor`"), "{text}");
    }

    #[test]
    fn trailing_bytes_are_rejected() {
        assert_eq!(decode::<u8>(&[1, 2]), Err(DecodeError::Trailing(1)));
        assert!(matches!(decode::<u16>(&[]), Err(DecodeError::Serde(_))));
    }
}
