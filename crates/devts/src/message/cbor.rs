//! `Cbor`: a value in CBOR inside of a message in postcard.

use crate::encode;
use serde::de::{DeserializeOwned, Deserializer, Error as _};
use serde::{Deserialize, Serialize, Serializer, ser::Error as _};

/// Encodes a state, or a message of a channel, with the names of its fields.
///
/// So nodes can exchange states although one program is newer. A new field needs `#[serde(default)]`; unknown fields
/// are skipped. Without this wrapper the encoding is postcard, which has no names. For whole events use `codec =
/// "cbor"`.
///
/// A field with a new name is another field, and the value of the old one is lost. So rename it in two steps:
///
/// 1. `#[serde(rename = "old", alias = "new")] new: u32` writes the old name and reads both.
/// 2. Once all nodes run this program, `#[serde(alias = "old")] new: u32` writes the new name. Keep the alias while a disk may have the old one.
///
/// Wrap a state from the start: one that was written without `Cbor` cannot be read with it.
///
/// ```
/// use devts::{Cbor, Node};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Stock {
///     tea: u32,
///     #[serde(default)] // added later
///     rice: u32,
/// }
///
/// struct Shop {
///     stock: Stock,
/// }
///
/// #[devts::node("shop")]
/// impl Node for Shop {
///     #[snapshot]
///     fn snapshot(&self) -> Cbor<Stock> {
///         Cbor(self.stock.clone())
///     }
///     #[restore]
///     fn restore(&mut self, Cbor(stock): Cbor<Stock>) {
///         self.stock = stock;
///     }
/// }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cbor<T>(pub T);

impl<T: Serialize> Serialize for Cbor<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let bytes = encode::inner(&self.0).map_err(S::Error::custom)?;
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Cbor<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Cbor<T>, D::Error> {
        let bytes = bytes::Bytes::deserialize(deserializer)?;
        encode::decode_inner(&bytes).map(Cbor).map_err(D::Error::custom)
    }
}
