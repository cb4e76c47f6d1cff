//! Puts the errors of postcard into words. Its own messages are only the names of their variants.

use super::{CodecError, verify};
use postcard::{DecodeError, DeserializerError, SerializerError, UnexpectedEnd};
use std::convert::Infallible;
use std::fmt;

/// The error of our serializers. The only write that can fail is that of a value's `Display`.
pub(crate) type WriteError = SerializerError<fmt::Error, Infallible>;

const NOT_SELF_DESCRIBING: &str = "postcard cannot encode a type whose form depends on the value (`flatten`, \
    `untagged`, `tag`, `serde_json::Value`): use CBOR (`codec = \"cbor\"`, `devts::codecs::Cbor`)";

#[cold]
pub(super) fn of_writing(error: WriteError) -> CodecError {
    match error {
        SerializerError::SeqLengthUnknown => described(NOT_SELF_DESCRIBING),
        SerializerError::PushError(_) => described("the `Display` of a value has failed"),
        _ => of_custom("the `Serialize` of a value has failed"),
    }
}

#[cold]
pub(super) fn of_reading(error: DeserializerError<UnexpectedEnd, Infallible>) -> CodecError {
    use DeserializerError::{UnsupportedDeserAny, UnsupportedDeserIdent, UnsupportedDeserIgnoredAny};
    match error {
        UnsupportedDeserAny | UnsupportedDeserIdent | UnsupportedDeserIgnoredAny => {
            described(NOT_SELF_DESCRIBING)
        }
        DeserializerError::Decode(DecodeError::Pop(UnexpectedEnd)) => described("the bytes end too early"),
        DeserializerError::Decode(error) => described(&format!("a field has an invalid encoding ({error})")),
        _ => of_custom("the `Deserialize` of a value has refused it"),
    }
}

/// Returns the error of a nested `Cbor` value if one has failed, because postcard drops its message.
fn of_custom(otherwise: &str) -> CodecError {
    verify::take_refused().unwrap_or_else(|| described(otherwise))
}

fn described(text: &str) -> CodecError {
    CodecError::Postcard(text.into())
}
