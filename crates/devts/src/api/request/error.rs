//! The errors of requests.

use crate::api::send;
use crate::error;
use crate::queues::outbox::Refused;
use devts_codec::encode::{CodecError, DecodeError};
use devts_proto::NodeId;
use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

/// An error from [`Cluster::request`](crate::Cluster::request).
///
/// Use [`may_have_run`](RequestError::may_have_run) to decide whether it is safe to retry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestError {
    /// No reply arrived within the timeout. The handler may have run.
    Timeout {
        /// The receiver.
        to: NodeId,
        /// The event's wire name.
        name: &'static str,
        /// The timeout.
        after: Duration,
    },
    /// The request could not be sent within the timeout. The handler did not run, and will not.
    ///
    /// Either there was no connection to the peer, the peer applied backpressure, or earlier events were
    /// still waiting for this node's disk.
    Unreachable {
        /// The receiver.
        to: NodeId,
        /// The event's wire name.
        name: &'static str,
        /// The timeout.
        after: Duration,
    },
    /// The peer failed or left. The handler may have run.
    PeerDown {
        /// The receiver.
        to: NodeId,
    },
    /// The peer restarted before it responded. The handler may have run.
    PeerRestarted {
        /// The receiver.
        to: NodeId,
    },
    /// The peer has no handler for this event or this version of it.
    NoHandler {
        /// The receiver.
        to: NodeId,
        /// The event's wire name.
        name: &'static str,
    },
    /// The peer is overloaded, has too many pending requests from this node, or is stopping. The handler did
    /// not run. Outside of a turn, the error comes after a short pause, so that a retry loop does not spin.
    Busy {
        /// The receiver.
        to: NodeId,
    },
    /// The calling handler would wait forever, because it sent the request to its own node, or because
    /// handlers on several nodes wait for each other in a cycle. The request may still be handled.
    Deadlock {
        /// The receiver.
        to: NodeId,
        /// The event's wire name.
        name: &'static str,
    },
    /// The handler failed.
    Remote {
        /// The receiver.
        to: NodeId,
        /// The handler's error as text.
        text: String,
    },
    /// No live member has this id.
    NotMember {
        /// The receiver.
        to: NodeId,
    },
    /// The view has no member of this kind, or none that is ready to own a key. The handler did not run.
    NoMemberOfKind {
        /// The kind, including the node's name if it has one.
        kind: String,
    },
    /// The outgoing buffer for this peer is full. Only returned inside a handler, hook or closure; other
    /// callers wait for capacity.
    Full {
        /// The receiver.
        to: NodeId,
    },
    /// The encoded event exceeds the size limit.
    TooLarge {
        /// The encoded length in bytes.
        len: usize,
        /// The limit, `Config::engine.max_message`.
        max: usize,
    },
    /// The event could not be serialized.
    Encode(CodecError),
    /// The event's `NAME` is not a valid wire name.
    Name(&'static str),
    /// The reply could not be decoded, because the two nodes define it differently.
    Decode {
        /// The receiver.
        to: NodeId,
        /// The decoding error.
        source: DecodeError,
    },
    /// This node is stopping or has stopped.
    Stopped,
    /// Too many nodes have failed a [`request_quorum`](crate::Cluster::request_quorum). The handlers of the
    /// others may have run.
    #[non_exhaustive]
    NoQuorum {
        /// The number of replies that were needed.
        quorum: usize,
        /// The number of distinct nodes in the list. If it is below `quorum`, nothing was sent.
        nodes: usize,
        /// The failures so far.
        errors: Vec<RequestError>,
    },
}

impl RequestError {
    pub(super) fn new(refused: Refused, to: NodeId) -> RequestError {
        match refused {
            Refused::Full | Refused::Wait | Refused::StorageFull | Refused::NoData => {
                RequestError::Full { to }
            }
            Refused::Stopped => RequestError::Stopped,
            Refused::NotMember => RequestError::NotMember { to },
            Refused::TooLarge { len, max } => RequestError::TooLarge { len, max },
            Refused::Encode(error) => RequestError::Encode(error),
            Refused::Name(name) => RequestError::Name(name),
        }
    }

    /// Returns `true` if the request timed out.
    pub fn is_timeout(&self) -> bool {
        match self {
            RequestError::Timeout { .. } | RequestError::Unreachable { .. } => true,
            RequestError::NoQuorum { errors, .. } => errors.last().is_some_and(RequestError::is_timeout),
            _ => false,
        }
    }

    /// Returns `true` if the handler may have run, or may still run.
    ///
    /// If this is `false`, the request can be retried, on the same or another node, without the risk of
    /// running twice.
    ///
    /// ```
    /// # use devts::{NodeId, errors::RequestError};
    /// let to = NodeId::new(7).expect("not zero");
    /// assert!(RequestError::PeerDown { to }.may_have_run());
    /// assert!(!RequestError::Busy { to }.may_have_run());
    /// ```
    pub fn may_have_run(&self) -> bool {
        match self {
            RequestError::Timeout { .. }
            | RequestError::PeerDown { .. }
            | RequestError::PeerRestarted { .. }
            | RequestError::Deadlock { .. }
            | RequestError::Remote { .. }
            | RequestError::Decode { .. }
            | RequestError::Stopped => true,
            RequestError::Unreachable { .. }
            | RequestError::NoHandler { .. }
            | RequestError::Busy { .. }
            | RequestError::NotMember { .. }
            | RequestError::NoMemberOfKind { .. }
            | RequestError::Full { .. }
            | RequestError::TooLarge { .. }
            | RequestError::Encode(_)
            | RequestError::Name(_) => false,
            RequestError::NoQuorum { quorum, nodes, errors } => {
                nodes >= quorum && (errors.len() < *nodes || errors.iter().any(RequestError::may_have_run))
            }
        }
    }

    /// Returns `true` if the handler did not run, and retrying the same call may succeed.
    pub fn is_retryable(&self) -> bool {
        use RequestError::{Busy, Full, NoMemberOfKind, NotMember, Unreachable};
        if let RequestError::NoQuorum { errors, .. } = self {
            return !self.may_have_run() && errors.iter().all(RequestError::is_retryable);
        }
        matches!(
            self,
            Busy { .. } | Full { .. } | NotMember { .. } | NoMemberOfKind { .. } | Unreachable { .. }
        )
    }

    /// Returns the peer that the error relates to, if any.
    pub fn peer(&self) -> Option<NodeId> {
        use RequestError::{Encode, Name, NoMemberOfKind, NoQuorum, Stopped, TooLarge};
        match self {
            RequestError::Timeout { to, .. }
            | RequestError::Unreachable { to, .. }
            | RequestError::PeerDown { to }
            | RequestError::PeerRestarted { to }
            | RequestError::NoHandler { to, .. }
            | RequestError::Busy { to }
            | RequestError::Deadlock { to, .. }
            | RequestError::Remote { to, .. }
            | RequestError::NotMember { to }
            | RequestError::Full { to }
            | RequestError::Decode { to, .. } => Some(*to),
            TooLarge { .. } | Encode(_) | Name(_) | NoMemberOfKind { .. } | NoQuorum { .. } | Stopped => None,
        }
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequestError::Timeout { to, name, after } => {
                write!(f, "node {to} did not answer `{name}` within {after:?}; its handler may have run")
            }
            RequestError::Unreachable { to, name, after } => write!(
                f,
                "`{name}` could not be sent to node {to} within {after:?}: there is no connection, the node \
                 is overloaded, or this node's disk is behind; its handler did not run"
            ),
            RequestError::PeerDown { to } => write!(f, "node {to} failed or left; its handler may have run"),
            RequestError::PeerRestarted { to } => {
                write!(
                    f,
                    "node {to} restarted before it responded; the handler may have run before the restart"
                )
            }
            RequestError::NoHandler { to, name } if name.starts_with("devts.") => {
                write!(
                    f,
                    "node {to} runs a release of devts that does not support `{name}`: query another \
                     member, or upgrade that node"
                )
            }
            RequestError::NoHandler { to, name } => {
                write!(
                    f,
                    "node {to} has no handler for `{name}` in this version: send the request to a node of \
                     another kind, or upgrade that node"
                )
            }
            RequestError::Busy { to } => {
                write!(
                    f,
                    "node {to} is overloaded, has too many requests from this node, or is stopping: retry later"
                )
            }
            RequestError::Deadlock { to, name } => write!(
                f,
                "deadlock: this turn would wait forever for `{name}` on node {to}, because turns are \
                 waiting for each other; use `Context::then`"
            ),
            RequestError::Remote { to, text } => write!(f, "node {to} answered with an error: {text}"),
            RequestError::NotMember { to } => send::not_member(f, *to),
            RequestError::NoMemberOfKind { kind } => write!(
                f,
                "cannot send the request, because no node of the kind `{kind}` is available: start one, or \
                 check the kind, which is `KIND#NAME` for a node with a name"
            ),
            RequestError::Full { to } => error::full(f, format_args!("the buffer for node {to}")),
            RequestError::TooLarge { len, max } => error::too_large(f, *len, *max),
            RequestError::Encode(error) => error::encode(f, error),
            RequestError::Name(name) => error::bad_name(f, name),
            RequestError::Decode { to, .. } => {
                write!(
                    f,
                    "cannot decode the reply of node {to}: use the same definition of the event in both \
                     nodes"
                )
            }
            RequestError::Stopped => f.write_str(error::STOPPED),
            RequestError::NoQuorum { quorum, nodes, errors } => no_quorum(f, *quorum, *nodes, errors),
        }
    }
}

fn no_quorum(
    f: &mut fmt::Formatter<'_>,
    quorum: usize,
    nodes: usize,
    errors: &[RequestError],
) -> fmt::Result {
    write!(f, "cannot reach a quorum of {quorum}, because ")?;
    if nodes < quorum {
        return write!(f, "the number of distinct nodes is {nodes}");
    }
    write!(f, "{} of {nodes} requests failed", errors.len())?;
    errors.iter().try_for_each(|error| write!(f, "; {error}"))
}

impl StdError for RequestError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            RequestError::Encode(error) => error::cause(error),
            RequestError::Decode { source, .. } => Some(source),
            _ => None,
        }
    }
}
