//! Statistics on queues, lag and routes, computed on demand from the engine's state.

use super::Engine;
use super::env::forward_queue::MAX_QUEUED;
use super::env::peer::Peer;
use super::events::credit;
use crate::id::NodeId;
use crate::member::Health;
use crate::session::{MAX_SNAPSHOT_REQUESTS, MIN_CHANNEL_WINDOW};
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// Statistics for all queues of one kind: their fill level, their limit, and how often they overflowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Queue {
    /// The name, which is stable across versions.
    pub name: &'static str,
    /// The unit of `held`, `fullest` and `bound`.
    pub unit: Unit,
    /// The number of queues: one per node, peer, stream or channel, depending on the kind.
    pub count: usize,
    /// The total content of all queues.
    pub held: usize,
    /// The content of the fullest queue.
    pub fullest: usize,
    /// The limit per queue, or `None` if other limits apply. The message that crosses the limit is still
    /// accepted.
    pub bound: Option<usize>,
    /// How many calls failed because a queue was full, since the node started.
    pub refused: u64,
    /// How many messages were dropped because a queue was full, since the node started.
    pub dropped: u64,
}

/// The unit in which a queue is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    /// The queue is measured in bytes.
    Bytes,
    /// Items, such as requests, snapshots or connections.
    Items,
}

/// Statistics on the traffic between this node and one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStats {
    /// The peer's node id.
    pub node: NodeId,
    /// Whether the peer is in the view. If not, it has failed, and events are retained for it while the
    /// history has capacity.
    pub is_member: bool,
    /// Whether the peer has been silent for `redial_after`, or so many observers have lost contact with it
    /// that it must refute their reports.
    pub is_suspected: bool,
    /// This node's events that the peer has not acknowledged. `None` if it acknowledges through the broadcast
    /// tree instead.
    pub lag: Option<Lag>,
    /// Whether the peer is excluded from backpressure because it held up this node's emitters for longer than
    /// `slow_after`.
    pub is_slow: bool,
    /// How long the peer has been blocking this node's emitters.
    pub holds_back: Option<Duration>,
    /// The time since the last frame from the peer, or `None` if none has ever arrived.
    pub silent: Option<Duration>,
    /// How the peer is connected.
    pub way: Way,
    /// Bytes of calls that the peer has not acknowledged.
    pub calls: usize,
    /// Bytes of snapshots that the peer has not acknowledged.
    pub snapshot: usize,
    /// Bytes of events and calls from the peer that handlers have not consumed.
    pub unhandled: usize,
    /// Events retransmitted to the peer, usually because a link broke before they were acknowledged.
    pub events_resent: u64,
    /// Bytes of calls, replies and snapshots retransmitted to the peer.
    pub bytes_resent: u64,
}

/// How far a receiver is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lag {
    /// The number of unacknowledged events.
    pub events: u64,
    /// The size of the unacknowledged events that the history still retains, in bytes, rounded up to whole
    /// batches.
    pub bytes: u64,
}

/// How a peer is connected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Way {
    /// There is no link, because the peer is being dialled or no link is needed.
    #[default]
    None,
    /// A direct link.
    Stream,
    /// A tunnel through these nodes, nearest first.
    Through(Vec<NodeId>),
}

/// The node from which the events of one origin arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Feed {
    /// The node that emits the events.
    pub origin: NodeId,
    /// The node that sends them here: the origin itself or a forwarding neighbour.
    pub by: NodeId,
}

/// The size of the broadcast tree of this node's events, as of the last acknowledgement. In a full mesh its
/// depth is 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tree {
    /// The number of receivers. While the tree changes, a receiver may be counted twice or not at all.
    pub nodes: usize,
    /// The number of hops to the farthest receiver.
    pub depth: usize,
}

impl Queue {
    /// Summarises queues with the fill levels `held` and the limit `bound` each.
    pub fn new(
        name: &'static str,
        unit: Unit,
        bound: Option<usize>,
        held: impl IntoIterator<Item = usize>,
    ) -> Queue {
        let empty = Queue { name, unit, count: 0, held: 0, fullest: 0, bound, refused: 0, dropped: 0 };
        held.into_iter().fold(empty, |all, len| Queue {
            count: all.count + 1,
            held: all.held + len,
            fullest: all.fullest.max(len),
            ..all
        })
    }

    /// Sets the number of calls that failed because a queue was full.
    #[must_use]
    pub fn refused(self, refused: u64) -> Queue {
        Queue { refused, ..self }
    }

    /// Sets the number of dropped messages.
    #[must_use]
    pub fn dropped(self, dropped: u64) -> Queue {
        Queue { dropped, ..self }
    }
}

impl PeerStats {
    /// Creates the statistics of a member without a link or traffic.
    pub fn new(node: NodeId) -> PeerStats {
        PeerStats {
            node,
            is_member: true,
            is_suspected: false,
            lag: None,
            is_slow: false,
            holds_back: None,
            silent: None,
            way: Way::None,
            calls: 0,
            snapshot: 0,
            unhandled: 0,
            events_resent: 0,
            bytes_resent: 0,
        }
    }
}

impl Lag {
    /// Creates a lag of `events` events and `bytes` bytes.
    pub const fn new(events: u64, bytes: u64) -> Lag {
        Lag { events, bytes }
    }
}

impl Tree {
    /// Creates a tree summary with the given size and depth.
    pub const fn new(nodes: usize, depth: usize) -> Tree {
        Tree { nodes, depth }
    }
}

impl Feed {
    /// Creates a record that the events of `origin` arrive from `by`.
    pub const fn new(origin: NodeId, by: NodeId) -> Feed {
        Feed { origin, by }
    }
}

impl Engine {
    /// Returns statistics on the engine's queues. The driver's own queues are not included.
    pub fn queues(&self) -> Vec<Queue> {
        let config = &self.env.config;
        let counters = &self.env.counters;
        let single = |name, bound, held| Queue::new(name, Unit::Bytes, Some(bound), [held]);
        let per_peer = |name, unit, bound, held: fn(&Peer) -> usize| {
            Queue::new(name, unit, Some(bound), self.env.peers.values().map(held))
        };
        let unread = self.env.peers.values().flat_map(|peer| peer.session.channels_unread());
        let streams = self.env.links.values().filter(|link| !link.relayed);
        let window = credit::receive_window(&self.env);
        let channel = config.channel_window.max(MIN_CHANNEL_WINDOW as usize);
        alloc::vec![
            single(
                "unacknowledged",
                self.events.window_bytes(&self.env) as usize,
                self.events.window.unacked() as usize
            ),
            single("history", config.history, self.events.history.bytes()).dropped(counters.events_evicted),
            per_peer("session", Unit::Bytes, config.session, |peer| peer.session.held()),
            per_peer("replies", Unit::Bytes, config.session, |peer| peer.session.replies_held()),
            per_peer("states", Unit::Items, MAX_SNAPSHOT_REQUESTS, |peer| peer.session.states_open())
                .refused(counters.states_refused),
            Queue::new(
                "relayed",
                Unit::Bytes,
                Some(MAX_QUEUED),
                streams.map(|link| link.forward_queue.bytes())
            )
            .dropped(counters.frames_dropped),
            per_peer("events received", Unit::Bytes, window, |peer| peer.unconsumed),
            per_peer("calls received", Unit::Bytes, window, |peer| peer.session.unconsumed()),
            per_peer("requests", Unit::Items, config.requests, |peer| peer.session.requests_open())
                .refused(counters.requests_busy),
            Queue::new("channels received", Unit::Bytes, Some(channel), unread)
                .refused(counters.channels_refused),
        ]
    }

    /// Returns statistics for every current or failed member that this node has a peer record for, sorted by
    /// id.
    pub fn peers(&self, now: Instant) -> impl Iterator<Item = PeerStats> {
        self.env.peers.iter().map(move |(node, peer)| self.peer_stats(now, *node, peer))
    }

    fn peer_stats(&self, now: Instant, node: NodeId, peer: &Peer) -> PeerStats {
        let missing = || Lag {
            events: self.events.window.last.saturating_sub(peer.acked),
            bytes: self.events.history.bytes_after(self.env.own_life(), peer.acked),
        };
        PeerStats {
            is_member: self.env.members.alive(node).is_some(),
            is_suspected: self.detector.evidence.is_suspected(node)
                || peer.any_link.health(now, &self.env.config) != Health::Fine,
            lag: self.env.neighbours.contains(node).then(missing),
            is_slow: peer.exclusion.is_excluded(),
            holds_back: peer.exclusion.blocking_since.map(|since| now.since(since)),
            silent: peer.any_link.heard_at().map(|heard| now.since(heard)),
            way: peer.link.map_or(Way::None, |link| self.relay.path_of(link)),
            calls: peer.session.held() + peer.session.channels_held(),
            snapshot: peer.session.states_held(),
            unhandled: peer.unconsumed + peer.session.unconsumed(),
            events_resent: peer.resent,
            bytes_resent: peer.session.resent(),
            ..PeerStats::new(node)
        }
    }

    /// Returns the size of the broadcast tree of this node's events.
    pub fn tree(&self) -> Tree {
        let behind = self.events.tree.subtree(&self.env, self.env.own_life());
        Tree { nodes: behind.members as usize, depth: usize::from(behind.depth) }
    }

    /// Returns, for each member that has emitted events, the node from which they currently arrive.
    pub fn feeds(&self) -> impl Iterator<Item = Feed> {
        let heard = self.env.members.others().filter(|claim| self.events.history.position(claim.life) > 0);
        heard.filter_map(|claim| {
            Some(Feed { origin: claim.life.node, by: self.events.source_of(&self.env, claim.life)? })
        })
    }
}
