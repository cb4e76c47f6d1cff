//! Event types for unit tests.

use crate::message::event::Event;
use devts_codec::encode::Codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

/// An event with an arbitrary payload, in postcard or CBOR.
#[derive(Deserialize, serde::Serialize)]
pub(crate) struct EventOf<T, const CBOR: bool = false>(T);

impl<T: serde::Serialize + DeserializeOwned + Send + 'static, const CBOR: bool> Event for EventOf<T, CBOR> {
    const NAME: &'static str = "payload";
    const CODEC: Codec = if CBOR { Codec::Cbor } else { Codec::Postcard };
    type Reply = ();
}

/// Accepts only strings of length `LEN`. With 16 it rejects the first samples, like a UUID. With 27 it
/// rejects all of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FixedLength<const LEN: usize>;

impl<const LEN: usize> serde::Serialize for FixedLength<LEN> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&"a".repeat(LEN))
    }
}

impl<'de, const LEN: usize> Deserialize<'de> for FixedLength<LEN> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.len() == LEN { Ok(FixedLength) } else { Err(serde::de::Error::custom("wrong length")) }
    }
}
