//! Selects the members to which this node keeps permanent links.
//!
//! In a full mesh these are all members. In a larger cluster they are the members that monitor this node (its
//! *observers*) and those that it monitors (its *subjects*). Other links are opened on demand.
//!
//! News that anti-entropy repairs, and that failure detection does not depend on, is forwarded only to the
//! *successors*: the members that follow this node on the first two rings. Each ring passes through all
//! members, so the news reaches every member twice, however many links the member has.

use super::Env;
use super::link::Link;
use super::peer::{Backoff, Peer};
use crate::claim::Claim;
use crate::engine::CloseReason;
use crate::history::Cursor;
use crate::id::{LinkId, NodeId};
use crate::member::Members;
use crate::member::rings::OBSERVERS;
use crate::session::Session;
use crate::sorted::SortedSet;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// How long an on-demand link stays open without traffic, chosen to cover pauses between a user's calls.
///
/// Only the node that dialled the link closes it. If either end could close it, the other end would redial to
/// send its last message.
const IDLE_LINK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long this node keeps a direct link to an origin whose events did not arrive through the tree.
const TEMPORARY_LINK_LIFETIME: Duration = Duration::from_secs(30);
/// When two nodes become neighbours, the one with the higher id waits this long for the other to dial. This
/// avoids simultaneous connections.
pub(crate) const HIGHER_ID_DIAL_DELAY: Duration = Duration::from_millis(500);
/// The number of rings along which news is forwarded. With one ring, news would need a hop for each member,
/// and a single broken link would stop it. With two, the number of hops is logarithmic.
const FORWARDING_RINGS: usize = 2;

/// The members to which this node keeps permanent links.
#[derive(Debug)]
pub(crate) struct Neighbours {
    /// The value of [`Members::changes`] when this set was computed.
    computed_at_change: Option<u64>,
    /// Whether the cluster is a full mesh.
    mesh: bool,
    /// The members that this node observes or is observed by.
    nodes: SortedSet<NodeId>,
    /// The members to which this node forwards news. All members, if each observes all others.
    successors: SortedSet<NodeId>,
    /// The members that this node observes.
    pub(crate) subjects: SortedSet<NodeId>,
    /// The members that this node observes as a substitute.
    pub(crate) substitute_for: SortedSet<NodeId>,
}

impl Neighbours {
    pub(crate) fn new() -> Neighbours {
        Neighbours {
            computed_at_change: None,
            mesh: true,
            nodes: SortedSet::new(),
            successors: SortedSet::new(),
            subjects: SortedSet::new(),
            substitute_for: SortedSet::new(),
        }
    }

    /// Computes the neighbours for a view. With up to `full_mesh` members, every member is a neighbour.
    pub(crate) fn of(members: &Members, full_mesh: usize) -> Neighbours {
        let me = members.me().life.node;
        let subjects = members.subjects(me);
        let observers = members.observers(me, |_| false).into_iter();
        let successors = match members.count() <= OBSERVERS + 1 {
            true => subjects.clone(),
            false => members.successors().take(FORWARDING_RINGS).collect(),
        };
        Neighbours {
            computed_at_change: Some(members.changes()),
            mesh: members.count() <= full_mesh,
            nodes: observers.chain(subjects.iter().copied()).collect(),
            successors,
            subjects,
            substitute_for: SortedSet::new(),
        }
    }

    /// Returns this node's observers and subjects.
    pub(crate) fn ring_neighbours(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied()
    }

    /// Returns whether the cluster is a full mesh.
    pub(crate) fn is_mesh(&self) -> bool {
        self.mesh
    }

    /// Returns whether `node` is a neighbour.
    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.mesh || self.nodes.contains(&node) || self.substitute_for.contains(&node)
    }

    /// Returns whether this node observes `node`.
    pub(crate) fn observes(&self, node: NodeId) -> bool {
        self.subjects.contains(&node) || self.substitute_for.contains(&node)
    }

    /// Returns the number of observers and subjects, including those observed as a substitute.
    pub(crate) fn count(&self) -> usize {
        self.nodes.len() + self.substitute_for.iter().filter(|node| !self.nodes.contains(node)).count()
    }

    /// Starts observing a member as a substitute, until the view changes or another node takes over.
    pub(crate) fn add_substitute(&mut self, node: NodeId) {
        self.substitute_for.insert(node);
    }

    /// Stops observing a member as a substitute.
    pub(crate) fn remove(&mut self, node: NodeId) {
        self.substitute_for.remove(&node);
    }
}

impl Env {
    /// Returns whether the cluster is a full mesh.
    pub(crate) fn is_mesh(&self) -> bool {
        self.neighbours.is_mesh()
    }

    /// Returns whether this node keeps a permanent link to `node`.
    pub(crate) fn is_neighbour(&self, node: NodeId) -> bool {
        self.neighbours.contains(node)
    }

    /// Returns the links on which news is forwarded: those to the successors, and to guests, which are on no
    /// ring. While a successor has no link, its ring is broken, and all links make up for it.
    pub(crate) fn news_links(&self) -> Vec<LinkId> {
        let successors = &self.neighbours.successors;
        let is_broken = successors.iter().any(|node| self.link_to(*node).is_none());
        let carries_news = |link: &&Link| {
            link.active_peer()
                .is_some_and(|peer| is_broken || link.is_guest || successors.contains(&peer.node))
        };
        self.links.values().filter(carries_news).map(|link| link.id).collect()
    }

    /// Returns whether the view has changed since the neighbours were computed.
    pub(crate) fn neighbours_outdated(&self) -> bool {
        self.neighbours.computed_at_change != Some(self.members.changes())
    }

    /// Returns whether this node is a regular observer of `node`, or would be if `node` were in the view.
    pub(crate) fn is_observer_by_view(&self, node: NodeId) -> bool {
        match self.neighbours_outdated() || self.members.alive(node).is_none() {
            true => self.members.observers(node, |_| false).contains(&self.own_life().node),
            false => self.neighbours.subjects.contains(&node),
        }
    }

    /// Returns whether this node currently needs a link to the member.
    pub(crate) fn needs_link(&self, node: NodeId, peer: &Peer) -> bool {
        let now = self.now;
        self.is_neighbour(node) || !peer.session.is_idle() || now < peer.linked_until
    }

    /// Switches a member's link from the longer, relaxed heartbeat interval to the normal one. Called when a
    /// response is expected from the member or the member is accused.
    pub(crate) fn expect_heartbeats(&mut self, node: NodeId) {
        let now = self.now;
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let Some(link) = peer.link.and_then(|link| self.links.get_mut(&link)).filter(|link| link.relaxed)
        else {
            return;
        };
        link.relaxed = false;
        peer.set_relaxed(now, false);
        if now < link.last_sent + self.config.heartbeat / 2 {
            return;
        }
        // The peer responds to a `Heartbeat`, which gives a prompt sign of life.
        link.add_heartbeat(now);
        let link = link.id;
        self.request_control_write(link);
    }
}

/// Sets up a member that has just become a neighbour. Its earlier silence is not held against it.
pub(crate) fn on_added(env: &mut Env, node: NodeId) {
    let now = env.now;
    let me = env.own_life();
    ensure_tracked(env, node);
    let Some(peer) = env.peers.get_mut(&node) else { return };
    let Some(link) = peer.link else {
        peer.reset_liveness(now);
        // The node with the lower id dials first.
        peer.redial.at = if me.node < node { now } else { now + HIGHER_ID_DIAL_DELAY };
        return;
    };
    let flow = &mut env.links.get_mut(&link).expect("a peer's active link is in the link table").flow;
    // Without the peer's position, this would resend the whole event history. Its first `Have` starts the
    // sending.
    if flow.synced && flow.has_peer_position && !flow.cursors.contains_key(&me) {
        flow.cursors.insert(me, Cursor::at(peer.acked + 1));
        peer.resume_after(peer.acked);
        // A blocked emitter would not trigger this write itself.
        env.request_write(link);
    }
}

/// Creates the peer record of a known member if it has none.
pub(crate) fn ensure_tracked(env: &mut Env, node: NodeId) {
    if env.peers.contains_key(&node) {
        return;
    }
    if let Some(claim) = env.members.get(node).map(|known| known.claim.clone()) {
        track(env, &claim, env.now);
    }
}

/// Dials a member immediately if a call is about to be sent to it and it has no link. Failed dials are
/// retried with backoff. A full mesh keeps all its links anyway.
#[inline]
pub(crate) fn dial_on_demand(env: &mut Env, node: NodeId) {
    if !env.neighbours.mesh {
        dial_if_idle(env, node);
    }
}

fn dial_if_idle(env: &mut Env, node: NodeId) {
    let Some(peer) = env.peers.get_mut(&node).filter(|peer| peer.session.is_idle()) else { return };
    peer.idle_since = None;
    if peer.link.is_none() {
        peer.redial.at = peer.redial.at.min(env.now);
        env.needs_dial = true;
    }
}

/// Keeps a link to a member for [`TEMPORARY_LINK_LIFETIME`], and returns the time at which that period
/// started.
pub(crate) fn link_temporarily(env: &mut Env, node: NodeId) -> Instant {
    let now = env.now;
    ensure_tracked(env, node);
    let Some(peer) = env.peers.get_mut(&node) else { return Instant::ZERO };
    if now >= peer.linked_until {
        peer.linked_until = now + TEMPORARY_LINK_LIFETIME;
        peer.redial.at = now;
    }
    peer.linked_until - TEMPORARY_LINK_LIFETIME
}

/// Closes the on-demand links that this node dialled and that have been idle for too long.
pub(crate) fn close_idle(env: &mut Env) {
    let now = env.now;
    if env.neighbours.mesh {
        return;
    }
    let dialled = env.links.values().filter(|link| link.dialled);
    let linked: Vec<_> = dialled.filter_map(|link| Some((link.active_peer()?.node, link.id))).collect();
    for (node, link) in linked {
        let Some(peer) = env.peers.get(&node).filter(|peer| peer.link == Some(link)) else { continue };
        let used = env.members.alive(node).is_none() || env.needs_link(node, peer);
        let since = (!used).then(|| peer.idle_since.unwrap_or(now));
        env.peers.get_mut(&node).expect("the entry was looked up above").idle_since = since;
        if since.is_some_and(|since| now.since(since) >= IDLE_LINK_TIMEOUT) {
            env.close(link, CloseReason::Unused);
        }
    }
}

/// Creates a peer record with a new session, to be dialled at `dial_at`.
pub(crate) fn track(env: &mut Env, claim: &Claim, dial_at: Instant) {
    let now = env.now;
    // The session generation is derived from the clock, so that it exceeds every earlier generation even if
    // the previous record of this peer has been discarded.
    let generation = now.since_origin().as_nanos() as u64 + 1;
    let session = Session::new(generation, &env.config);
    let redial = Backoff::at(dial_at, env.config.redial.0);
    let peer = Peer::new(now, claim.life, session, env.stable, redial);
    env.peers.insert(claim.life.node, peer);
}
