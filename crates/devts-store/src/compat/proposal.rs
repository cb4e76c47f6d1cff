//! The Raft log has only writes, so a command is encoded as a write to a reserved key. The version in the
//! write's precondition holds the command's term.

use crate::storage::map::{Precondition, Write};
use crate::storage::proposal::{Command, Proposal};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const COMMAND_KEY: &str = "\0machine";
/// No entry has this term, so a command that is sent for it is void.
const NO_TERM: u64 = 0;

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Proposal::Write(write) => write.serialize(serializer),
            Proposal::Command(Command { term, payload }) => {
                let value = Some(payload.clone());
                Write { key: COMMAND_KEY.into(), value, precondition: Precondition::Version(*term) }
                    .serialize(serializer)
            }
        }
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Proposal, D::Error> {
        Ok(match Write::deserialize(deserializer)? {
            Write { key, value: Some(payload), precondition } if key == COMMAND_KEY => {
                let term = if let Precondition::Version(term) = precondition { term } else { NO_TERM };
                Proposal::Command(Command { term, payload })
            }
            write => write.into(),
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
