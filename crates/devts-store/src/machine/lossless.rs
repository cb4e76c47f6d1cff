//! Decodes a value that another binary has written, and fails if that would drop the data of a field.

use super::field_set::FieldSet;
use super::filter::{Field, Filtered};
use devts::toolkit::{from_cbor_seed, to_cbor_unchecked};
use devts_codec::encode::{Codec, CodecError, DecodeError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::marker::PhantomData;

/// The fields of an input that its type does not read.
#[derive(Default)]
struct Unknown {
    all: FieldSet,
    /// Only null is no data. A zero, `false` or an empty list may differ from the writer's default.
    with_data: FieldSet,
}

/// Decodes CBOR, and fails if a field that `T` does not know has another value than null.
///
/// # Errors
///
/// Also fails if the bytes do not encode a `T`.
pub fn decode_without_loss<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (decoded, unknown) = decode_noting_unknown::<T>(bytes);
    if unknown.all.is_empty() {
        return decoded;
    }
    // The type has not seen these fields yet. It may refuse them, as with `deny_unknown_fields`.
    let value = Codec::Cbor.decode(bytes)?;
    // A type can write fields that it never reads, such as the `tag` of a struct. Those are not lost.
    let written = to_cbor_unchecked(&value).unwrap_or_default();
    unknown.check(&decode_noting_unknown::<T>(&written).1.all)?;
    Ok(value)
}

fn decode_noting_unknown<T: DeserializeOwned>(bytes: &[u8]) -> (Result<T, DecodeError>, Unknown) {
    let unknown = RefCell::new(Unknown::default());
    let note = |field: Field<'_>| {
        unknown.borrow_mut().insert(field);
        true
    };
    let decoded = from_cbor_seed(bytes, Filtered::new(PhantomData, &note).skipping_unknown());
    (decoded, unknown.into_inner())
}

impl Unknown {
    fn insert(&mut self, field: Field<'_>) {
        self.all.insert(field);
        if !field.is_null {
            self.with_data.insert(field);
        }
    }

    fn check(&self, written: &FieldSet) -> Result<(), DecodeError> {
        let Some(Field { parent, name, .. }) = self.with_data.iter().find(|field| !written.contains(*field))
        else {
            return Ok(());
        };
        let dot = if parent.is_empty() { "" } else { "." };
        let text = format!(
            "the unknown field `{parent}{dot}{name}` holds data. Add it to the type, or discard its data \
             with `#[serde(default, skip_serializing)] {name}: serde::de::IgnoredAny`"
        );
        Err(DecodeError::Serde(CodecError::Cbor(text.into())))
    }
}
