//! Types for point-to-point calls and their outcomes, shared by sessions and the engine.

use crate::id::{ChannelId, RequestId};
use crate::time::Instant;
use alloc::string::String;
use bytes::Bytes;

/// A call from a peer. Calls arrive in the order in which the peer made them.
///
/// `ty` is the event's index in the peer's type table, and `body` is the encoded event.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the documentation of each variant describes its fields")]
pub enum Call {
    /// A one-way event addressed to this node.
    Send { ty: u16, body: Bytes },
    /// A request, which needs a reply before `deadline`.
    Request {
        /// The id to pass when replying.
        request: RequestId,
        ty: u16,
        body: Bytes,
        /// An estimate of when the peer stops waiting.
        deadline: Instant,
    },
    /// Opens a channel, with an initial event.
    Open {
        /// The local id of the channel.
        channel: ChannelId,
        ty: u16,
        body: Bytes,
    },
}

/// How much a caller still needs its request. It can only decrease. Not part of the public API.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// The request need not run, and its reply is ignored.
    Cancelled,
    /// The caller has continued without the reply. The request should run, unless it is in the way of an
    /// awaited one.
    Straggler,
    /// The caller is waiting for the reply.
    Awaited,
}

/// The status of a reply. The discriminants are used on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The body is the reply.
    Ok = 0,
    /// The receiver has no handler for this event.
    NoHandler = 1,
    /// The receiver has too many requests queued or running.
    Busy = 2,
    /// The handler failed, and the body is its error message.
    Remote = 3,
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestError {
    /// The deadline passed. The peer may have executed the request.
    Timeout,
    /// The deadline passed before the request could be sent. The peer will not execute it.
    Unreachable,
    /// The peer failed or left.
    PeerDown,
    /// The peer restarted.
    PeerRestarted,
    /// The peer has no handler for this event.
    NoHandler,
    /// The peer has reached its limit of concurrent requests.
    Busy,
    /// The request is part of a cycle of handlers that wait for each other's replies.
    Deadlock,
    /// The handler failed with this error.
    Remote(String),
}

/// Why an accepted call could not be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Undeliverable {
    /// The peer failed, left, violated the protocol, or removed this node from its view.
    PeerDown,
    /// The peer restarted.
    PeerRestarted,
}

/// Why a command was rejected. A rejected command has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallError {
    /// No member has this id.
    NotMember,
    /// A buffer is full. Retry after the corresponding `Room` output.
    Full,
    /// The message is longer than `max`.
    TooLarge {
        /// The message's length in bytes, excluding headers.
        len: usize,
        /// The maximum length in bytes.
        max: usize,
    },
    /// The channel is closed.
    Closed,
    /// The call would deadlock, because the calling handler would end up waiting for itself.
    Deadlock,
}

/// Why a channel was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChannelEnd {
    /// The other end closed its sending side, so nothing more will arrive.
    Closed,
    /// The other end has no handler for the opening event.
    NoHandler,
    /// The other end dropped the channel, failed, left or restarted.
    PeerGone,
    /// The other end refused the channel, either because that node is stopping or because this node already
    /// has too many channels open to it.
    Busy,
}

/// Why a donor did not provide a snapshot. The discriminants are used on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateRefusal {
    /// The donor is missing events that the requester has, and will not receive them soon.
    NotCovering = 0,
    /// The donor's own state is incomplete, it did not respond in time, or it is stopping.
    NotReady = 1,
    /// The donor failed or left.
    PeerDown = 2,
    /// The donor's node does not implement `snapshot`.
    NoState = 3,
}
