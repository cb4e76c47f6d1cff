//! The errors of `join`. The driver and dispatch report them through [`Core`](super::Core) to the caller,
//! which waits in [`start`](crate::start).

mod display;

use crate::config::{ConfigError, NotLoopback};
use crate::data::DataError;
use crate::diagnostics::awaited::Arriving;
use crate::error::Error;
use crate::members::info::InfoError;
use crate::runtimes::NoRuntime;
use devts_proto::NodeId;
use devts_proto::engine::Refusal;
use std::error::Error as StdError;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

/// An error from [`Process::join`](crate::Process::join) or [`join`](crate::join). After a failed join, none
/// of the node's tasks are running, and its port is released unless other nodes of its process use it.
#[derive(Debug)]
#[non_exhaustive]
pub enum JoinError {
    /// No runtime is available.
    NoRuntime(NoRuntime),
    /// A setting has an invalid value.
    Config(ConfigError),
    /// The node's kind is empty or longer than 255 bytes.
    Kind {
        /// The kind.
        kind: String,
    },
    /// The node's handler table is invalid.
    Events(TableError),
    /// The value passed to [`Builder::info`](crate::Builder::info) is invalid.
    Info(InfoError),
    /// An address is malformed, or did not resolve within the join timeout.
    Address {
        /// The option that contains the address: `seeds`, `bind` or `advertise`.
        what: &'static str,
        /// The address.
        address: String,
        /// The resolver's last error, or `None` if the address is malformed.
        source: Option<io::Error>,
    },
    /// The node would listen on a non-loopback address without
    /// [`Builder::security`](crate::Builder::security).
    NotLoopback(NotLoopback),
    /// The node cannot listen on its address, for example because the port is in use or the address is not
    /// local.
    Bind {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        source: io::Error,
    },
    /// The runtime has no source of random numbers.
    Random(io::Error),
    /// Members cannot connect to this node's [advertised](crate::Builder::advertise) address. This is only an
    /// error with [`Builder::must_join`](crate::Builder::must_join).
    Unreachable {
        /// The advertised address.
        address: SocketAddr,
        /// The reason why a member's connection attempt failed.
        why: String,
    },
    /// A member refused this node.
    Refused {
        /// The reason.
        refusal: Refusal,
        /// The member's explanation.
        text: String,
    },
    /// This node refused the node at a seed address, because of its [admission rule](crate::Builder::admit)
    /// or that node's id, and no other seed address led to a member.
    SeedRefused {
        /// The reason.
        refusal: Refusal,
        /// The admission rule's message, or the conflicting ids.
        text: String,
    },
    /// Authentication with the seed nodes failed: they have a different cluster key or no valid certificate,
    /// or they reject this node's credentials.
    Untrusted {
        /// The address of one of these nodes.
        address: SocketAddr,
        /// The reason why authentication failed.
        why: String,
    },
    /// Another process with this node id is running, and did not stop within the join timeout.
    IdInUse {
        /// The id.
        id: NodeId,
        /// The address of the other process.
        address: SocketAddr,
        /// How long this node waited.
        after: Duration,
    },
    /// No member responded at any seed address within the join timeout. This is only an error with
    /// [`Builder::must_join`](crate::Builder::must_join).
    NobodyAnswered {
        /// The seed addresses. An address that does not resolve, or does not belong to a member, is followed
        /// by the reason in parentheses.
        seeds: Vec<String>,
        /// The join timeout.
        after: Duration,
    },
    /// No existing cluster was found, and too few of the [expected](crate::Builder::expect) nodes are running
    /// to form a new one.
    NoMajority {
        /// The expected number of nodes.
        expected: usize,
        /// The other expected nodes that this node has reached.
        met: Vec<SocketAddr>,
        /// The seed addresses, each with the reason why no member was found there.
        seeds: Vec<String>,
        /// The join timeout.
        after: Duration,
        /// Whether [`start_alone`](crate::Builder::start_alone) would let the node serve. It would not if the
        /// node's data directory is empty, as at a first start.
        could_serve_alone: bool,
    },
    /// A snapshot transfer stalled, and no other member provided a snapshot.
    Snapshot {
        /// The donor, and how much of the snapshot was received.
        arriving: Arriving,
        /// How long the transfer made no progress.
        after: Duration,
    },
    /// Every member that was asked for a snapshot refused, until the join timeout expired.
    NoState {
        /// The members, each with its reason for refusing.
        why: Vec<String>,
        /// The join timeout.
        after: Duration,
    },
    /// The node did not receive its state, or its `joined` hook did not finish, within the join timeout.
    Timeout {
        /// The join timeout.
        after: Duration,
    },
    /// The [data directory](crate::Builder::data) cannot be used.
    Data {
        /// The directory.
        directory: PathBuf,
        /// The underlying error.
        source: DataError,
    },
    /// The node's `restore` method failed, or the events in its journal cannot be replayed.
    Restore(Error),
    /// The node's `joined` hook failed. If the hook's error is itself a `JoinError`, that error determines
    /// whether the join is retryable.
    ///
    /// A store opens its files in that hook, so its [`JoinError::Data`] arrives inside this variant.
    Hook(Error),
    /// The node was stopped before it had joined.
    Stopped,
    /// A store made no progress in loading its data for the length of the join timeout.
    Loading {
        /// The store and its directory.
        what: String,
        /// The join timeout.
        after: Duration,
    },
}

impl JoinError {
    /// Creates the error for an invalid option. `must` completes the sentence "it must be ..".
    pub(crate) fn config(option: &str, must: impl Into<String>) -> JoinError {
        JoinError::Config(ConfigError { field: option.into(), must: must.into() })
    }

    /// Wraps the error of a `joined` hook. A stalled store is reported as such.
    pub(crate) fn of_hook(error: Error) -> JoinError {
        match error.downcast_ref() {
            Some(JoinError::Loading { what, after }) => {
                JoinError::Loading { what: what.clone(), after: *after }
            }
            _ => JoinError::Hook(error),
        }
    }

    /// Returns `true` if the join timed out.
    pub fn is_timeout(&self) -> bool {
        matches!(
            self,
            JoinError::Timeout { .. }
                | JoinError::NobodyAnswered { .. }
                | JoinError::NoMajority { .. }
                | JoinError::Snapshot { .. }
                | JoinError::NoState { .. }
                | JoinError::Loading { .. }
        )
    }

    /// Returns `true` if retrying the same join may succeed.
    pub fn is_retryable(&self) -> bool {
        let refused = |refusal: &Refusal| matches!(refusal, Refusal::ClusterFull | Refusal::Leaving);
        match self {
            JoinError::Refused { refusal, .. } => refused(refusal),
            JoinError::Bind { .. } | JoinError::Address { source: Some(_), .. } => true,
            JoinError::Unreachable { .. } => true, // a router or a proxy may start later
            JoinError::IdInUse { .. } => true,
            JoinError::Data { source, .. } => source.is_retryable(),
            JoinError::Hook(error) => error.downcast_ref().is_some_and(JoinError::is_retryable),
            other => other.is_timeout(),
        }
    }
}

impl StdError for JoinError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            JoinError::NoRuntime(error) => error.source(),
            JoinError::Info(error) => error.source(),
            JoinError::Address { source: Some(source), .. } | JoinError::Bind { source, .. } => Some(source),
            JoinError::Random(error) => Some(error),
            JoinError::Data { source, .. } => source.source(),
            JoinError::Restore(error) => Some(error.as_ref()),
            JoinError::Hook(error) => error.source(), // the message quotes the error itself
            _ => None,
        }
    }
}

/// An error in a node's handler table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TableError {
    /// An event's name is not a valid wire name.
    Name {
        /// The invalid name.
        name: String,
    },
    /// Two handlers are registered for the same event name and version.
    Twice {
        /// The event's wire name.
        name: String,
    },
    /// The state type does not survive a round trip, so snapshots could not be restored correctly.
    State {
        /// A message that names the type and the affected part, and suggests a fix.
        fault: String,
    },
}

impl fmt::Display for TableError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TableError::Name { name } => crate::error::bad_name(f, name),
            TableError::Twice { name } => {
                write!(f, "event `{name}` has two handlers for one version: merge them into one")
            }
            TableError::State { fault } => write!(f, "the state cannot be restored: {fault}"),
        }
    }
}

impl StdError for TableError {}

#[cfg(test)]
mod tests {
    use super::JoinError;
    use crate::data::DataError;
    use crate::error::Error;
    use std::io::{self, ErrorKind};

    #[test]
    fn hook_error_is_retryable_if_its_cause_is_transient() {
        let source = DataError::Io { file: "log-0".into(), source: io::Error::from(ErrorKind::StorageFull) };
        let full = JoinError::Data { directory: "data".into(), source };
        assert!(JoinError::Hook(full.into()).is_retryable());
        assert!(!JoinError::Hook(Error::msg("refused")).is_retryable());
    }
}
