//! Commands and states as disks and other nodes have them: in CBOR, with the names of their fields.

use bytes::Bytes;
use devts::__private::{to_cbor, to_cbor_unchecked};
use devts::Codec;
use serde::de::{DeserializeOwned, Deserializer, Error};
use serde::{Deserialize, Serialize};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// The value of a command's entry, in CBOR. Later fields need `#[serde(default)]`, and earlier releases skip them. They stop at a later variant.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Sent {
    Command {
        /// A random number of the call.
        id: u64,
        time: Duration,
        /// In CBOR.
        command: Bytes,
    },
}

/// The head of a stored state. Later fields need `#[serde(default)]`, and earlier releases skip them.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    /// Only read: the state, unless it has an entry of its own.
    pub(super) state: Bytes,
    /// The time of the last command.
    pub(super) time: Duration,
}

/// A value of which this program knows all fields. Else it would lose some, and differ from the other nodes.
struct Whole<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Whole<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Whole<T>, D::Error> {
        let mut unknown = None;
        let value = serde_ignored::deserialize(from, |field| unknown = Some(field.to_string()))?;
        match unknown {
            None => Ok(Whole(value)),
            Some(field) => Err(D::Error::custom(format_args!("unknown field `{field}`"))),
        }
    }
}

/// Runs code of the user. After a panic nobody knows what it has done, so that is an error, also with `OnPanic::Continue`.
pub(super) fn guard<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err("its program has panicked".into()))
}

/// Decodes a value of the user.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    guard(|| Codec::Cbor.decode(bytes).map(|Whole(value)| value).map_err(|error| error.to_string()))
}

/// Encodes a value, without a check of what others will read.
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, String> {
    guard(|| to_cbor_unchecked(value)).map(Bytes::from)
}

/// Encodes a value of the user, and fails unless other nodes will read it as it is.
pub(super) fn encode_checked<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, String> {
    let bytes = guard(|| to_cbor(value).map_err(|error| error.to_string()))?;
    decode::<T>(&bytes)?;
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::{Head, Sent, decode, encode, encode_checked};
    use crate::store::At;
    use devts::__private::to_cbor;
    use devts::Codec;
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;
    use std::time::Duration;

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

    const COMMAND: &[u8] =
        b"\xa1\x67Command\xa3\x62id\x07\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05\x67command\x46\xa1\x63tea\x01";
    const STATE: &[u8] = b"\xa2\x65state\x46\xa1\x63tea\x02\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05";
    /// The same of a later release, with another field.
    const LATER_COMMAND: &[u8] =
        b"\xa1\x67Command\xa4\x62id\x07\x63new\x01\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05\x67command\x46\xa1\x63tea\x01";
    const LATER_STATE: &[u8] =
        b"\xa3\x65state\x46\xa1\x63tea\x02\x63new\x01\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05";

    /// Every later release must read these bytes, and write the same. And `apply` must get the same numbers there.
    #[test]
    fn commands_and_states_are_as_they_were() {
        let time = Duration::new(300, 5);
        let sent = Sent::Command { id: 7, time, command: encode(&Stock { tea: 1 }).unwrap() };
        assert_eq!(to_cbor(&sent).unwrap(), COMMAND);
        assert_eq!(Codec::Cbor.decode::<Sent>(COMMAND).unwrap(), sent);
        assert_eq!(Codec::Cbor.decode::<Sent>(LATER_COMMAND).unwrap(), sent);
        let head = Head { state: encode(&Stock { tea: 2 }).unwrap(), time };
        assert_eq!(to_cbor(&head).unwrap(), STATE);
        assert_eq!(Codec::Cbor.decode::<Head>(STATE).unwrap(), head);
        assert_eq!(Codec::Cbor.decode::<Head>(LATER_STATE).unwrap(), head);
        assert_eq!(decode(&head.state), Ok(Stock { tea: 2 }));
        let mut at = At { index: 1, time, random: 7 };
        assert_eq!([at.random(), at.random()], [0x896c_0d1a_9bb5_b720, 0x08f6_64b1_7b9b_e7c7]);
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Kind {
        Unit,
        New(i8),
        Named { a: f64 },
    }

    /// Nodes of different releases compare digests of their states, and one whose bytes differ would stop.
    #[test]
    fn each_kind_of_value_has_the_same_bytes_for_ever() {
        let kinds = vec![Kind::Unit, Kind::New(-2), Kind::Named { a: 0.5 }];
        let state = (kinds, BTreeMap::from([(1_u8, Some(300_u16)), (2, None)]), true);
        let expected = b"\x83\x83\x64Unit\xa1\x63New\x21\xa1\x65Named\xa1\x61a\xfb\x3f\xe0\0\0\0\0\0\0\xa2\x01\x19\x01\x2c\x02\xf6\xf5";
        assert_eq!(encode(&state).unwrap(), expected[..]);
    }

    #[test]
    fn an_earlier_program_refuses_what_it_would_lose() {
        let later = to_cbor(&Later { tea: 1, rice: 2 }).unwrap();
        assert!(decode::<Stock>(&later).unwrap_err().ends_with("unknown field `rice`"));
        assert_eq!(decode::<Later>(&to_cbor(&Stock { tea: 1 }).unwrap()), Ok(Later { tea: 1, rice: 0 }));
    }

    /// It is written, and never read.
    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Lossy {
        #[serde(skip_deserializing)]
        tea: u64,
    }

    /// Each time it is read, it panics.
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(from = "Stock")]
    struct Panics {
        tea: u64,
    }

    impl From<Stock> for Panics {
        fn from(_: Stock) -> Panics {
            panic!("a mistake of the program")
        }
    }

    #[test]
    fn what_cannot_be_read_again_is_not_written() {
        assert!(encode_checked(&Lossy::default()).is_err());
        assert!(encode_checked(&Panics { tea: 1 }).is_err());
        assert!(decode::<Panics>(&to_cbor(&Stock { tea: 1 }).unwrap()).unwrap_err().contains("panicked"));
    }
}
