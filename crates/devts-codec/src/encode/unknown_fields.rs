//! Detects CBOR values that have more fields than the type that decodes them.
//!
//! Inside `tag`, `untagged` and `flatten` types, serde drops unknown fields without telling the codec.

use super::{DecodeError, Decoder, WithCodec};
use serde::{Serialize, de::DeserializeOwned};
use std::cell::Cell;

thread_local! {
    /// The number of values that this thread has skipped.
    static SKIPPED: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn note_skipped_value() {
    SKIPPED.set(SKIPPED.get() + 1);
}

/// Decodes a value. Also returns whether it has lost a field that `T` does not know.
pub fn decode_noting_loss<T: Serialize + DeserializeOwned, D: Decoder>(
    bytes: &[u8],
) -> (Result<T, DecodeError>, bool) {
    let (decoded, skipped) = decode_counting::<T, D>(bytes);
    // A type can write fields that it never reads, as with `skip_deserializing`. Those are not lost.
    let own = |value| WithCodec(D::CODEC, value).to_vec().map_or(0, |own| decode_counting::<T, D>(&own).1);
    let has_lost = skipped > 0 && decoded.as_ref().is_ok_and(|value| own(value) < skipped);
    (decoded, has_lost)
}

fn decode_counting<T: DeserializeOwned, D: Decoder>(bytes: &[u8]) -> (Result<T, DecodeError>, u64) {
    let before = SKIPPED.get();
    (D::decode(bytes), SKIPPED.get() - before)
}

#[cfg(test)]
mod tests {
    use super::{WithCodec, decode_noting_loss};
    use crate::encode::{Cbor, Codec};
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;

    #[derive(Serialize, Deserialize)]
    struct Order {
        price: u8,
        #[serde(skip_deserializing)]
        total: u8,
    }

    #[derive(Serialize, Deserialize)]
    enum Status {
        Paid,
        #[serde(other)]
        Other,
    }

    #[test]
    fn variant_that_becomes_the_fallback_is_lost() {
        let has_lost = |name: &str| {
            decode_noting_loss::<Status, Cbor>(&WithCodec(Codec::Cbor, &name).to_vec().unwrap()).1
        };
        assert_eq!(["Paid", "Other", "Returned"].map(has_lost), [false, false, true]);
    }

    #[test]
    fn only_fields_that_the_type_does_not_write_are_lost() {
        let has_lost = |fields: &[&str]| {
            let order: BTreeMap<_, _> = fields.iter().map(|name| (name, 1)).collect();
            decode_noting_loss::<Vec<Order>, Cbor>(&WithCodec(Codec::Cbor, &vec![order]).to_vec().unwrap()).1
        };
        assert!(!has_lost(&["price"]) && !has_lost(&["price", "total"]));
        assert!(has_lost(&["price", "total", "note"]));
    }
}
