//! The errors of the methods of [`NodeHandle`](crate::NodeHandle).

use crate::error;
use std::fmt;
use std::net::SocketAddr;

/// An error from [`NodeHandle::with`](crate::NodeHandle::with) or
/// [`NodeHandle::call`](crate::NodeHandle::call).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TurnError {
    /// The node is stopping or has stopped. The closure did not run to completion.
    Stopped,
    /// The closure ran, but the node stopped before the fsync of its events was confirmed (see
    /// [`Builder::data`](crate::Builder::data)).
    ///
    /// If the events did reach the disk, they are recovered and delivered after the next start.
    Unacknowledged,
    /// The closure panicked.
    Panicked {
        /// The panic message.
        text: String,
    },
    /// The call was awaited in a handler, hook or closure of the same node, where it could never complete.
    Deadlock,
    /// The node is [waiting for its data](crate::Builder::bootstrap), and has not got it within the join
    /// timeout. The closure did not run.
    NoData,
}

impl fmt::Display for TurnError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TurnError::Stopped => f.write_str(error::STOPPED),
            TurnError::NoData => f.write_str(error::NO_DATA),
            TurnError::Unacknowledged => f.write_str(error::UNSYNCED),
            TurnError::Panicked { text } => write!(f, "the turn panicked: {text}"),
            TurnError::Deadlock => f.write_str(
                "a turn cannot wait for another turn of its own node: use this turn's `&mut` reference \
                 to the node, or `Context::then`",
            ),
        }
    }
}

impl std::error::Error for TurnError {}

/// The reason why a node stopped unexpectedly or did not stop cleanly.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopError {
    /// A handler or hook panicked, and the node does not use
    /// [`OnPanic::Continue`](crate::settings::OnPanic::Continue).
    Panicked {
        /// The panic message.
        text: String,
    },
    /// A newer process with the same node id is in the cluster. That process receives
    /// [`PeerEvent::DuplicateId`](crate::membership::PeerEvent::DuplicateId).
    ///
    /// Normally a new process waits until the old one has exited. This error occurs if two clusters have
    /// merged, or if the two processes cannot reach each other.
    DuplicateId {
        /// The address of the newer process.
        address: SocketAddr,
    },
    /// Other members know of a process with this node's id and address, but a higher boot number.
    ///
    /// Most likely that is a previous process whose clock was ahead. A node corrects its boot number if it
    /// finds the cluster at startup, but this node started alone. Restarting it fixes the problem. If the
    /// clocks are correct, however, another process has replaced this one, which should not be restarted.
    ClockSetBack,
    /// The node can no longer refute suspicions, because its incarnation number has reached `u32::MAX`.
    ///
    /// A node increments this number at most once per `grace` period, so this indicates that another member
    /// sends false reports. A restart resets the number to zero.
    Exhausted,
    /// Handlers did not finish within `Config::stop_timeout`. They were dropped, along with all queued work.
    TurnsDropped,
    /// The runtime shut down before the node had left the cluster. Other members consider the node failed.
    HostGone,
    /// The node [stops in a minority](crate::Builder::on_minority), and could not reach a majority of its
    /// kind for `Config::minority_timeout`. After a restart, it joins as soon as it reaches a majority.
    Minority {
        /// How many of the `expected` nodes were in the node's view, which includes the node itself.
        members: usize,
        /// The number of nodes of which it needs a majority. With `OnMinority::Stop`, it is the number set
        /// with [`Builder::expect`](crate::Builder::expect).
        expected: usize,
    },
    /// The node's latest changes could not be [persisted](crate::Builder::data), because the disk failed or
    /// was full, or because `snapshot` failed.
    ///
    /// Everything that the node has acknowledged is recovered after a restart.
    Data {
        /// The I/O error, or the reason why no snapshot could be taken.
        text: String,
    },
    /// A handler, hook or closure awaited `stop` on its own node. The node stops after that code has
    /// returned.
    InTurn,
    /// A bug in devts. Please report it.
    Internal {
        /// A description of the failure.
        text: String,
    },
    /// The node called [`Cluster::stop_with_error`](crate::api::cluster::Cluster::stop_with_error).
    Failed {
        /// The error message that was passed.
        text: String,
    },
}

impl fmt::Display for StopError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopError::Failed { text } => write!(f, "the node stopped after an error: {text}"),
            StopError::Panicked { text } => write!(f, "the node stopped because a turn panicked: {text}"),
            StopError::DuplicateId { address } => write!(
                f,
                "the node stopped because a newer process at {address} has the same node id: give each node \
                 its own id"
            ),
            StopError::ClockSetBack => f.write_str(
                "the node stopped because the other members know a newer process with its id and address: \
                 if the clock was set back, start it again; if not, another process has replaced it",
            ),
            StopError::Exhausted => f.write_str(
                "the node stopped because it can no longer refute suspicions (its incarnation number is at \
                 the maximum): restart it, and look for a member that sends false reports",
            ),
            StopError::TurnsDropped => f.write_str(
                "turns did not finish within `stop_timeout` and were dropped, along with all queued work: \
                 look for `slow turn` in the log",
            ),
            StopError::Data { text } => write!(f, "the node's data is not up to date: {text}"),
            StopError::HostGone => f.write_str(
                "the runtime shut down before the node had left the cluster: await `NodeHandle::stop` first",
            ),
            StopError::Minority { members, expected } => write!(
                f,
                "the node stopped because it reached only {members} of {expected} nodes of its kind: after a \
                 restart it joins as soon as it reaches a majority. If the others are lost for good, start \
                 one instance once with `DEVTS_START_ALONE=true` or `start_alone(true)`, and without \
                 `OnMinority::Stop`"
            ),
            StopError::InTurn => {
                f.write_str("a turn cannot wait for its own node to stop: call `Context::stop` instead")
            }
            StopError::Internal { text } => {
                write!(f, "the node stopped because of a bug in devts, please report it: {text}")
            }
        }
    }
}

impl std::error::Error for StopError {}
