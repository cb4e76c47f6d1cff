//! The command queue from callers and dispatch to the driver. The message bodies of all commands share one
//! buffer.

use crate::diagnostics::queries::Topic;
use crate::diagnostics::stats::Stats;
use crate::diagnostics::why::Why;
use crate::members::announcement::Announcement;
use crate::members::info::Published;
use crate::queues::endpoint::{Endpoint, Opening};
use crate::sync::oneshot::Sender;
use bytes::Bytes;
use devts_proto::claim::{TypeEntry, Vector};
use devts_proto::engine::{ChannelEnd, Outcome, RequestError, StateRefusal, Undeliverable};
use devts_proto::{Instant, Life, NodeId, RequestId};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A body buffer that has grown beyond this, because of one large message, is shrunk after use.
const KEPT_CAPACITY: usize = 4 << 20;

/// The location of a body in [`Commands::bodies`].
pub(crate) type Body = Range<usize>;

/// The result of a request.
pub(crate) type Replied = Result<Bytes, RequestError>;

/// The result of a send that waits for its acknowledgement.
pub(crate) type Receipt = Result<(), Undeliverable>;

/// The kind of a call.
#[derive(Debug)]
pub(crate) enum CallKind {
    /// A one-way message to one node, with a oneshot sender if the caller waits for the acknowledgement.
    Send(Option<Sender<Receipt>>),
    /// A message that expects a reply.
    Request(Request),
    /// The event that opens a channel.
    Open(Opening),
}

/// The metadata of a request.
#[derive(Debug)]
pub(crate) struct Request {
    /// The call id, unique within this node. Used by [`Command::Cancel`] and [`Command::LeaveBehind`].
    pub(crate) call: u64,
    pub(crate) deadline: Instant,
    /// When the caller has started to wait. `None` for a background request, which no overload refuses.
    pub(crate) started: Option<Instant>,
    /// Whether the request was made by a handler, hook or closure, which blocks dispatch until the reply
    /// arrives.
    pub(crate) in_turn: bool,
    /// Whether it may become a straggler.
    pub(crate) is_of_quorum: bool,
    /// Set if [`Command::LeaveBehind`] comes before the engine has accepted the request.
    pub(crate) is_straggler: bool,
    pub(crate) tx: Sender<Replied>,
}

/// A command to the driver.
#[derive(Debug)]
pub(crate) enum Command {
    Call {
        to: NodeId,
        ty: u16,
        body: Body,
        kind: CallKind,
    },
    Cancel {
        to: NodeId,
        call: u64,
    },
    /// Declares a request a straggler.
    LeaveBehind {
        to: NodeId,
        call: u64,
    },
    Reply {
        to: Life,
        request: RequestId,
        outcome: Outcome,
        body: Body,
    },
    /// A confirmation, which promises nothing about the durability of this node's events.
    UrgentReply {
        to: Life,
        request: RequestId,
        body: Vec<u8>,
    },
    /// The reply to a request from this node to itself.
    ReplyOwn {
        tx: Sender<Replied>,
        reply: Replied,
    },
    Deferred {
        to: Life,
        request: RequestId,
    },
    /// Connects the two ends of a channel from this node to itself.
    OpenOwn([Opening; 2]),
    ChannelSend {
        endpoint: Arc<Endpoint>,
        body: Body,
    },
    Announce(Announcement),
    ChannelClose {
        endpoint: Arc<Endpoint>,
        why: ChannelEnd,
    },
    ChannelConsumed {
        endpoint: Arc<Endpoint>,
        bytes: usize,
    },
    SetInfo(Published),
    SetAddress(SocketAddr),
    SetReady,
    /// Announces whether a starting node serves requests. Has no effect on a node that is stopping.
    SetAvailable(bool),
    /// The disk has filled up, or has free space again.
    DiskFullChanged,
    RequestSnapshot {
        donor: NodeId,
        request_id: u64,
        vector: Vector,
        merge: bool,
    },
    /// Dispatch has started taking the requested snapshot, so the request's deadline no longer applies.
    SnapshotStarted {
        to: Life,
        request_id: u64,
    },
    SendSnapshot {
        to: Life,
        request_id: u64,
        vector: Vector,
        state: Bytes,
        /// The schema of the state.
        schema: String,
    },
    RefuseSnapshot {
        to: Life,
        request_id: u64,
        why: StateRefusal,
    },
    Restored(Vector),
    /// Starts the wait for the stored events of the other members, or for the events that this node has
    /// missed. The driver responds with [`Exchanged`](super::mailbox::Item::Exchanged).
    Exchange,
    /// The node's data has changed in a way that concerns the cluster record, or the record has been saved.
    ReviewRecord,
    /// Gives the cluster its id, because this node is about to found a store.
    CreateCluster {
        /// The other kinds of the backup from which it does so.
        missing: Vec<String>,
    },
    /// Records that the nodes of this kind may start empty, if this node may.
    RequestKind,
    /// Waits until dispatch has handled the events up to `target`. The result is `false` if they have stopped
    /// arriving.
    AwaitEvents {
        target: Vector,
        done: Sender<bool>,
    },
    /// A diagnostic query from this node to itself.
    Query {
        topic: Topic,
        body: Vec<u8>,
        tx: Sender<Result<Vec<u8>, String>>,
    },
    Stats(Sender<Stats>),
    Why {
        node: NodeId,
        tx: Sender<Why>,
    },
    /// Starts the shutdown. The node leaves the cluster once dispatch has exited, or at the deadline.
    Stop,
    /// The `stopping` hook may need this much longer.
    ExtendStop(Duration),
    /// Dispatch has exited.
    Drained,
}

impl Command {
    /// Returns whether the command may overtake events that are waiting for their fsync. This is safe for
    /// commands that send peers no results of handlers, since those results could be lost in a crash.
    pub(crate) fn is_urgent(&self) -> bool {
        use Command::{DiskFullChanged, Drained, ExtendStop, Query, Stats, Stop, UrgentReply, Why};
        matches!(
            self,
            UrgentReply { .. }
                | DiskFullChanged
                | Query { .. }
                | Stats(_)
                | Why { .. }
                | Stop
                | ExtendStop(_)
                | Drained
        )
    }
}

/// Commands and their bodies. The driver takes all at once.
#[derive(Debug, Default)]
pub(crate) struct Commands {
    pub(crate) list: Vec<Command>,
    pub(crate) bodies: Vec<u8>,
    /// New event types. They must reach the engine before the commands.
    pub(crate) types: Vec<TypeEntry>,
    /// The credit to return to peers.
    pub(crate) consumed: Consumed,
}

/// The flow control credit to return: for each peer, the bytes of its events and of its calls that have been
/// handled. `sum` is the total.
#[derive(Debug, Default)]
pub(crate) struct Consumed {
    peers: Vec<(NodeId, usize, usize)>,
    pub(crate) sum: usize,
}

impl Consumed {
    pub(crate) fn add(&mut self, via: NodeId, events: usize, calls: usize) {
        match self.peers.iter_mut().find(|(peer, ..)| *peer == via) {
            Some(known) => (known.1, known.2) = (known.1 + events, known.2 + calls),
            None => self.peers.push((via, events, calls)),
        }
        self.sum += events + calls;
    }

    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (NodeId, usize, usize)> {
        self.sum = 0;
        self.peers.drain(..)
    }
}

impl Commands {
    /// Empties the buffers for reuse.
    pub(crate) fn reset(&mut self) {
        self.list.clear();
        self.bodies.clear();
        self.bodies.shrink_to(KEPT_CAPACITY);
        self.types.clear();
    }
}

/// For each peer, the total size of the outgoing calls that the engine has not accepted yet. Sorted by node
/// id. Peers with nothing queued have no entry.
#[derive(Debug, Default)]
pub(crate) struct Queued(Vec<(NodeId, usize)>);

impl Queued {
    fn find(&self, to: NodeId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&to, |(peer, _)| *peer)
    }

    pub(crate) fn get(&self, to: NodeId) -> usize {
        self.find(to).map_or(0, |at| self.0[at].1)
    }

    pub(crate) fn add(&mut self, to: NodeId, bytes: usize) {
        match self.find(to) {
            Ok(at) => self.0[at].1 += bytes,
            Err(at) => self.0.insert(at, (to, bytes)),
        }
    }

    pub(crate) fn release(&mut self, to: NodeId, bytes: usize) {
        let Ok(at) = self.find(to) else { return };
        self.0[at].1 = self.0[at].1.saturating_sub(bytes);
        if self.0[at].1 == 0 {
            self.0.remove(at);
        }
    }

    pub(crate) fn each(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|(_, bytes)| *bytes)
    }
}
