//! Why a call of a store failed, and whether anything has happened.

use crate::store::raft::message::Refused;
use crate::store::storage::map::Versioned;
use devts::{NodeId, TurnError};
use std::fmt;

/// Why a call failed. Only after [`StoreError::Unknown`] and [`StoreError::Stopped`] a write may have happened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// The store could not decide in time. Nothing has happened. It needs more than half of its voters, and for its first start all expected nodes.
    NoMajority,
    /// The write may have happened, or may still happen: the answer is lost. Repeat it only with [`if_version`](super::Put::if_version), so that it happens
    /// at most once. A later write can hide that it has.
    ///
    /// Repeat a command of a [`Machine`](super::Machine) only if it has a number by which `apply` notices that.
    Unknown,
    /// The key has another version than the one of `if_version`. Nothing has happened.
    Changed {
        /// What it has now.
        now: Option<Versioned>,
    },
    /// Another node may have the lease.
    LeaseLost,
    /// The disk of the node that leads is full, or for a read or a command that of this node. Nothing has happened.
    StorageFull,
    /// The map would exceed its 8 MiB, the leases their 7 MiB, or a state its [`MAX_BYTES`](super::Machine::MAX_BYTES). Nothing has happened.
    Full,
    /// Until the end of the call, too many other writes waited for a majority. Nothing has happened.
    Busy,
    /// The key or the value cannot be stored. Nothing has happened.
    Invalid {
        /// Why not.
        text: &'static str,
    },
    /// A node runs an older binary that does not know this command of a [`Machine`](super::Machine). The command was
    /// not applied.
    NotYet {
        /// The node to update first.
        node: NodeId,
    },
    /// The node is stopping or has stopped. A write may have happened.
    Stopped,
    /// A turn of the node cannot wait for the store: use a task, as with [`devts::Context::then`].
    InTurn,
    /// A node did not confirm in time that it knows this command of a [`Machine`](super::Machine). It may be paused
    /// or overloaded. The command was not applied and can be retried.
    Unresponsive {
        /// The node that did not respond.
        node: NodeId,
    },
    /// The closure of a read panicked. The store is unaffected.
    Panicked {
        /// The panic's message.
        message: String,
    },
}

impl StoreError {
    /// The error of a call that was refused until its end.
    pub(crate) fn of(refused: Refused) -> StoreError {
        match refused {
            Refused::NotLeader => StoreError::NoMajority,
            Refused::StorageFull => StoreError::StorageFull,
            Refused::Full => StoreError::Full,
            Refused::Busy => StoreError::Busy,
        }
    }
}

/// The text of each error after which no write has happened has these words: [`RemoteStore`](super::RemoteStore) gets the text alone.
pub(crate) const NOTHING: &str = "nothing has happened";

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StoreError::NoMajority => {
                "the store cannot decide now, and nothing has happened: more than half of its voters must run and reach each other, and at its \
                 first start all expected nodes. The logs of its nodes name those that are missing: start them again"
            }
            StoreError::Unknown => {
                "the answer is lost, and the write may have happened, or still happen: repeat a `put` only with the version that you read before, \
                 and a command only if it has a number by which `apply` notices that"
            }
            StoreError::Changed { now: Some(now) } => {
                return write!(f, "the key has version {} now: read it again", now.version);
            }
            StoreError::Changed { now: None } => "the key has no value now: read it again",
            StoreError::LeaseLost => "another node may have the lease: stop the work",
            StoreError::StorageFull => "a disk of the store is full, and nothing has happened: make room on it, its node has logged that",
            StoreError::Full => {
                "the store is full, and nothing has happened: all keys and values have at most 8 MiB, all leases 7 MiB, and the state of a machine \
                 its `MAX_BYTES`"
            }
            StoreError::Busy => {
                "too many other writes wait for a majority, and nothing has happened: write less at a time, or look for a slow disk or network"
            }
            StoreError::Invalid { text } => return write!(f, "{text}; {NOTHING}"),
            StoreError::NotYet { node } => {
                return write!(f, "node {node} does not know this command, and {NOTHING}: upgrade that node first");
            }
            StoreError::Unresponsive { node } => {
                return write!(f, "node {node} did not respond, and {NOTHING}: retry, and check whether it is paused or overloaded");
            }
            StoreError::Panicked { message } => return write!(f, "the closure of a read panicked: {message}"),
            StoreError::Stopped => "the node of the store has stopped",
            StoreError::InTurn => "a turn of the node cannot wait for its store: use a task, as with `Context::then`",
        })
    }
}

impl std::error::Error for StoreError {}

impl From<TurnError> for StoreError {
    fn from(error: TurnError) -> StoreError {
        match error {
            TurnError::Deadlock => StoreError::InTurn,
            _ => StoreError::Stopped,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NOTHING, StoreError};

    #[test]
    fn the_text_tells_whether_a_write_may_have_happened() {
        use StoreError::{Busy, Full, Invalid, NoMajority, Stopped, StorageFull, Unknown};
        let has_words = |error: &StoreError| error.to_string().contains(NOTHING);
        assert!([NoMajority, StorageFull, Full, Busy, Invalid { text: "" }].iter().all(has_words));
        assert!(![Unknown, Stopped].iter().any(has_words));
    }
}
