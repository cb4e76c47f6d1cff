//! The Raft log has only writes, so a command is encoded as a write to a reserved key. The version in the
//! write's precondition holds the command's term.

use crate::storage::map::{Precondition, Write};
use crate::storage::proposal::{Command, Proposal};
use crate::storage::record::Entry;
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;

const COMMAND_KEY: &str = "\0machine";
/// No entry has this term, so a command that is sent for it is void.
const NO_TERM: u64 = 0;
/// The maximum size of a buffer that commands share. A single command keeps its whole buffer alive, for
/// example after a retransmission has replaced the other commands.
const SHARED_BYTES: usize = 32 << 10;

/// Has the encoding of a [`Write`], but borrows its value.
#[derive(Serialize)]
#[serde(rename = "Write")]
struct CommandAsWrite<'a> {
    key: &'static str,
    value: Option<&'a Bytes>,
    #[serde(rename = "only")]
    precondition: Precondition,
}

/// Decodes a [`Write`] without copying it.
#[derive(Deserialize)]
#[serde(rename = "Write")]
struct BorrowedWrite<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
    #[serde(borrow)]
    value: Option<BorrowedBytes<'a>>,
    #[serde(rename = "only")]
    precondition: Precondition,
}

#[derive(Deserialize)]
#[serde(transparent)]
struct BorrowedBytes<'a>(#[serde(borrow)] Cow<'a, [u8]>);

impl BorrowedWrite<'_> {
    fn command_len(&self) -> usize {
        self.value.as_ref().filter(|_| self.key == COMMAND_KEY).map_or(0, |payload| payload.0.len())
    }

    /// `copy` stores the payload of a command.
    fn into_proposal(self, copy: impl FnOnce(&[u8]) -> Bytes) -> Proposal {
        match self {
            BorrowedWrite { key, value: Some(payload), precondition } if key == COMMAND_KEY => {
                let term = if let Precondition::Version(term) = precondition { term } else { NO_TERM };
                Proposal::Command(Command { term, payload: copy(&payload.0) })
            }
            BorrowedWrite { key, value, precondition } => {
                Write { key: key.into(), value: value.map(|value| value.0.into_owned().into()), precondition }
                    .into()
            }
        }
    }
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
        Ok(BorrowedWrite::deserialize(deserializer)?.into_proposal(Bytes::copy_from_slice))
    }
}

/// Decodes the entries of a message. Its commands share buffers, because they also leave the log together.
pub(crate) fn deserialize_entries<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Entry>, D::Error> {
    let entries = Vec::<Entry<BorrowedWrite<'de>>>::deserialize(deserializer)?;
    let command_len = |entry: &Entry<BorrowedWrite<'_>>| match entry {
        Entry::Proposal(write) => write.command_len(),
        Entry::Term(_) | Entry::Configuration(_) => 0,
    };
    let mut remaining: usize = entries.iter().map(command_len).sum();
    let mut buffer = BytesMut::new();
    let mut copy = |payload: &[u8]| {
        if buffer.capacity() < payload.len() {
            // Round down to a multiple of this length, so that commands of equal size fill the buffer.
            let fitting = SHARED_BYTES - SHARED_BYTES % payload.len();
            buffer = BytesMut::with_capacity(remaining.min(fitting).max(payload.len()));
        }
        remaining -= payload.len();
        buffer.extend_from_slice(payload);
        buffer.split().freeze()
    };
    let convert = |entry: Entry<BorrowedWrite<'_>>| match entry {
        Entry::Term(term) => Entry::Term(term),
        Entry::Configuration(configuration) => Entry::Configuration(configuration),
        Entry::Proposal(write) => Entry::Proposal(write.into_proposal(&mut copy)),
    };
    Ok(entries.into_iter().map(convert).collect())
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

    #[test]
    fn entries_of_a_message_are_decoded_unchanged() {
        let command = |len| Proposal::Command(Command { term: 7, payload: vec![len as u8; len].into() });
        let write = Write { key: "a".into(), value: Some("1".into()), precondition: Precondition::Always };
        let lens = [0, 1, SHARED_BYTES - 1, 2, SHARED_BYTES + 1, 0, 300, 300];
        let mut entries = vec![Entry::Term(7), Entry::Proposal(write.into())];
        entries.extend(lens.map(command).map(Entry::Proposal));
        let bytes = encode(&entries);
        assert_eq!(deserialize_entries(&mut postcard::Deserializer::from_bytes(&bytes)), Ok(entries));
    }
}
