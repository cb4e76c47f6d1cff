//! The engine's outputs, which the driver must process in order.

pub use crate::call::*;
pub use crate::wire::{DialBack, RefuseCode as Refusal};

use crate::claim::{Claim, TypeEntry, Vector};
use crate::id::{ChannelId, Life, LinkId, NodeId, RequestId};
use crate::member::{Rule, Tally};
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use core::net::SocketAddr;

/// An instruction or notification for the driver. Each sequence of outputs ends with [`Output::Wait`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the documentation of each variant describes its fields")]
pub enum Output {
    /// Open a byte stream, then call `handle_link_up` or `handle_dial_failed` with this id.
    Dial { link: LinkId, to: Target },
    /// The link has data to send: call [`super::Engine::transmit`] and write the result. Until `transmit` is
    /// called, this output is repeated at most once.
    Write(LinkId),
    /// Write `last`, with a timeout of 1 s, then close the stream. The engine has already removed the link.
    Close { link: LinkId, reason: CloseReason, last: Vec<u8> },
    /// This node has founded a cluster, or has been admitted by a member (its *sponsor*).
    Joined {
        /// The existing members, sponsor first. Those of the same kind can be asked for a snapshot.
        donors: Vec<NodeId>,
    },
    /// A member refused this node, or a seed address leads to another cluster (`NotThatNode`). The engine
    /// keeps dialling if a retry can succeed.
    Refused {
        refusal: Refusal,
        /// A human-readable explanation. For `NotThatNode` it is a complete message.
        text: String,
    },
    /// This node refused the node at a seed address, because of the admission rule or a mismatched node id. A
    /// joiner reports this only if no other seed works.
    SeedRefused { refusal: Refusal, text: String },
    /// A newer process at this address has this node's id, so this process must stop. The newer process has
    /// been notified if it was reachable.
    Superseded { address: SocketAddr },
    /// Another process with this node's id is running at this address. Repeated until that process exits and
    /// this node can join.
    IdInUse { address: SocketAddr },
    /// An older process with this node's id was still running, and has been told to stop. If
    /// `older.boot` is 0, the other process is instead waiting to join.
    Supersedes { older: Life, address: SocketAddr },
    /// A peer has tested this node's advertised address.
    DialledBack { by: NodeId, address: SocketAddr, result: DialBack },
    /// The schema of a named value of a peer, such as its snapshot. This output precedes the first such
    /// value.
    Shape {
        by: Life,
        /// The name of the value, as passed to [`super::Engine::set_shape`].
        of: String,
        /// The schema, or an empty string if it is unknown.
        shape: String,
    },
    /// The schema of a node's info. This output precedes the first membership claim with that info.
    Info {
        of: NodeId,
        /// The checksum of the info ([`crate::Config::checksum`]).
        info: u32,
        /// The schema, or an empty string if it is unknown.
        shape: String,
    },
    /// This node's incarnation number has reached its maximum, so it can no longer refute accusations until
    /// it restarts.
    Exhausted,
    /// [`Engine::cluster_record`](super::Engine::cluster_record) has changed. Not part of the public API.
    #[doc(hidden)]
    ClusterRecord,
    /// The view has changed.
    Member(Box<MemberChange>),
    /// Entries of the type table of `origin`, starting at index `first`. They precede all events and calls
    /// that use them.
    Types { origin: Life, first: u16, entries: Vec<TypeEntry> },
    /// The next `count` events of `origin`, each with its header (see [`crate::claim::event_at`]).
    ///
    /// `via` is the peer that sent them. Once they are handled, call [`super::Engine::consumed`] with `via`
    /// and `events.len()`.
    Events { origin: Life, first: u64, count: u32, events: Bytes, via: NodeId },
    /// More events of a departed member are being fetched. If that node has restarted, these events are
    /// delivered before the events of its new process.
    Ending { origin: Life },
    /// The event stream of a departed member is complete: every event that any member holds has been output.
    /// This follows each [`MemberChange`] that removes a member, and each [`Output::Ending`].
    Ended { origin: Life },
    /// No reachable node has the events `first..=last` of `origin`. Delivery continues after them.
    Gap { origin: Life, first: u64, last: u64 },
    /// The position in an [ignored](super::Engine::ignore) origin has advanced to `last`, without the events.
    Skipped { origin: Life, last: u64 },
    /// The process departed so long ago that the engine has removed it from the event history. None of its
    /// events will follow.
    Forgotten { origin: Life },
    /// A call from a peer, in the order sent. After handling it, call `consumed` with `from` and `cost`.
    Call { from: Life, call: Call, cost: usize },
    /// A peer has cancelled an unanswered request, or no longer waits for it. Not part of the public API.
    #[doc(hidden)]
    Interest { from: Life, request: RequestId, interest: Interest },
    /// The result of a request to `from`. Each accepted request has exactly one.
    Reply { from: NodeId, request: RequestId, result: Result<Bytes, RequestError> },
    /// Accepted calls whose delivery has failed. No `Delivered` follows for their `receipts`.
    Undeliverable {
        to: NodeId,
        why: Undeliverable,
        /// The type of each call, in order, as an index into this node's type table.
        types: Vec<u16>,
        receipts: Vec<u64>,
    },
    /// The peer has received the event that was sent with this receipt.
    Delivered { to: NodeId, receipt: u64 },
    /// Capacity is available again after a `Full` error.
    Room(Room),
    /// A slow member was excluded from backpressure, or has caught up and is included again.
    Slow { node: NodeId, excluded: bool },
    /// A message received on a channel.
    ChannelData { peer: NodeId, channel: ChannelId, body: Bytes },
    /// A channel has closed. `Closed` ends only the receiving direction, and any other reason ends both.
    ChannelClosed { peer: NodeId, channel: ChannelId, why: ChannelEnd },
    /// The peer's handler has failed with this error. `ChannelClosed` follows. Not part of the public API.
    #[doc(hidden)]
    ChannelFailed { peer: NodeId, channel: ChannelId, text: String },
    /// A node of the same kind requests a snapshot. Respond with `give_state` or `refuse_state`.
    StateAsked {
        from: Life,
        ask: u64,
        /// The version vector of the requester's state.
        vector: Vector,
        /// Whether the requester can merge a snapshot that does not include all events that the requester
        /// has.
        merge: bool,
    },
    /// The snapshot requested with `ask_state`.
    StateGiven { from: NodeId, ask: u64, vector: Vector, state: Bytes },
    /// Progress of a snapshot transfer: `received` of `len` bytes have arrived. The last chunk produces
    /// `StateGiven`.
    StateArriving { from: NodeId, ask: u64, received: usize, len: usize },
    /// The donor refused a snapshot request, or failed.
    StateRefused { from: NodeId, ask: u64, why: StateRefusal },
    /// There are no more outputs. Call `handle_timeout` no later than this time.
    Wait(Instant),
}

/// The destination of a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The seed address with this index, as counted in `join`. Its name is resolved for each dial.
    Seed(usize),
    /// A member's address.
    Address(SocketAddr),
}

/// Why a dial failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialFailure {
    /// The remote host refused the connection.
    Refused,
    /// The dial timed out, there was no route, or the name did not resolve.
    Unreachable,
    /// The name resolves only to members of the view, so nothing was dialled.
    Known,
    /// The seed's name has not resolved yet but may soon. A joiner does not found a cluster while a seed is
    /// in this state.
    Unresolved,
}

/// The operation that has capacity again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// `emit`.
    Events,
    /// `send` and `request` to this peer.
    Calls(NodeId),
    /// `channel_send` on this channel.
    Channel(NodeId, ChannelId),
}

/// Why this node closed a link.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloseReason {
    /// The peer violated the protocol, as described by the text.
    Misbehaved(String),
    /// The peer did not complete the handshake in time.
    HandshakeTimeout,
    /// One end refused the other.
    Refused(Refusal),
    /// This node does not admit the peer, and has sent it this explanation.
    Unwelcome(Refusal, String),
    /// The link was dialled at a seed address and leads to another cluster, which the text describes.
    OtherCluster(String),
    /// There is a better link to the same peer.
    Duplicate,
    /// The peer failed, left or restarted.
    Gone,
    /// The link is idle and no longer needed.
    Unused,
    /// This node is leaving.
    Leaving,
}

/// A change of the view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberChange {
    /// The kind of change.
    pub kind: ChangeKind,
    /// The member's membership record. For `Left` and `Failed` this is the last known one.
    pub member: Claim,
    /// The version of the view after this change. Each change raises it by one.
    pub version: u64,
    /// For a failure detected by observers, the rule that applied and the reports behind it.
    pub verdict: Option<(Rule, Tally)>,
}

/// How a member changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeKind {
    /// A new process joined the view.
    Joined,
    /// The member's info, address or readiness changed.
    Updated,
    /// The member left gracefully.
    Left,
    /// The member crashed, was silent for too long, or was replaced by a newer process.
    Failed,
    /// A process that had been removed as failed has returned.
    Rejoined,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::Version => "no common protocol version",
            Refusal::ClusterFull => "the cluster is full",
            Refusal::SelfConnect => "this is the node that dialled",
            Refusal::Superseded => "a newer process with this node id is in the cluster",
            Refusal::Duplicate => "there is a link between the two already",
            Refusal::Leaving => "the node is leaving",
            Refusal::NotThatNode => "another node or cluster is at this address",
            Refusal::NotAdmitted => "the node is not admitted",
            Refusal::IdMismatch => "the certificate belongs to another node id",
            Refusal::Elsewhere => "it has the same node id: another member admits the newer of the two processes",
            Refusal::Unsteady => {
                "this node failed again and again there; it is taken back once it has been reachable for a while"
            }
        })
    }
}

/// Monotonic counters since the engine was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Links whose handshake was completed.
    pub links_up: u64,
    /// Links closed because of a protocol violation by the peer.
    pub misbehaved: u64,
    /// Connections whose handshake timed out.
    pub handshake_timeouts: u64,
    /// Refused connections, in both directions.
    pub refused: u64,
    /// Hint frames that were skipped because this version does not know them.
    pub frames_skipped: u64,
    /// Events emitted by this node.
    pub events_emitted: u64,
    /// Events delivered to this node.
    pub events_delivered: u64,
    /// Duplicate events that were received and dropped.
    pub events_known: u64,
    /// Batches of events that arrived out of order and were requested again.
    pub runs_early: u64,
    /// Events reported as gaps.
    pub events_missed: u64,
    /// Events evicted from a full history before all members were known to have them.
    pub events_evicted: u64,
    /// Calls sent (send, request, open).
    pub calls_sent: u64,
    /// Calls delivered.
    pub calls_delivered: u64,
    /// Calls reported as undeliverable.
    pub calls_undeliverable: u64,
    /// Requests of peers that this node answered with `Busy`.
    pub requests_busy: u64,
    /// Channels refused because the peer had too many open.
    pub channels_refused: u64,
    /// Replies that arrived after their request had timed out or was cancelled.
    pub replies_ignored: u64,
    /// Snapshot requests refused because the same peer had too many in progress.
    pub states_refused: u64,
    /// Deadlocks detected.
    pub deadlocks: u64,
    /// Exclusions of members that blocked this node's emitters for too long or were much slower than other
    /// receivers.
    pub slow: u64,
    /// Tunnels that this node opened or accepted.
    pub pipes: u64,
    /// Tunnels that broke at this node, either as an endpoint or because it could not forward a frame.
    pub pipes_broken: u64,
    /// Frames forwarded for other nodes' tunnels.
    pub frames_relayed: u64,
    /// Payload bytes forwarded for other nodes' tunnels.
    pub bytes_relayed: u64,
    /// Tunnel frames dropped because the forwarding queue was full. Their senders retransmit on another path.
    pub frames_dropped: u64,
    /// Reports that this node made as an observer.
    pub reports_told: u64,
    /// New reports received from other observers.
    pub reports_heard: u64,
    /// Members that became suspected, excluding those that were removed immediately.
    pub suspected: u64,
    /// How often this node refuted a suspicion.
    pub refuted: u64,
    /// Members that this node removed as failed, or that restarted before their failure was detected.
    pub failed: u64,
    /// Failed members that returned as the same process.
    pub rejoined: u64,
    /// View comparisons with a neighbour that found a difference.
    pub digests_differed: u64,
}
