//! The encoding of commands on disk and on the wire: CBOR with named fields. A state has the same format, but
//! [its own functions](super::state_codec).

use super::filter::{Field, Filtered};
use crate::support::panic::panic_message;
use bytes::Bytes;
use devts::toolkit::{from_cbor_seed, to_cbor_unchecked};
use devts_codec::encode::{Codec, DecodeError, Decoder};
use devts_codec::schema::{self, Check, RoundTripFn};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs user code, and turns a panic into an error with the panic's message.
#[inline]
pub(crate) fn catch<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| panic_message(&*panic).to_owned())
}

/// Runs fallible user code. A panic is an error too, even with `OnPanic::Continue`, because its effects are
/// unknown.
pub(crate) fn guard<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch(run).unwrap_or_else(|message| Err(panicked(&message)))
}

pub(crate) fn panicked(message: &str) -> String {
    format!("user code panicked: {message}")
}

/// Decodes a user's value. Fails on an unknown field, because dropping it would make this node diverge.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    guard(|| Strict::decode(bytes).map_err(|error| error.to_string()))
}

/// Shows each field and variant of a user's value to `visit`, as far as the value can be decoded.
pub(super) fn visit_names<T: DeserializeOwned>(bytes: &[u8], visit: &dyn Fn(Field<'_>)) {
    let hides = |field: Field<'_>| {
        visit(field);
        false
    };
    _ = catch(|| from_cbor_seed(bytes, Filtered::new(PhantomData::<T>, &hides).showing_variants()));
}

/// Returns whether decoding has failed because a required field is missing. serde reports that only as text.
pub(super) fn is_missing_field(why: &str) -> bool {
    why.contains("missing field")
}

/// Encodes a value without verifying that it round-trips.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, String> {
    let bytes = guard(|| to_cbor_unchecked(value).map_err(|error| error.to_string()))?;
    // The result may stay in memory for long, so it must not keep the spare capacity of its buffer.
    Ok(bytes.into_boxed_slice().into())
}

/// Encodes a user's value, and fails unless other nodes will decode it unchanged.
pub(crate) fn encode_checked<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, String> {
    let round_trip = (schema::decodes_to_same::<T, Strict> as RoundTripFn, Check::EachValue);
    let encode = || schema::encode_checked(value, Codec::Cbor, round_trip).map_err(|error| error.to_string());
    Ok(guard(encode)?.into())
}

/// Decodes CBOR, and fails on an unknown field.
enum Strict {}

impl Decoder for Strict {
    const CODEC: Codec = Codec::Cbor;

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
        from_cbor_seed(bytes, Filtered::new(PhantomData, &|_| false))
    }
}

#[cfg(test)]
mod tests {
    use super::{Field, decode, encode, encode_checked};
    use crate::At;
    use crate::machine::fields::FieldUsage;
    use devts::codecs::Codec;
    use devts::toolkit::to_cbor;
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;
    use std::time::Duration;

    type Head = crate::format::head::Head<FieldUsage>;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Stock {
        tea: u64,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Later {
        tea: u64,
        #[serde(default)]
        rice: u64,
    }

    const STATE: &[u8] = b"\xa2\x65state\x46\xa1\x63tea\x02\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05";
    /// The same value as written by a hypothetical later release, with an additional field.
    const LATER_STATE: &[u8] =
        b"\xa3\x65state\x46\xa1\x63tea\x02\x63new\x01\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05";

    /// All future releases must read and write these exact bytes, and give `apply` the same random numbers.
    #[test]
    fn state_encoding_and_random_numbers_are_stable() {
        let time = Duration::new(300, 5);
        let head = Head { state: encode(&Stock { tea: 2 }).unwrap(), time, fields: None };
        assert_eq!(to_cbor(&head).unwrap(), STATE);
        assert_eq!(Codec::Cbor.decode::<Head>(STATE).unwrap(), head);
        assert_eq!(Codec::Cbor.decode::<Head>(LATER_STATE).unwrap(), head);
        assert_eq!(decode(&head.state), Ok(Stock { tea: 2 }));
        let mut at = At::seeded(1, time, 7);
        assert_eq!([at.random(), at.random()], [0x896c_0d1a_9bb5_b720, 0x08f6_64b1_7b9b_e7c7]);
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn head_with_field_usage_keeps_its_format() {
        const HEAD: &[u8] = b"\xa3\x65state\x40\x64time\xa2\x64secs\x00\x65nanos\x00\
            \x66fields\xa2\x68defaults\xa1\x60\x81\x64rice\x66in_use\xa1\x60\x81\x63tea";
        let field = |name| Field::named("", name);
        let mut fields = FieldUsage::default();
        fields.defaults.insert(field("rice"));
        fields.in_use.insert(field("tea"));
        let head = Head::new(Duration::ZERO, fields);
        assert_eq!(encode(&head).unwrap(), HEAD);
        assert_eq!(Codec::Cbor.decode::<Head>(HEAD).unwrap(), head);
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Kind {
        Unit,
        New(i8),
        Named { a: f64 },
    }

    /// Nodes of different releases compare digests of their encoded states, and a node whose encoding differs
    /// would stop.
    #[test]
    fn cbor_encoding_of_user_values_is_stable() {
        let kinds = vec![Kind::Unit, Kind::New(-2), Kind::Named { a: 0.5 }];
        let state = (kinds, BTreeMap::from([(1_u8, Some(300_u16)), (2, None)]), true);
        let expected = b"\x83\x83\x64Unit\xa1\x63New\x21\xa1\x65Named\xa1\x61a\xfb\x3f\xe0\0\0\0\0\0\0\xa2\x01\x19\x01\x2c\x02\xf6\xf5";
        assert_eq!(encode(&state).unwrap(), expected[..]);
    }

    #[test]
    fn old_binary_rejects_unknown_fields() {
        let later = to_cbor(&Later { tea: 1, rice: 2 }).unwrap();
        assert!(decode::<Stock>(&later).unwrap_err().ends_with("unknown field `rice`"));
        assert_eq!(decode::<Later>(&to_cbor(&Stock { tea: 1 }).unwrap()), Ok(Later { tea: 1, rice: 0 }));
    }

    /// Has a field that is serialized but never deserialized.
    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Lossy {
        #[serde(skip_deserializing)]
        tea: u64,
    }

    /// Panics when it is deserialized.
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(from = "Stock")]
    struct Panics {
        tea: u64,
    }

    impl From<Stock> for Panics {
        fn from(_: Stock) -> Panics {
            panic!("bug in user code")
        }
    }

    #[test]
    fn encoding_fails_for_values_that_do_not_round_trip() {
        assert!(encode_checked(&Lossy::default()).is_err());
        assert!(encode_checked(&Panics { tea: 1 }).is_err());
        assert!(decode::<Panics>(&to_cbor(&Stock { tea: 1 }).unwrap()).unwrap_err().contains("panicked"));
    }
}
