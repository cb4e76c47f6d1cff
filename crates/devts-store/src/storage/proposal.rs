//! What callers add to the Raft log: writes to the map, and commands of the state machine.

use super::map::Write;
use bytes::Bytes;

/// The size that is charged per command in addition to its payload.
const COMMAND_OVERHEAD: usize = 40;

/// The payload of a log entry. Its encoding is in `format/proposal.rs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Proposal {
    /// Boxed, so that each of the many commands in a log does not take the size of a write.
    Write(Box<Write>),
    Command(Command),
}

/// A command of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Command {
    /// The term for which the command was sent. If it is appended in another term, it is void. Its sender
    /// relies on this: once it has applied an entry of a later term, it may resend the command.
    pub(crate) term: u64,
    /// An encoded `machine::envelope::Envelope`.
    pub(crate) payload: Bytes,
}

impl Proposal {
    /// Returns the approximate size in a message or on disk.
    pub(crate) fn len(&self) -> usize {
        match self {
            Proposal::Write(write) => write.len(),
            Proposal::Command(command) => COMMAND_OVERHEAD + command.payload.len(),
        }
    }
}

impl From<Write> for Proposal {
    fn from(write: Write) -> Proposal {
        Proposal::Write(Box::new(write))
    }
}
