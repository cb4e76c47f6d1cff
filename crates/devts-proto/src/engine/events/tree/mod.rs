//! The broadcast tree: over which link the events of each origin arrive, and to which neighbours this node forwards them. At first it
//! forwards to all. A neighbour that gets events twice asks it to stop (prune), and then only gets positions from time to time. In a full
//! mesh every origin sends its events itself.
//!
//! This is the eager part of Plumtree (Leitao, Pereira, Rodrigues 2007), with cursors instead of payloads: missing events come from the
//! history and not from a cache of messages. No tree is computed from the view: it would need a repair mechanism for cuts and slow parents,
//! and that one alone is enough.

use super::lag::Past;
use super::{EventDelivery, credit, origins_where};
use crate::engine::env::link::Link;
use crate::engine::env::receivers::Subtree;
use crate::engine::env::{Env, gossip};
use crate::history::Cursor;
use crate::id::{Life, LinkId, NodeId};
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;
use core::time::Duration;

/// How long events that another neighbour has may still arrive from the parent: two heartbeats, since neighbours announce their positions
/// with each.
const GRAFT_AFTER: Duration = Duration::from_secs(1);

/// The peer that last sent new events of one origin. It holds the emitter back for the receivers below this node, so it stays the parent while a
/// [repair](super::repair) asks another peer, until that one delivers.
#[derive(Debug)]
pub(crate) struct Parent {
    pub(crate) link: Option<LinkId>,
    /// When its last event, or a part of one, arrived.
    pub(super) progressed_at: Instant,
    /// Another neighbour has had more events since then.
    others_ahead: bool,
    /// There are new events since the last announcement to pruned neighbours.
    unannounced: bool,
    /// The progress below this node that the parent last got.
    pub(crate) reported: Subtree,
    pub(crate) past: Past,
}

impl Parent {
    fn new(now: Instant) -> Parent {
        Parent {
            link: None,
            progressed_at: now,
            others_ahead: false,
            unannounced: true,
            reported: Subtree::NOBODY,
            past: Past::default(),
        }
    }

    /// Makes this link the parent, and prunes the previous one.
    fn switch(&mut self, env: &mut Env, origin: Life, link: LinkId) {
        if self.link != Some(link) {
            self.reported = Subtree::NOBODY;
            if let Some(before) = self.link.replace(link) {
                prune(env, before, origin);
            }
        }
    }
}

/// In a full mesh, the link over which a member sends its events itself. No origin has a parent there.
pub(super) fn direct(env: &Env, origin: Life) -> Option<LinkId> {
    env.link_to(origin.node).filter(|_| env.is_mesh() && env.members.is_alive(origin))
}

impl EventDelivery {
    /// New events of `origin` arrived over this link.
    pub(crate) fn on_new_from(&mut self, env: &mut Env, id: LinkId, origin: Life, first: u64) {
        let now = env.now;
        if env.is_mesh() {
            return;
        }
        if !self.parents.contains_key(&origin) {
            gossip::flush(env); // nobody takes events of an origin of which he has not heard
        }
        let stopped = env.links.get(&id).is_some_and(|link| link.flow.pruned_by_us.contains(&origin));
        let parent = self.parents.entry(origin).or_insert_with(|| Parent::new(now));
        parent.past.record(now, first - 1, env.config.slow_after);
        (parent.progressed_at, parent.others_ahead, parent.unannounced) = (now, false, true);
        if self.announce_at == Instant::NEVER {
            self.announce_at = now + env.config.heartbeat;
        }
        if !stopped {
            parent.switch(env, origin, id);
        }
        self.forward_to_neighbours(env, id, origin, first);
    }

    /// Starts to forward to every neighbour that has not pruned this node. Guests forward nothing.
    fn forward_to_neighbours(&mut self, env: &mut Env, from: LinkId, origin: Life, first: u64) {
        if env.members.me().is_guest() {
            return;
        }
        let position = self.history.position(origin);
        let near = &env.neighbours;
        for link in
            env.links.values_mut().filter(|link| link.id != from && link.flow.synced && !link.draining)
        {
            let Some(peer) = link.active_peer().filter(|peer| *peer != origin && near.contains(peer.node))
            else {
                continue;
            };
            let flow = &mut link.flow;
            let has = flow.positions.get(&origin).copied().unwrap_or(0);
            if flow.pruned_by_peer.contains(&origin) || flow.cursors.contains_key(&origin) || has >= position
            {
                continue;
            }
            debug_assert!(peer != origin, "an origin is not told of its own events");
            flow.cursors.insert(origin, Cursor { next: first.max(has + 1), offset: 0 });
            self.forwards_events = true;
        }
    }

    /// Known events of `origin` arrived over this link. Unless it leads to the parent, it is pruned.
    pub(crate) fn on_duplicate_from(&mut self, env: &mut Env, id: LinkId, origin: Life) {
        if self.repairs.contains_key(&origin) {
            return;
        }
        let parent = self.parents.get_mut(&origin).filter(|parent| parent.link != Some(id));
        let itself = env.links.get(&id).and_then(Link::active_peer) == Some(origin);
        match parent {
            Some(parent) if itself => parent.switch(env, origin, id), // the origin itself is never pruned
            _ if !itself && (parent.is_some() || direct(env, origin).is_some()) => prune(env, id, origin),
            _ => {}
        }
    }

    /// The node from which the events of a member come, if there is one.
    pub(crate) fn source_of(&self, env: &Env, origin: Life) -> Option<NodeId> {
        let link = direct(env, origin).or_else(|| self.parents.get(&origin)?.link);
        let link = link.or_else(|| self.repairs.get(&origin)?.link)?;
        Some(env.links.get(&link)?.peer()?.node)
    }

    /// Whether events of `origin` arrive without a request, from the origin itself or from the parent. If turns here are slow the parent waits for
    /// credit, and another one would be no faster.
    pub(crate) fn is_arriving(&self, env: &Env, origin: Life) -> bool {
        let flows = |parent: &Parent| {
            let link = parent.link.and_then(|link| env.links.get(&link));
            link.is_some_and(|link| {
                env.now < parent.progressed_at + GRAFT_AFTER || credit::is_short(env, link)
            })
        };
        direct(env, origin).is_some() || self.parents.get(&origin).is_some_and(flows)
    }

    /// Another neighbour has more events of `origin`, which may already be on their way.
    pub(crate) fn others_are_ahead(&mut self, origin: Life) {
        if let Some(parent) = self.parents.get_mut(&origin) {
            parent.others_ahead = true;
        }
    }

    /// Requests events that other neighbours have and that did not arrive from the parent.
    pub(crate) fn graft_overdue(&mut self, env: &mut Env) {
        let late = |parent: &Parent| parent.others_ahead && env.now >= parent.progressed_at + GRAFT_AFTER;
        for origin in origins_where(&self.parents, late) {
            self.parents.get_mut(&origin).expect("just listed").others_ahead = false;
            self.start_repair(env, origin);
        }
    }

    /// When the next of these requests is due.
    pub(crate) fn next_graft(&self) -> Instant {
        let behind = self.parents.values().filter(|parent| parent.others_ahead);
        behind.map(|parent| parent.progressed_at + GRAFT_AFTER).min().unwrap_or(Instant::NEVER)
    }

    /// A link closed. The neighbour with the most events becomes the new parent for its origins.
    pub(crate) fn replace_parent(&mut self, env: &mut Env, gone: LinkId) {
        for origin in origins_where(&self.parents, |parent| parent.link == Some(gone)) {
            self.parents.get_mut(&origin).expect("just listed").link = None;
            let near = |link: &&Link| {
                link.active_peer().is_some_and(|peer| env.neighbours.contains(peer.node))
                    && link.flow.synced
                    && !link.draining
            };
            let has = |link: &&Link| {
                let gets_it_here = link.flow.cursors.contains_key(&origin);
                (!gets_it_here, link.flow.positions.get(&origin).copied().unwrap_or(0))
            };
            if let Some(link) = env.links.values().filter(near).max_by_key(has).map(|link| link.id) {
                self.request_from(env, link, origin);
            }
        }
    }

    /// Announces new positions to pruned neighbours. This goes with heartbeats, or as often on busy links.
    pub(crate) fn announce_positions(&mut self, env: &mut Env) {
        self.announce_at = Instant::NEVER;
        let news = origins_where(&self.parents, |parent| parent.unannounced);
        self.parents.values_mut().for_each(|parent| parent.unannounced = false);
        if env.members.me().is_guest() {
            return; // nobody is to ask it for events
        }
        for id in env.active_links() {
            let link = &env.links[&id];
            let unfed = |origin: &&Life| {
                self.parents[origin].link != Some(id)
                    && link.peer() != Some(**origin)
                    && !link.flow.cursors.contains_key(origin)
            };
            let have: Vec<_> =
                news.iter().filter(unfed).map(|origin| (*origin, self.history.position(*origin))).collect();
            if !have.is_empty() && link.flow.synced {
                env.send_frame(id, &Frame::Have(have));
            }
        }
    }
}

/// Prunes a neighbour: it stops forwarding this origin. The origin itself continues, and waits for nobody below this node.
fn prune(env: &mut Env, id: LinkId, origin: Life) {
    let Some(link) = env.links.get_mut(&id).filter(|link| link.is_active()) else {
        return;
    };
    if link.peer() == Some(origin) {
        let Subtree { upto, members, depth } = Subtree::NOBODY;
        env.send_frame(id, &Frame::Behind { origin, upto, members, depth });
    } else if link.flow.pruned_by_us.insert(origin) {
        env.send_frame(id, &Frame::Want { origin, from: u64::MAX });
    }
}
