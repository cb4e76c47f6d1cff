//! Verifies values by decoding them before they are sent, for types whose `Serialize` and `Deserialize` may
//! disagree.
//!
//! There are two such cases. First, serde buffers the content of `tag`, `untagged` and `flatten` types before
//! it knows the target type. From that buffer, types such as `IpAddr` can be decoded only in their
//! human-readable encoding, not in their compact one. Second, a field that is skipped on encoding may have no
//! default on decoding, or a default that differs from the skipped value.

use super::{Cbor, Codec, CodecError, DecodeError, Decoder, WithCodec};
use serde::{Serialize, de::DeserializeOwned};
use std::cell::Cell;

thread_local! {
    /// Whether this thread currently writes CBOR in the human-readable encoding.
    static HUMAN_READABLE: Cell<bool> = const { Cell::new(false) };
    /// Observations about the value that is being encoded or decoded in CBOR. This is a thread-local because
    /// a CBOR value may be nested inside a postcard message, whose serializer cannot pass them on.
    static NOTES: Cell<CborNotes> = const {
        Cell::new(CborNotes {
            is_format_sensitive: false,
            skipped_fields: 0,
            has_nested_cbor: false,
            has_large_custom_map: false,
        })
    };
    /// Why a nested `devts::codecs::Cbor` was rejected. postcard's error type cannot carry the reason.
    static REFUSED: Cell<Option<CodecError>> = const { Cell::new(None) };
    /// Whether `REFUSED` belongs to the message that is being encoded or decoded.
    static IS_REFUSED: Cell<bool> = const { Cell::new(false) };
}

/// Observations that the CBOR codec has made about a value. They determine whether the value needs a
/// round-trip check.
#[derive(Clone, Copy, Debug, Default)]
pub struct CborNotes {
    /// Whether the value has a part that serde may fail to decode inside a `tag`, `untagged` or `flatten`
    /// type: a 128-bit integer, a skipped field, or a type with separate compact and human-readable
    /// encodings.
    pub is_format_sensitive: bool,
    /// The number of skipped fields.
    pub skipped_fields: usize,
    /// Whether a `devts::codecs::Cbor` was decoded inside another message.
    pub has_nested_cbor: bool,
    /// Whether a map with at least [`LARGE_MAP_LEN`] entries was encoded that is neither a `HashMap` nor a
    /// `BTreeMap`, and so may keep the order of its entries.
    pub has_large_custom_map: bool,
}

/// The number of entries from which a map does not return them in a given order by chance.
pub const LARGE_MAP_LEN: usize = 16;

/// Encodes a value as CBOR, to be embedded in another message.
pub fn encode_nested<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    WithCodec(Codec::Cbor, value).to_vec().inspect_err(refuse)
}

/// Decodes a CBOR value that is embedded in another message.
pub fn decode_nested<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    NOTES.set(CborNotes { has_nested_cbor: true, ..NOTES.get() });
    Cbor::decode(bytes).inspect_err(|error| match error {
        DecodeError::Serde(error) => refuse(error),
        DecodeError::Trailing(_) => refuse(&CodecError::Cbor(error.to_string().into())),
    })
}

fn refuse(why: &CodecError) {
    IS_REFUSED.set(true);
    REFUSED.set(Some(why.clone()));
}

/// Clears the rejection reason left over from a previous message.
#[inline]
pub(super) fn begin_message() {
    IS_REFUSED.with(|is_refused| is_refused.set(false)); // `LocalKey::set` is not always inlined
}

/// Takes the reason why a nested value of the current message was rejected.
pub(super) fn take_refused() -> Option<CodecError> {
    REFUSED.take().filter(|_| IS_REFUSED.take())
}

/// Returns whether to use the human-readable encoding. Also notes that the current value has two possible
/// encodings, so that a failed round trip is retried with the other one.
pub(super) fn use_human_readable() -> bool {
    note_special();
    HUMAN_READABLE.get()
}

/// Notes that the current value has a part that serde may fail to decode inside a `tag`, `untagged` or
/// `flatten` type. If the round trip then fails, it is retried in the human-readable encoding.
#[inline]
pub(super) fn note_special() {
    NOTES.set(CborNotes { is_format_sensitive: true, ..NOTES.get() });
}

/// Records that a field was skipped in CBOR.
#[inline]
pub(super) fn note_skipped_field() {
    let notes = NOTES.get();
    NOTES.set(CborNotes { is_format_sensitive: true, skipped_fields: notes.skipped_fields + 1, ..notes });
}

#[cold]
pub(super) fn note_large_custom_map() {
    NOTES.set(CborNotes { has_large_custom_map: true, ..NOTES.get() });
}

/// Enables the human-readable encoding until it is dropped, even if the user's `Serialize` panics.
pub(super) struct HumanReadableGuard;

impl HumanReadableGuard {
    pub(super) fn begin() -> HumanReadableGuard {
        HUMAN_READABLE.set(true);
        HumanReadableGuard
    }
}

impl Drop for HumanReadableGuard {
    fn drop(&mut self) {
        HUMAN_READABLE.set(false);
    }
}

/// Calls the user's `Serialize` or `Deserialize`, and returns its result with the codec's observations about
/// the value. The notes of an enclosing call are saved and restored, because the user's code may itself send
/// a message.
pub(crate) fn with_notes<R>(call: impl FnOnce() -> R) -> (R, CborNotes) {
    let outer = NOTES.take();
    let result = call();
    (result, NOTES.replace(outer))
}

/// Encodes a value and verifies the bytes with `read`. If that fails, and the human-readable encoding might
/// help, tries again with that encoding.
pub fn encode_verified<E>(
    encode: impl Fn() -> Result<Vec<u8>, E>,
    read: impl Fn(&[u8], CborNotes) -> Result<(), E>,
) -> Result<Vec<u8>, E> {
    let (bytes, notes) = with_notes(&encode);
    let bytes = bytes?;
    let Err(error) = read(&bytes, notes) else { return Ok(bytes) };
    if !notes.is_format_sensitive {
        return Err(error);
    }
    let _human_readable = HumanReadableGuard::begin();
    let bytes = encode()?;
    read(&bytes, notes).map(|()| bytes).map_err(|_| error)
}
