//! `StoreError`: why a call failed, and whether it may have taken effect.

pub(crate) mod invalid;

use crate::raft::message::Refusal;
use crate::storage::map::Versioned;
use devts::NodeId;
use devts::errors::{RequestError, TurnError};
use std::fmt;

/// An error from a store operation.
///
/// After [`StoreError::Unknown`] and [`StoreError::Stopped`], a write may have been applied. After every
/// other error it was not, with the exception that [`StoreError::Request`] names.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// No quorum was available before the timeout. The store needs more than half of its voters, and all
    /// expected nodes for its first start. A call also fails this way on a node that is not receiving or
    /// persisting the entries of the quorum.
    NoMajority,
    /// The outcome is unknown, because the response was lost or did not arrive before the timeout. The write
    /// may have been applied, or may still be applied.
    ///
    /// Retry a write only with [`if_version`](super::Put::if_version), so that it is applied at most once.
    /// Reading the key does not always reveal the outcome, because a later write may have replaced it.
    ///
    /// Retry a command of a [`Machine`](super::Machine) only if it is idempotent, for example because it
    /// carries a request id that the state machine remembers.
    Unknown,
    /// The key does not have the version that was passed to [`if_version`](super::Put::if_version).
    Changed {
        /// The current value and version of the key, or `None` if it does not exist.
        now: Option<Versioned>,
    },
    /// The lease has expired or was released, and another node may hold it.
    LeaseLost,
    /// The volumes of most voters are nearly full, so the store takes only the writes that remove data.
    ///
    /// A call also fails with this error if the disk of this node or of the leader is completely full.
    StorageFull,
    /// A size limit would be exceeded: 8 MiB for the map, 7 MiB for the leases, or
    /// [`MAX_BYTES`](super::Machine::MAX_BYTES) for a state machine.
    Full,
    /// The store is overloaded, or the replica of this node or of the leader is too far behind. The call can
    /// be retried.
    ///
    /// Commands wait while the state machine has work for an eighth of their timeout, and writes to the map
    /// while 1 024 are uncommitted or 192 are being forwarded. Both also wait while 8 MiB are in flight, or
    /// less on a slow disk or link. Reads wait for the closures of earlier reads. Lease operations are
    /// exempt.
    ///
    /// A call waits for at least three quarters of its timeout, but only for a tenth while an overload lasts.
    Busy,
    /// The key, value, command or state cannot be stored, or the call is not possible on this node or for
    /// this index. [`StoreError::invalid_kind`] tells the causes apart.
    Invalid {
        /// The reason.
        text: &'static str,
    },
    /// A node runs an older binary that does not know this command of a [`Machine`](super::Machine), or this
    /// request. The call had no effect.
    NotYet {
        /// The node to upgrade first.
        node: NodeId,
    },
    /// The node is stopping or has stopped. A write may have been applied.
    Stopped,
    /// The call was awaited in one of the node's own turns, which would deadlock. Use a task instead, for
    /// example with [`devts::Context::then`].
    InTurn,
    /// A node did not confirm in time that it knows this command of a [`Machine`](super::Machine). It may be
    /// down, paused or overloaded. The command was not applied and can be retried.
    Unresponsive {
        /// The node that did not respond. For a node that has been down since this one started, it is the id
        /// of its disk, as in the log.
        node: NodeId,
    },
    /// The closure of a read panicked. The store is unaffected.
    Panicked {
        /// The panic's message.
        message: String,
    },
    /// The request of a [`RemoteStore`](crate::RemoteStore) has failed, or its node has sent an error
    /// only as text. A write or a command was not applied. `forget_lease` and `renumber_lease` may have been,
    /// but they are safe to repeat.
    Request(Box<RequestError>),
}

impl StoreError {
    /// Returns whether the call was not applied, and never will be. A new variant counts as indeterminate
    /// until it is listed here.
    pub(crate) fn is_refusal(&self) -> bool {
        use StoreError::{
            Busy, Changed, Full, InTurn, Invalid, NoMajority, NotYet, StorageFull, Unresponsive,
        };
        matches!(self, NoMajority | StorageFull | Full | Busy | InTurn)
            || matches!(self, Changed { .. } | Invalid { .. } | NotYet { .. } | Unresponsive { .. })
    }

    /// Returns the error for a call that was still being refused at its deadline.
    pub(crate) fn of(refused: Refusal) -> StoreError {
        match refused {
            Refusal::NotLeader => StoreError::NoMajority,
            Refusal::StorageFull => StoreError::StorageFull,
            Refusal::Full => StoreError::Full,
            Refusal::Busy => StoreError::Busy,
        }
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StoreError::NoMajority => {
                "the store has no quorum, or this replica is not keeping up with it, so nothing has happened. \
                 More than half of its voters must be running and connected. A first start needs all expected \
                 nodes, and `devts init` if they have a key. The nodes' logs name a failed replica, and the \
                 missing ones: start them again"
            }
            StoreError::Unknown => {
                "the response was lost, so the write may have been applied or may still be: retry a `put` \
                 only with `if_version`, and a command only if it is idempotent"
            }
            StoreError::Changed { now: Some(now) } => {
                return write!(f, "version conflict: the key now has version {}; read it again", now.version);
            }
            StoreError::Changed { now: None } => "version conflict: the key does not exist; read it again",
            StoreError::LeaseLost => "the lease was lost, and another node may hold it: stop the work",
            StoreError::StorageFull => {
                "a disk of the store is full, so nothing has happened: free up space on the node that logs \
                 the full disk, or delete data if all are nearly full"
            }
            StoreError::Full => {
                "the store is full, so nothing has happened: the limits are 8 MiB for the map, 7 MiB for \
                 leases, and `MAX_BYTES` for a state machine"
            }
            StoreError::Busy => {
                "the store is overloaded, or this replica is behind the others, so nothing has happened: retry \
                 with fewer concurrent calls or on another instance. The node's log and its readiness name a \
                 slow disk or state machine"
            }
            StoreError::Invalid { text } => return write!(f, "{text}; nothing has happened"),
            StoreError::NotYet { node } => {
                return write!(
                    f,
                    "node {node} does not know this command, so nothing has happened: upgrade it first"
                );
            }
            StoreError::Unresponsive { node } => {
                return write!(
                    f,
                    "node {node} did not respond, so nothing has happened: retry, and check whether it is \
                     down, paused or overloaded"
                );
            }
            StoreError::Panicked { message } => return write!(f, "the read closure panicked: {message}"),
            StoreError::Request(error) => return error.fmt(f),
            StoreError::Stopped => "the store's node has stopped",
            StoreError::InTurn => {
                "cannot await the store in a turn of its own node, which would deadlock: use a task, for \
                 example with `Context::then`"
            }
        })
    }
}

impl std::error::Error for StoreError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        let StoreError::Request(error) = self else { return None };
        error.source()
    }
}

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
    use super::StoreError;

    #[test]
    fn only_definite_failures_contain_the_not_applied_phrase() {
        use StoreError::{Busy, Full, Invalid, NoMajority, Stopped, StorageFull, Unknown};
        let has_phrase = |error: &StoreError| error.to_string().contains("nothing has happened");
        assert!([NoMajority, StorageFull, Full, Busy, Invalid { text: "" }].iter().all(has_phrase));
        assert!(![Unknown, Stopped].iter().any(has_phrase));
    }
}
