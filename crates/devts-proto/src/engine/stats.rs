//! Queue lengths, lag and paths, computed on request from the engine's state.

use super::Engine;
use super::env::forward_queue::MAX_QUEUED;
use super::env::peer::Peer;
use super::events::credit;
use crate::id::NodeId;
use crate::member::Health;
use crate::session::{LEAST_WINDOW, MAX_ASKS};
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// All queues of one kind: their content, their limit, and what happened at the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Queue {
    /// Its name, which is the same in all versions.
    pub name: &'static str,
    /// The unit of `held`, `fullest` and `bound`.
    pub unit: Unit,
    /// The number of queues: one in the node, or one for each peer, stream or channel.
    pub count: usize,
    /// The content of all of them.
    pub held: usize,
    /// The content of the fullest one.
    pub fullest: usize,
    /// The limit of each. The message that crosses it is still accepted. `None` if other limits apply.
    pub bound: Option<usize>,
    /// How often a caller got an error because a queue was full, since the start of the node.
    pub refused: u64,
    /// How many messages were dropped because a queue was full, since the start of the node.
    pub dropped: u64,
}

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    /// Bytes.
    Bytes,
    /// Requests, states, connections and so on.
    Items,
}

/// The traffic between this node and another one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStats {
    /// Which.
    pub node: NodeId,
    /// Whether it is in the view. Otherwise it has failed, and events are kept for it while there is room.
    pub is_member: bool,
    /// Whether it has been silent for `redial_after`, or enough observers have lost it that it must refute.
    pub is_suspected: bool,
    /// This node's events that it has not acknowledged. `None` if it acknowledges them to its own neighbours.
    pub lag: Option<Lag>,
    /// Whether it is excluded: it held up this node's emitters for longer than `slow_after`, and they no longer wait for it.
    pub is_slow: bool,
    /// For how long it has been blocking them.
    pub holds_back: Option<Duration>,
    /// The time since its last frame. `None` if none ever arrived.
    pub silent: Option<Duration>,
    /// The path to it.
    pub way: Way,
    /// Bytes of calls that it has not acknowledged.
    pub calls: usize,
    /// Bytes of snapshots for it that it has not acknowledged.
    pub snapshot: usize,
    /// Bytes of its events and calls that no turn here has consumed.
    pub unhandled: usize,
    /// This node's events that were sent to it again, mostly because a link broke before they were acknowledged.
    pub events_resent: u64,
    /// Bytes of calls, replies and states that were sent to it again.
    pub bytes_resent: u64,
}

/// The events that a node lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lag {
    /// How many.
    pub events: u64,
    /// Their bytes, as far as the history still has them, rounded up to whole batches.
    pub bytes: u64,
}

/// The path of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Way {
    /// There is no link: it is being dialled, or no link is needed.
    #[default]
    None,
    /// A direct link.
    Stream,
    /// A tunnel through these nodes, the nearest first.
    Through(Vec<NodeId>),
}

/// The node from which the events of one origin arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Feed {
    /// The origin.
    pub origin: NodeId,
    /// The sender: the origin itself, or a neighbour that forwards them.
    pub by: NodeId,
}

/// The broadcast tree of this node's events, as of their last acknowledgement. In a full mesh it is one link deep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tree {
    /// The number of receivers. While the tree changes, one can be counted twice or not at all.
    pub nodes: usize,
    /// The number of links to the farthest one.
    pub depth: usize,
}

impl Queue {
    /// Queues with this content, and this limit for each.
    pub fn new(
        name: &'static str,
        unit: Unit,
        bound: Option<usize>,
        held: impl IntoIterator<Item = usize>,
    ) -> Queue {
        let empty = Queue { name, unit, count: 0, held: 0, fullest: 0, bound, refused: 0, dropped: 0 };
        held.into_iter().fold(empty, |all, one| Queue {
            count: all.count + 1,
            held: all.held + one,
            fullest: all.fullest.max(one),
            ..all
        })
    }

    /// Sets how often a caller got an error.
    #[must_use]
    pub fn refused(self, refused: u64) -> Queue {
        Queue { refused, ..self }
    }

    /// Sets how many messages were dropped.
    #[must_use]
    pub fn dropped(self, dropped: u64) -> Queue {
        Queue { dropped, ..self }
    }
}

impl PeerStats {
    /// A member without a link or traffic.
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
    /// A lag of this many events and bytes.
    pub const fn new(events: u64, bytes: u64) -> Lag {
        Lag { events, bytes }
    }
}

impl Tree {
    /// A tree of this many nodes and this depth.
    pub const fn new(nodes: usize, depth: usize) -> Tree {
        Tree { nodes, depth }
    }
}

impl Feed {
    /// Events of `origin` that arrive from `by`.
    pub const fn new(origin: NodeId, by: NodeId) -> Feed {
        Feed { origin, by }
    }
}

impl Engine {
    /// The engine's queues. The driver knows those before and behind it.
    pub fn queues(&self) -> Vec<Queue> {
        let (config, counters) = (&self.env.config, &self.env.counters);
        let one = |name, bound, held| Queue::new(name, Unit::Bytes, Some(bound), [held]);
        let each = |name, unit, bound, held: fn(&Peer) -> usize| {
            Queue::new(name, unit, Some(bound), self.env.peers.values().map(held))
        };
        let unread = self.env.peers.values().flat_map(|peer| peer.session.channels_unread());
        let streams = self.env.links.values().filter(|link| !link.relayed);
        let (window, channel) =
            (credit::receive_window(&self.env), config.channel_window.max(LEAST_WINDOW as usize));
        alloc::vec![
            one(
                "unacknowledged",
                self.events.window_bytes(&self.env) as usize,
                self.events.window.unacked() as usize
            ),
            one("history", config.history, self.events.history.bytes()).dropped(counters.events_evicted),
            each("session", Unit::Bytes, config.session, |peer| peer.session.held()),
            each("replies", Unit::Bytes, config.session, |peer| peer.session.replies_held()),
            each("states", Unit::Items, MAX_ASKS, |peer| peer.session.states_open())
                .refused(counters.states_refused),
            Queue::new(
                "relayed",
                Unit::Bytes,
                Some(MAX_QUEUED),
                streams.map(|link| link.forward_queue.bytes())
            )
            .dropped(counters.frames_dropped),
            each("events received", Unit::Bytes, window, |peer| peer.unconsumed),
            each("calls received", Unit::Bytes, window, |peer| peer.session.unconsumed()),
            each("requests", Unit::Items, config.requests, |peer| peer.session.requests_open())
                .refused(counters.requests_busy),
            Queue::new("channels received", Unit::Bytes, Some(channel), unread)
                .refused(counters.channels_refused),
        ]
    }

    /// Every node with which this one communicates or did, ascending by id.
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
            calls: peer.session.held(),
            snapshot: peer.session.states_held(),
            unhandled: peer.unconsumed + peer.session.unconsumed(),
            events_resent: peer.resent,
            bytes_resent: peer.session.resent(),
            ..PeerStats::new(node)
        }
    }

    /// The broadcast tree of this node's events.
    pub fn tree(&self) -> Tree {
        let behind = self.events.tree.subtree(&self.env, self.env.own_life());
        Tree { nodes: behind.members as usize, depth: usize::from(behind.depth) }
    }

    /// For each member that has emitted, the node from which its events arrive now.
    pub fn feeds(&self) -> impl Iterator<Item = Feed> {
        let heard = self.env.members.others().filter(|claim| self.events.history.position(claim.life) > 0);
        heard.filter_map(|claim| {
            Some(Feed { origin: claim.life.node, by: self.events.source_of(&self.env, claim.life)? })
        })
    }
}
