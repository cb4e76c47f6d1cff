//! Types and helpers that the schema tests share.

use super::{Schema, of_event};
use crate::encode::{Postcard, decode_nested, encode_nested};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::Error as _};

/// Returns the schema of a postcard event without a reply.
pub(super) fn schema<T: Serialize + DeserializeOwned>() -> Schema {
    of_event::<Newtype<T>, (), Postcard>()
}

#[derive(Serialize, Deserialize)]
pub(super) struct Newtype<T>(T);

/// Accepts only strings of length `LEN`. With 16 it rejects the first samples, like a UUID. With 27 it
/// rejects all of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FixedLength<const LEN: usize>;

impl<const LEN: usize> Serialize for FixedLength<LEN> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&"a".repeat(LEN))
    }
}

impl<'de, const LEN: usize> Deserialize<'de> for FixedLength<LEN> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.len() == LEN { Ok(FixedLength) } else { Err(serde::de::Error::custom("wrong length")) }
    }
}

/// A CBOR value inside another message, like `devts::codecs::Cbor`.
pub(super) struct NestedCbor<T>(T);

impl<T: Serialize> Serialize for NestedCbor<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&encode_nested(&self.0).map_err(S::Error::custom)?)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for NestedCbor<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        decode_nested(&bytes::Bytes::deserialize(deserializer)?).map(NestedCbor).map_err(D::Error::custom)
    }
}
