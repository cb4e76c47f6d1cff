//! The errors of channels.

use crate::api::send;
use crate::error;
use crate::queues::outbox::Refused;
use devts_codec::encode::{CodecError, DecodeError};
use devts_proto::NodeId;
use devts_proto::engine::ChannelEnd;
use std::error::Error as StdError;
use std::fmt;

/// An error from opening a channel, or from sending or receiving on it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChannelError {
    /// No live member has this id.
    NotMember {
        /// The receiver.
        to: NodeId,
    },
    /// A handler, hook or closure tried to receive on a channel that its node has opened to itself. It would
    /// keep the handler of the other end from running.
    Oneself,
    /// The event being handled did not open a channel, or the channel has already been accepted.
    NotOpened,
    /// This end of the channel has been closed.
    Closed,
    /// The peer has no handler for the event, or its handler did not accept the channel.
    NoHandler {
        /// The node at the other end.
        peer: NodeId,
    },
    /// The other end was dropped without being closed, or its node failed, left or restarted.
    PeerGone {
        /// The node at the other end.
        peer: NodeId,
    },
    /// This node already has 1024 open channels to the peer, or the peer is stopping.
    Busy {
        /// The node at the other end.
        peer: NodeId,
    },
    /// The outgoing buffer is full. Only returned inside a handler, hook or closure; other callers wait for
    /// capacity.
    Full,
    /// The encoded message exceeds the size limit.
    TooLarge {
        /// The encoded length in bytes.
        len: usize,
        /// The limit, `Config::engine.max_message`.
        max: usize,
    },
    /// The message could not be serialized.
    Encode(CodecError),
    /// The event's `NAME` is not a valid wire name.
    Name(&'static str),
    /// A received message could not be decoded, because the two ends use different types.
    Decode {
        /// The node at the other end.
        peer: NodeId,
        /// The decoding error.
        source: DecodeError,
    },
    /// This node is stopping or has stopped.
    Stopped,
    /// A client that chooses the peer itself found no member of this kind that responds.
    NoMemberOfKind {
        /// The kind, including the node's name if it has one.
        kind: String,
    },
    /// The handler for the opening event returned an error or panicked, and the other end is gone.
    Remote {
        /// The node at the other end.
        peer: NodeId,
        /// The handler's error as text.
        text: String,
    },
}

impl ChannelError {
    pub(super) fn new(refused: Refused, to: NodeId) -> ChannelError {
        match refused {
            Refused::Full | Refused::Wait | Refused::StorageFull | Refused::NoData => ChannelError::Full,
            Refused::Stopped => ChannelError::Stopped,
            Refused::NotMember => ChannelError::NotMember { to },
            Refused::TooLarge { len, max } => ChannelError::TooLarge { len, max },
            Refused::Encode(error) => ChannelError::Encode(error),
            Refused::Name(name) => ChannelError::Name(name),
        }
    }

    pub(super) fn ended(end: ChannelEnd, peer: NodeId) -> ChannelError {
        match end {
            ChannelEnd::NoHandler => ChannelError::NoHandler { peer },
            ChannelEnd::Closed => ChannelError::Closed,
            ChannelEnd::Busy => ChannelError::Busy { peer },
            _ => ChannelError::PeerGone { peer },
        }
    }

    /// Always returns `false`, because channel operations have no timeout.
    pub fn is_timeout(&self) -> bool {
        false
    }

    /// Returns `true` if retrying the same call may succeed.
    pub fn is_retryable(&self) -> bool {
        use ChannelError::{Busy, Full, NoMemberOfKind, NotMember};
        matches!(self, Full | Busy { .. } | NotMember { .. } | NoMemberOfKind { .. })
    }

    /// Returns the peer that the error relates to, if any.
    pub fn peer(&self) -> Option<NodeId> {
        match self {
            ChannelError::NotMember { to: peer }
            | ChannelError::NoHandler { peer }
            | ChannelError::PeerGone { peer }
            | ChannelError::Busy { peer }
            | ChannelError::Remote { peer, .. }
            | ChannelError::Decode { peer, .. } => Some(*peer),
            _ => None,
        }
    }
}

impl fmt::Display for ChannelError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ChannelError::NotMember { to } => send::not_member(f, *to),
            ChannelError::NoMemberOfKind { kind } => {
                write!(f, "cannot open a channel, because no member of kind `{kind}` responds: start one")
            }
            ChannelError::Oneself => {
                f.write_str("a turn cannot wait for a channel from its node to itself: receive in `cx.spawn`")
            }
            ChannelError::NotOpened => f.write_str(
                "there is no channel to accept: call `accept` once, in the handler for the event that \
                 the other node passed to `open`",
            ),
            ChannelError::Closed => f.write_str("this end of the channel is closed: open a new one"),
            ChannelError::NoHandler { peer } => {
                write!(
                    f,
                    "node {peer} did not accept the channel: it needs a handler for the event, which must call \
                     `cx.accept`"
                )
            }
            ChannelError::PeerGone { peer } => {
                write!(f, "the channel is broken: node {peer} dropped its end or is gone; open a new one")
            }
            ChannelError::Busy { peer } => write!(
                f,
                "node {peer} has too many open channels from this node, or is stopping: close some, or retry later"
            ),
            ChannelError::Remote { peer, text } => {
                write!(f, "node {peer} ended the channel with an error: {text}")
            }
            ChannelError::Full => error::full(f, "the outgoing buffer"),
            ChannelError::TooLarge { len, max } => error::too_large(f, *len, *max),
            ChannelError::Encode(error) => error::encode(f, error),
            ChannelError::Name(name) => error::bad_name(f, name),
            ChannelError::Decode { peer, .. } => {
                write!(
                    f,
                    "cannot decode a message from node {peer}: use the same two types at both ends of the \
                     channel"
                )
            }
            ChannelError::Stopped => f.write_str(error::STOPPED),
        }
    }
}

impl StdError for ChannelError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            ChannelError::Encode(error) => error::cause(error),
            ChannelError::Decode { source, .. } => Some(source),
            _ => None,
        }
    }
}
