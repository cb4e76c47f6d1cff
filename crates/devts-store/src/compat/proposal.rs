//! The Raft log has only writes, so a command is encoded as a write to a reserved key. The version in the
//! write's precondition holds the command's term.

use crate::storage::map::{Precondition, Write};
use crate::storage::proposal::{Command, Proposal};
use bytes::Bytes;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;

const COMMAND_KEY: &str = "\0machine";
/// No entry has this term, so a command that is sent for it is void.
const NO_TERM: u64 = 0;

/// Has the encoding of a [`Write`], but borrows its value.
#[derive(Serialize)]
#[serde(rename = "Write")]
struct CommandAsWrite<'a> {
    key: &'static str,
    value: Option<&'a Bytes>,
    #[serde(rename = "only")]
    precondition: Precondition,
}

/// Decodes a [`Write`] without allocating the key of a command.
#[derive(Deserialize)]
#[serde(rename = "Write")]
struct AnyWrite {
    #[serde(deserialize_with = "key")]
    key: Cow<'static, str>,
    value: Option<Bytes>,
    #[serde(rename = "only")]
    precondition: Precondition,
}

fn key<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cow<'static, str>, D::Error> {
    struct KeyVisitor;

    impl Visitor<'_> for KeyVisitor {
        type Value = Cow<'static, str>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string")
        }

        fn visit_str<E>(self, key: &str) -> Result<Self::Value, E> {
            Ok(if key == COMMAND_KEY { COMMAND_KEY.into() } else { key.to_owned().into() })
        }
    }

    deserializer.deserialize_string(KeyVisitor)
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Proposal::Write(write) => write.serialize(serializer),
            Proposal::Command(Command { term, payload }) => {
                let precondition = Precondition::Version(*term);
                CommandAsWrite { key: COMMAND_KEY, value: Some(payload), precondition }.serialize(serializer)
            }
        }
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Proposal, D::Error> {
        Ok(match AnyWrite::deserialize(deserializer)? {
            AnyWrite { key, value: Some(payload), precondition } if key == COMMAND_KEY => {
                let term = if let Precondition::Version(term) = precondition { term } else { NO_TERM };
                Proposal::Command(Command { term, payload })
            }
            AnyWrite { key, value, precondition } => Write { key: key.into(), value, precondition }.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::record::encode;

    /// All future releases must be able to read these bytes.
    #[test]
    fn command_is_encoded_as_a_write_of_the_same_size() {
        const BYTES: &[u8] = b"\x08\0machine\x01\x03tea\x01\x07";
        let command = Proposal::Command(Command { term: 7, payload: "tea".into() });
        assert_eq!(encode(&command), BYTES);
        assert_eq!(postcard::from_bytes::<Write>(BYTES).unwrap().len(), command.len());
        assert_eq!(postcard::from_bytes(BYTES), Ok(command));
    }
}
