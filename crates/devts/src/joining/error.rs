//! Why a node did not join.

use crate::Error;
use crate::config::{ConfigError, NotLoopback};
use crate::data::DataError;
use crate::diagnostics::awaited::Arriving;
use crate::members::info::InfoError;
use crate::runtimes::NoRuntime;
use devts_proto::NodeId;
use devts_proto::engine::Refusal;
use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Why a node did not join. Nothing of it keeps running, and its port is free again.
#[derive(Debug)]
#[non_exhaustive]
pub enum JoinError {
    /// No runtime is available.
    NoRuntime(NoRuntime),
    /// A setting is outside its range.
    Config(ConfigError),
    /// The node's kind is empty or longer than 255 bytes.
    Kind {
        /// The kind.
        kind: String,
    },
    /// The node's table of events is invalid.
    Events(TableError),
    /// The info of [`crate::Builder::info`] is invalid.
    Info(InfoError),
    /// An address is malformed, or did not resolve within the join timeout.
    Address {
        /// `seeds`, `bind` or `advertise`.
        what: &'static str,
        /// The address.
        address: String,
        /// The last error of the resolver, if there was a lookup.
        source: Option<io::Error>,
    },
    /// Addresses other than loopback need [`crate::Builder::security`].
    NotLoopback(NotLoopback),
    /// The node cannot listen on its address: the port is in use, or the address belongs to another machine.
    Bind {
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The runtime has no source of random numbers.
    Random(io::Error),
    /// Members do not reach this node at the address of [`crate::Builder::advertise`], and it has [`crate::Builder::must_join`].
    Unreachable {
        /// The address.
        address: SocketAddr,
        /// What happened when a member dialled it.
        why: String,
    },
    /// A member refused this node.
    Refused {
        /// The reason.
        refusal: Refusal,
        /// The member's explanation.
        text: String,
    },
    /// This node refused the one at a seed address, by its rule of [`crate::Builder::admit`] or for its node id, and no other seed address
    /// helped.
    SeedRefused {
        /// The reason.
        refusal: Refusal,
        /// The rule's text, or the ids.
        text: String,
    },
    /// The seed addresses lead to nodes with another cluster key or no valid certificate, or to nodes that refuse those of this node.
    Untrusted {
        /// One of the nodes.
        address: SocketAddr,
        /// What is wrong with it.
        why: String,
    },
    /// Another node with this id runs, and did not stop in time.
    IdInUse {
        /// The id.
        id: NodeId,
        /// Where the other process is.
        address: SocketAddr,
        /// How long this node waited.
        after: Duration,
    },
    /// No member answered at a seed address within the join timeout, and the node has [`crate::Builder::must_join`].
    NobodyAnswered {
        /// The seed addresses. The reason follows in parentheses where one does not resolve, or leads to no member.
        seeds: Vec<String>,
        /// The join timeout.
        after: Duration,
    },
    /// No cluster was found, and too few of the nodes of [`crate::Builder::expect`] to found one.
    NoMajority {
        /// The number of nodes of [`crate::Builder::expect`].
        expected: usize,
        /// The other expected nodes that this one has met.
        met: Vec<SocketAddr>,
        /// The seed addresses, each with the reason why it led to no member.
        seeds: Vec<String>,
        /// The join timeout.
        after: Duration,
    },
    /// A donor fell silent before its snapshot had arrived, and no other member gave one.
    Snapshot {
        /// The donor, and how much has arrived.
        arriving: Arriving,
        /// The time without progress.
        after: Duration,
    },
    /// Each member that was asked for its state refused, until the join timeout.
    NoState {
        /// The members, each with its reason.
        why: Vec<String>,
        /// The join timeout.
        after: Duration,
    },
    /// The node did not get its state, or its `joined` hook did not end, within the join timeout.
    Timeout {
        /// The join timeout.
        after: Duration,
    },
    /// The data in the directory of [`crate::Builder::data`] cannot be used.
    Data {
        /// The directory.
        directory: PathBuf,
        /// What is wrong with it.
        source: DataError,
    },
    /// The node's `restore` failed, or the node cannot repeat the events on its disk.
    Restore(Error),
    /// The node's `joined` hook failed. If its error is a `JoinError`, that one tells whether the join can succeed later.
    Hook(Error),
    /// The node was stopped before it had joined.
    Stopped,
}

impl JoinError {
    /// Whether the join timeout passed.
    pub fn is_timeout(&self) -> bool {
        matches!(
            self,
            JoinError::Timeout { .. }
                | JoinError::NobodyAnswered { .. }
                | JoinError::NoMajority { .. }
                | JoinError::Snapshot { .. }
                | JoinError::NoState { .. }
        )
    }

    /// Whether the same join can succeed later.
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

    /// Always `None`: no single member is responsible for a failed join.
    pub fn peer(&self) -> Option<NodeId> {
        None
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JoinError::NoRuntime(error) => error.fmt(f),
            JoinError::Config(error) => error.fmt(f),
            JoinError::Kind { kind } => {
                write!(f, "a node kind has 1 to 255 bytes, this one has {}", kind.len())
            }
            JoinError::Events(error) => error.fmt(f),
            JoinError::Info(error) => error.fmt(f),
            JoinError::Address { what, address, source: None } => {
                write!(f, "`{what}`: {address:?} {}", crate::address::fault(address))
            }
            JoinError::Address { what, address, .. } => write!(f, "`{what}`: {address:?} does not resolve"),
            JoinError::NotLoopback(error) => error.fmt(f),
            JoinError::Bind { address, source } if source.kind() == io::ErrorKind::AddrInUse => {
                write!(
                    f,
                    "{address} is in use: stop the process that listens there, or this one's earlier node, or bind another port (0 takes a free one)"
                )
            }
            JoinError::Bind { address, .. } => write!(f, "cannot listen on {address}"),
            JoinError::Random(_) => f.write_str("the runtime gives no random numbers"),
            JoinError::Refused { refusal: Refusal::NotThatNode, text } => f.write_str(text),
            JoinError::Refused { refusal, text } => {
                write!(f, "the cluster refused this node: {refusal}: {text}")
            }
            JoinError::SeedRefused { refusal, text } => {
                write!(f, "this node refused the one at a seed address: {refusal}: {text}")
            }
            JoinError::Unreachable { address, why } => write!(
                f,
                "other members cannot reach this node at {address}: {why}. Give `advertise` an address and port at which \
                 they can"
            ),
            JoinError::Untrusted { address, why } => write!(
                f,
                "the node at {address} does not belong to this node's cluster: {why}. Give all nodes the same key, or \
                 valid certificates of the same authorities, and each `.security(..)`"
            ),
            JoinError::IdInUse { id, address, after } => write!(
                f,
                "node id {id} is in use: the node at {address} still runs after {after:?}. Stop it, or give each node its own id, \
                 and an empty data directory if its directory is a copy"
            ),
            JoinError::NobodyAnswered { seeds, after } => write!(
                f,
                "no member answered at {} within {after:?}: start one first, or remove `must_join` to start a new cluster",
                seeds.join(", ")
            ),
            JoinError::NoMajority { expected, met, seeds, after } => {
                write_no_majority(f, *expected, met, seeds, *after)
            }
            JoinError::Snapshot { arriving, after } => write!(
                f,
                "no further part of a snapshot came within {after:?}: received {arriving}. Check the connection between the \
                 two nodes, and the log of the other for slow handlers"
            ),
            JoinError::NoState { why, after } => {
                write!(f, "no member gave this node a state within {after:?}: {}", why.join("; "))
            }
            JoinError::Timeout { after } => write!(
                f,
                "the node was not ready within {after:?}: no member gave it a state, or its `joined` hook takes longer. \
                 `Builder::timeout` sets the limit"
            ),
            JoinError::Data { directory, source } => write!(f, "data in {}: {source}", directory.display()),
            JoinError::Restore(_) => f.write_str("cannot restore the node's state"),
            JoinError::Hook(_) => f.write_str("the node's `joined` hook failed"),
            JoinError::Stopped => f.write_str("the node was stopped before it had joined"),
        }
    }
}

fn write_no_majority(
    f: &mut fmt::Formatter<'_>,
    expected: usize,
    met: &[SocketAddr],
    seeds: &[String],
    after: Duration,
) -> fmt::Result {
    let needed = expected / 2 + 1;
    write!(
        f,
        "no cluster found within {after:?}, and {needed} of {expected} nodes are needed to found one. "
    )?;
    match met {
        [] => f.write_str("This node met no other")?,
        met => {
            let met: Vec<String> = met.iter().map(SocketAddr::to_string).collect();
            write!(f, "This node met {}", met.join(", "))?;
        }
    }
    if !seeds.is_empty() {
        write!(f, ". Its seed addresses: {}", seeds.join(", "))?;
    }
    f.write_str(match met.len() + 1 < needed {
        true => ". Start the missing nodes, each with `bind` to its seed address, or remove the causes in brackets",
        false => ". Make sure that the nodes reach each other at their advertised addresses",
    })
}

impl StdError for JoinError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            JoinError::NoRuntime(error) => error.source(),
            JoinError::Info(error) => error.source(),
            JoinError::Address { source: Some(source), .. } | JoinError::Bind { source, .. } => Some(source),
            JoinError::Random(error) => Some(error),
            JoinError::Data { source, .. } => source.source(),
            JoinError::Restore(error) | JoinError::Hook(error) => error.chain().next(),
            _ => None,
        }
    }
}

/// A mistake in a node's event table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TableError {
    /// An event's name is not a valid wire name.
    Name {
        /// The name.
        name: String,
    },
    /// Two handlers take the same event name and version.
    Twice {
        /// The name.
        name: String,
    },
    /// A node could not restore the state that it gives, or would misread it.
    State {
        /// The type, the part that is misread, and what to do.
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
    use crate::Error;
    use crate::data::DataError;
    use std::io::{self, ErrorKind};

    #[test]
    fn a_hook_can_fail_for_a_reason_that_passes() {
        let source = DataError::Io { file: "log-0".into(), source: io::Error::from(ErrorKind::StorageFull) };
        let full = JoinError::Data { directory: "data".into(), source };
        assert!(JoinError::Hook(full.into()).is_retryable());
        assert!(!JoinError::Hook(Error::msg("refused")).is_retryable());
    }
}
