//! The neighbours of this node: all members in a full mesh, and otherwise its neighbours on the rings. Further links exist only while
//! something is in flight.

use super::Env;
use super::peer::{Backoff, Peer};
use crate::claim::Claim;
use crate::engine::CloseReason;
use crate::history::Cursor;
use crate::id::NodeId;
use crate::member::Members;
use crate::session::Session;
use crate::time::Instant;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// How long an unneeded link stays open without traffic: as long as a user may pause. Only the dialling end closes it. If both could, the other
/// end would dial again for its last message.
const IDLE_LINK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long this node keeps a direct link to an origin whose events did not arrive through others.
const TEMPORARY_LINK: Duration = Duration::from_secs(30);
/// How long a member waits for a joiner's dial before it dials itself. Of two new neighbours, one waits for the other.
pub(crate) const YIELD_DIAL: Duration = Duration::from_millis(500);

/// See the module.
#[derive(Debug)]
pub(crate) struct Neighbours {
    /// How many members had joined or gone when these neighbours were computed.
    as_of: Option<u64>,
    /// Whether every node is linked to every other.
    mesh: bool,
    /// The neighbours on the rings: this node's subjects and observers.
    nodes: BTreeSet<NodeId>,
    /// The members that this node observes.
    pub(crate) subjects: BTreeSet<NodeId>,
    /// The members that it observes as a substitute.
    pub(crate) substitute_for: BTreeSet<NodeId>,
}

impl Neighbours {
    pub(crate) fn new() -> Neighbours {
        let (nodes, subjects, instead) = Default::default();
        Neighbours { as_of: None, mesh: true, nodes, subjects, substitute_for: instead }
    }

    /// The neighbours in this view. Up to `full_mesh` members, everybody is one.
    pub(crate) fn of(members: &Members, full_mesh: usize) -> Neighbours {
        let me = members.me().life.node;
        let subjects = members.subjects(me);
        let observers = members.observers(me, |_| false).into_iter();
        Neighbours {
            as_of: Some(members.changes()),
            mesh: members.count() <= full_mesh,
            nodes: observers.chain(subjects.iter().copied()).collect(),
            subjects,
            substitute_for: BTreeSet::new(),
        }
    }

    /// The neighbours on the rings.
    pub(crate) fn on_rings(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied()
    }

    /// Everybody is linked to everybody.
    pub(crate) fn is_mesh(&self) -> bool {
        self.mesh
    }

    /// Whether this node is a neighbour.
    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.mesh || self.nodes.contains(&node) || self.substitute_for.contains(&node)
    }

    /// Whether this node observes the member.
    pub(crate) fn observes(&self, node: NodeId) -> bool {
        self.subjects.contains(&node) || self.substitute_for.contains(&node)
    }

    /// The number of neighbours on the rings.
    pub(crate) fn count(&self) -> usize {
        self.nodes.len() + self.substitute_for.iter().filter(|node| !self.nodes.contains(node)).count()
    }

    /// Adds a member that this node observes as a substitute, until the view changes or another node takes over.
    pub(crate) fn add(&mut self, node: NodeId) {
        self.substitute_for.insert(node);
    }

    /// Removes a member that another substitute observes now.
    pub(crate) fn remove(&mut self, node: NodeId) {
        self.substitute_for.remove(&node);
    }
}

impl Env {
    /// Whether every member is linked to every other.
    pub(crate) fn is_mesh(&self) -> bool {
        self.neighbours.is_mesh()
    }

    /// Whether this node keeps a permanent link to a member.
    pub(crate) fn is_neighbour(&self, node: NodeId) -> bool {
        self.neighbours.contains(node)
    }

    /// Whether the view has changed since the neighbours were computed.
    pub(crate) fn neighbours_outdated(&self) -> bool {
        self.neighbours.as_of != Some(self.members.changes())
    }

    /// Whether this node observes another by the rings, or would if that were in the view.
    pub(crate) fn is_observer_by_view(&self, node: NodeId) -> bool {
        match self.neighbours_outdated() || self.members.alive(node).is_none() {
            true => self.members.observers(node, |_| false).contains(&self.own_life().node),
            false => self.neighbours.subjects.contains(&node),
        }
    }

    /// Whether this node needs a link to the member now.
    pub(crate) fn needs_link(&self, node: NodeId, peer: &Peer) -> bool {
        let now = self.now;
        self.is_neighbour(node) || !peer.session.is_idle() || now < peer.linked_until
    }

    /// Expects normal heartbeats of a member, because something was sent to it or it is accused.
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
        link.add_heartbeat(now); // and it answers
        let link = link.id;
        self.request_control_write(link);
    }
}

/// A member becomes a neighbour. Its silence until now means nothing.
pub(crate) fn added(env: &mut Env, node: NodeId) {
    let now = env.now;
    let me = env.own_life();
    ensure_tracked(env, node);
    let Some(peer) = env.peers.get_mut(&node) else { return };
    let Some(link) = peer.link else {
        peer.begin_silence(now);
        peer.redial.at = if me.node < node { now } else { now + YIELD_DIAL };
        return;
    };
    let flow = &mut env.links.get_mut(&link).expect("a peer's link is there").flow;
    if flow.synced && !flow.cursors.contains_key(&me) {
        flow.cursors.insert(me, Cursor::at(peer.acked + 1));
        peer.resume_after(peer.acked);
        env.request_write(link); // this node may be held back, and emit nothing that would
    }
}

/// Creates the record of a member with which this node communicates.
pub(crate) fn ensure_tracked(env: &mut Env, node: NodeId) {
    if env.peers.contains_key(&node) {
        return;
    }
    if let Some(claim) = env.members.get(node).map(|known| known.claim.clone()) {
        track(env, &claim, env.now);
    }
}

/// Something is sent to a member or has arrived from it. If there is no link, it is dialled at once; further tries have pauses.
pub(crate) fn link_needed(env: &mut Env, node: NodeId) {
    let idle = |peer: &&mut Peer| peer.session.is_idle();
    let Some(peer) = env.peers.get_mut(&node).filter(idle).filter(|_| !env.neighbours.mesh) else {
        return;
    };
    peer.idle_since = None;
    if peer.link.is_none() {
        peer.redial.at = peer.redial.at.min(env.now);
        env.lacks_link = true;
    }
}

/// Keeps a link to a member for a while. Returns since when it is needed.
pub(crate) fn link_temporarily(env: &mut Env, node: NodeId) -> Instant {
    let now = env.now;
    ensure_tracked(env, node);
    let Some(peer) = env.peers.get_mut(&node) else { return Instant::ZERO };
    if now >= peer.linked_until {
        peer.linked_until = now + TEMPORARY_LINK;
        peer.redial.at = now;
    }
    peer.linked_until - TEMPORARY_LINK
}

/// Closes the unneeded links that this node dialled.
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
        env.peers.get_mut(&node).expect("just found").idle_since = since;
        if since.is_some_and(|since| now.since(since) >= IDLE_LINK_TIMEOUT) {
            env.close(link, CloseReason::Unused);
        }
    }
}

pub(crate) fn track(env: &mut Env, claim: &Claim, dial_at: Instant) {
    let now = env.now;
    // Higher than that of any earlier session with this life, even if the life was forgotten.
    let generation = now.since_origin().as_nanos() as u64 + 1;
    let session = Session::new(generation, &env.config);
    let redial = Backoff::at(dial_at, env.config.redial.0);
    let peer = Peer::new(now, claim.life, session, env.stable, redial);
    env.peers.insert(claim.life.node, peer);
}
