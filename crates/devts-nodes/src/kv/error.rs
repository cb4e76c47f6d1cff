//! The error of the operations of a `Kv`.

use super::event::Written;
use crate::limits::WriteError;
use devts::NodeId;
use devts::errors::{EmitError, TurnError};
use std::fmt;

/// An error from a [`Kv`](crate::Kv) operation.
///
/// The write was not applied, with two exceptions: after [`KvError::Unconfirmed`] it was, and after
/// [`TurnError::Unacknowledged`] it may have been.
#[derive(Debug)]
#[non_exhaustive]
pub enum KvError {
    /// The key or value is too long, the key is reserved, or the map is full.
    Write(WriteError),
    /// The event that replicates the write could not be emitted.
    Emit(EmitError<Written>),
    /// The node is stopping, or the call was awaited in one of the node's own turns.
    Turn(TurnError),
    /// The write was applied locally, but these members did not confirm it in time. See
    /// [`Writing::everywhere`](crate::Writing::everywhere).
    Unconfirmed(Vec<NodeId>),
}

impl KvError {
    /// Returns whether the error is transient, so that the call can be retried.
    pub fn is_retryable(&self) -> bool {
        matches!(self, KvError::Emit(error) if error.is_retryable())
    }
}

impl fmt::Display for KvError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KvError::Write(error) => error.fmt(f),
            KvError::Emit(error) => error.fmt(f),
            KvError::Turn(error) => error.fmt(f),
            KvError::Unconfirmed(nodes) => {
                let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
                let nodes = nodes.join(", ");
                write!(
                    f,
                    "the write was applied locally, but these members did not confirm it in time: {nodes}. \
                     Replication continues, so do not retry it. `devts why` shows what is delaying a member"
                )
            }
        }
    }
}

impl std::error::Error for KvError {}

impl From<WriteError> for KvError {
    fn from(error: WriteError) -> KvError {
        KvError::Write(error)
    }
}

impl From<EmitError<Written>> for KvError {
    fn from(error: EmitError<Written>) -> KvError {
        KvError::Emit(error)
    }
}

impl From<TurnError> for KvError {
    fn from(error: TurnError) -> KvError {
        KvError::Turn(error)
    }
}
