//! [`Cbor`], which embeds a CBOR value in a postcard message.

use devts_codec::encode;
use serde::de::{DeserializeOwned, Deserializer, Error as _};
use serde::{Deserialize, Serialize, Serializer, ser::Error as _};

/// Encodes a state or a channel message in CBOR, so that its schema can evolve.
///
/// The default encoding, postcard, has no field names. CBOR includes them, which lets old and new versions of
/// an application exchange snapshots: unknown fields are skipped, and new fields only need
/// `#[serde(default)]`. For events, use `codec = "cbor"` instead of this wrapper.
///
/// Simply renaming a field loses its stored value. Rename it in two deployments instead:
///
/// 1. `#[serde(rename = "old", alias = "new")] new: u32` writes the old name and reads both.
/// 2. Once all nodes run that version, `#[serde(alias = "old")] new: u32` writes the new name. Keep the alias
///    for as long as stored data may contain the old name.
///
/// Adding the wrapper to an existing state needs [a new version](macro@crate::node#versions-of-the-state).
///
/// ```
/// use devts::{Node, codecs::Cbor};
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
        let bytes = encode::encode_nested(&self.0).map_err(S::Error::custom)?;
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Cbor<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Cbor<T>, D::Error> {
        let bytes = bytes::Bytes::deserialize(deserializer)?;
        encode::decode_nested(&bytes).map(Cbor).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::Cbor;
    use devts_codec::encode::{EncodeError, Postcard, append};
    use devts_codec::schema::{self, Check};

    #[test]
    fn error_of_a_nested_cbor_value_is_preserved() {
        let refused = append(&mut Vec::new(), [], &(1u8, Cbor(Some(None::<u8>))), 10);
        let Err(EncodeError::Serde(error)) = refused else { panic!("{refused:?}") };
        assert!(error.to_string().contains("`Some(None)`"), "{error}");
    }

    #[test]
    fn values_with_nested_cbor_are_checked_individually() {
        let schema = schema::of_event::<(u8, Vec<Cbor<u8>>), (), Postcard>();
        assert_eq!((schema.fault, schema.checks[0]), (None, Check::EachValue));
    }
}
