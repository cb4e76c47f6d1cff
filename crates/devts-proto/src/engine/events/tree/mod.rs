//! The broadcast tree, which records for each origin the link on which its events arrive and the neighbours
//! to which this node forwards them. It is unused in a [full mesh](super::topology).
//!
//! A node first forwards to all neighbours. A neighbour that receives an event twice prunes the slower link,
//! and from then on receives at most positions over it. This is the eager push of Plumtree (Leitao, Pereira,
//! Rodrigues 2007), with cursors instead of payloads: missing events come from the event history, not from a
//! message cache. The tree is not computed from the view, because such a tree would still need a repair
//! mechanism for partitions and slow parents, and that mechanism alone is enough.
//!
//! [`lag`] aggregates acknowledgements up the tree, and [`detached`] covers receivers that change parents.

mod detached;
pub(super) mod lag;

use super::topology::{direct_link, topology};
use super::{credit, origins_where};
use crate::engine::env::link::Link;
use crate::engine::env::receivers::Subtree;
use crate::engine::env::{Env, gossip};
use crate::history::{Cursor, History};
use crate::id::{Life, LinkId};
use crate::sorted::SortedMap;
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;
use core::time::Duration;
use detached::DetachedReceivers;
use lag::{ArrivalHistory, Outstanding};

/// How long to wait for the parent to deliver events that another neighbour already has. This is two
/// heartbeat intervals, because neighbours announce their positions once per interval.
const GRAFT_AFTER: Duration = Duration::from_secs(1);

/// This node's place in the broadcast tree of each origin. The children are not stored here: they are the
/// peers whose link has a send cursor for the origin.
#[derive(Debug)]
pub(crate) struct BroadcastTree {
    parents: SortedMap<Life, Parent>,
    /// The deadline for announcing new positions to the neighbours.
    announce_at: Instant,
    /// The origins whose events have not reached all receivers below this node.
    outstanding: SortedMap<Life, Outstanding>,
    detached: DetachedReceivers,
}

/// The peer that last delivered new events of one origin.
///
/// Backpressure reaches the emitter through the parent. During a [repair](super::repair), the parent
/// therefore changes only once the other peer actually delivers events.
#[derive(Debug)]
struct Parent {
    link: Option<LinkId>,
    /// When the last event or fragment arrived from the parent.
    progressed_at: Instant,
    /// Another neighbour has announced a higher position since `progressed_at`.
    others_ahead: bool,
    /// New events have arrived since the last announcement to pruned neighbours.
    unannounced: bool,
    /// The subtree summary that was last reported to the parent.
    reported: Subtree,
    arrivals: ArrivalHistory,
}

impl Parent {
    fn new(now: Instant) -> Parent {
        Parent {
            link: None,
            progressed_at: now,
            others_ahead: false,
            unannounced: true,
            reported: Subtree::EMPTY,
            arrivals: ArrivalHistory::default(),
        }
    }

    /// Makes this link the parent, and prunes the previous parent.
    fn switch(&mut self, env: &mut Env, origin: Life, link: LinkId) {
        if self.link != Some(link) {
            // The new parent knows nothing about this subtree, so the next acknowledgement must report it.
            self.reported = Subtree::EMPTY;
            if let Some(before) = self.link.replace(link) {
                prune(env, before, origin);
            }
        }
    }
}

impl BroadcastTree {
    pub(super) fn new() -> BroadcastTree {
        BroadcastTree {
            parents: SortedMap::new(),
            announce_at: Instant::NEVER,
            outstanding: SortedMap::new(),
            detached: DetachedReceivers::default(),
        }
    }

    /// Removes all parents and subtrees, because the cluster is a full mesh.
    pub(crate) fn dissolve(&mut self, env: &mut Env) {
        self.parents.clear();
        self.outstanding.clear();
        env.links.values_mut().for_each(|link| link.flow.subtrees.clear());
    }

    /// Forgets the parent of an origin whose events are no longer kept.
    pub(super) fn forget(&mut self, origin: Life) {
        self.parents.remove(&origin);
    }

    /// Returns the time of the next timer: replacing a stalled parent, announcing positions, checking lag, or
    /// giving up on a disconnected receiver.
    pub(crate) fn next_deadline(&self) -> Instant {
        self.next_graft().min(self.announce_at).min(self.next_lag_check()).min(self.detached.next_expiry())
    }

    pub(crate) fn is_announcement_due(&self, now: Instant) -> bool {
        now >= self.announce_at
    }

    pub(super) fn parent_link(&self, origin: Life) -> Option<LinkId> {
        self.parents.get(&origin)?.link
    }

    /// Returns the arrival times of the events of `origin`.
    pub(super) fn arrivals(&self, origin: Life) -> Option<&ArrivalHistory> {
        self.parents.get(&origin).map(|parent| &parent.arrivals)
    }

    /// Handles new events of `origin`: the peer that sent them becomes the parent, and the events are
    /// forwarded. Returns whether this node has a new child.
    pub(super) fn on_new_events(
        &mut self,
        env: &mut Env,
        history: &History,
        id: LinkId,
        origin: Life,
        first: u64,
    ) -> bool {
        let now = env.now;
        if !topology(env).has_forwarders() {
            return false;
        }
        if !self.parents.contains_key(&origin) {
            // Neighbours drop events of an origin that they do not know, so its membership claim must be sent
            // first.
            gossip::flush(env);
        }
        let is_pruned = env.links.get(&id).is_some_and(|link| link.flow.pruned_by_us.contains(&origin));
        let parent = self.parents.entry(origin).or_insert_with(|| Parent::new(now));
        parent.arrivals.record(now, first - 1, env.config.slow_after);
        parent.progressed_at = now;
        parent.others_ahead = false;
        parent.unannounced = true;
        // Start the timer only if it is not running. Resetting it for each batch would postpone announcements
        // forever under load.
        if self.announce_at == Instant::NEVER {
            self.announce_at = now + env.config.heartbeat;
        }
        // Events can still be in flight on a link that was just pruned. That link must not become the parent
        // again, because its peer is about to stop sending.
        if !is_pruned {
            parent.switch(env, origin, id);
        }
        forward_to_neighbours(env, history, id, origin, first)
    }

    /// Counts a fragment of a large event as progress if it came from the parent.
    pub(super) fn on_fragment(&mut self, now: Instant, link: LinkId, origin: Life) {
        if let Some(parent) = self.parents.get_mut(&origin).filter(|parent| parent.link == Some(link)) {
            parent.progressed_at = now;
        }
    }

    /// Handles duplicate events of `origin`: the link on which they arrived is pruned, unless it leads to the
    /// parent.
    pub(super) fn on_duplicate(&mut self, env: &mut Env, id: LinkId, origin: Life) {
        let parent = self.parents.get_mut(&origin).filter(|parent| parent.link != Some(id));
        let is_from_origin = env.links.get(&id).and_then(Link::active_peer) == Some(origin);
        match parent {
            // The origin cannot be pruned, so make it the parent and prune the other link instead.
            Some(parent) if is_from_origin => parent.switch(env, origin, id),
            _ if !is_from_origin && (parent.is_some() || direct_link(env, origin).is_some()) => {
                prune(env, id, origin)
            }
            _ => {}
        }
    }

    /// Returns whether the parent is still delivering events of `origin`.
    ///
    /// A parent that is waiting for credit counts as delivering: the local handlers are the bottleneck, so
    /// another parent would be no faster.
    pub(super) fn is_parent_delivering(&self, env: &Env, origin: Life) -> bool {
        let Some(parent) = self.parents.get(&origin) else { return false };
        let Some(link) = parent.link.and_then(|link| env.links.get(&link)) else { return false };
        env.now < parent.progressed_at + GRAFT_AFTER || credit::is_low_on_credit(env, link)
    }

    /// Records that another neighbour has more events of `origin`. They may already be in flight.
    pub(super) fn mark_others_ahead(&mut self, origin: Life) {
        if let Some(parent) = self.parents.get_mut(&origin) {
            parent.others_ahead = true;
        }
    }

    /// Returns the origins whose parent has been behind another neighbour for too long, and resets their
    /// timers.
    pub(super) fn take_overdue(&mut self, now: Instant) -> Vec<Life> {
        let late = |parent: &Parent| parent.others_ahead && now >= parent.progressed_at + GRAFT_AFTER;
        let overdue = origins_where(&self.parents, late);
        for origin in &overdue {
            self.parents.get_mut(origin).expect("the key was collected from this map above").others_ahead =
                false;
        }
        overdue
    }

    fn next_graft(&self) -> Instant {
        let behind = self.parents.values().filter(|parent| parent.others_ahead);
        behind.map(|parent| parent.progressed_at + GRAFT_AFTER).min().unwrap_or(Instant::NEVER)
    }

    /// Removes a closed link as a parent. Returns the origins that need a new one.
    pub(super) fn remove_parent(&mut self, closed: LinkId) -> Vec<Life> {
        let orphaned = origins_where(&self.parents, |parent| parent.link == Some(closed));
        for origin in &orphaned {
            self.parents.get_mut(origin).expect("the key was collected from this map above").link = None;
        }
        orphaned
    }

    /// Announces new positions to the neighbours outside the tree (Plumtree's lazy push), once per heartbeat
    /// interval.
    ///
    /// The positions of a live origin go only to the [successors](crate::engine::env::neighbours). Each ring
    /// passes through all members, so if some members are missing events, at least one of them follows a
    /// member that has the events. The last events of a departed origin are announced on all links,
    /// because nodes wait only briefly for them.
    pub(super) fn announce_positions(&mut self, env: &mut Env, history: &History) {
        self.announce_at = Instant::NEVER;
        let news = origins_where(&self.parents, |parent| parent.unannounced);
        self.parents.values_mut().for_each(|parent| parent.unannounced = false);
        // Guests forward nothing, so they must not attract requests.
        if news.is_empty() || env.members.me().is_guest() {
            return;
        }
        let news_links = env.news_links();
        for id in env.active_links() {
            let link = &env.links[&id];
            let is_successor = news_links.contains(&id);
            let is_due = |origin: &&Life| is_successor || !env.members.is_alive(**origin);
            // The parent gets acknowledgements and children get the events themselves, so neither needs an
            // announcement.
            let unfed = |origin: &&Life| {
                self.parents[origin].link != Some(id)
                    && link.peer() != Some(**origin)
                    && !link.flow.cursors.contains_key(origin)
            };
            let have: Vec<_> = news
                .iter()
                .filter(is_due)
                .filter(unfed)
                .map(|origin| (*origin, history.position(*origin)))
                .collect();
            if !have.is_empty() && link.flow.synced {
                env.send_frame(id, &Frame::Have(have));
            }
        }
    }
}

/// Returns the neighbour with the most events of `origin`. Children of this node rank last, to avoid a cycle.
pub(super) fn best_parent(env: &Env, origin: Life) -> Option<LinkId> {
    let is_usable = |link: &&Link| {
        link.active_peer().is_some_and(|peer| env.neighbours.contains(peer.node))
            && link.flow.synced
            && !link.draining
    };
    let rank = |link: &&Link| {
        let is_child = link.flow.cursors.contains_key(&origin);
        (!is_child, link.flow.positions.get(&origin).copied().unwrap_or(0))
    };
    env.links.values().filter(is_usable).max_by_key(rank).map(|link| link.id)
}

/// Starts forwarding to every neighbour that has not pruned this node, and returns whether there is a new
/// child. Guests forward nothing.
fn forward_to_neighbours(env: &mut Env, history: &History, from: LinkId, origin: Life, first: u64) -> bool {
    if env.members.me().is_guest() {
        return false;
    }
    let position = history.position(origin);
    let neighbours = &env.neighbours;
    let mut has_new_child = false;
    for link in env.links.values_mut().filter(|link| link.id != from && link.flow.synced && !link.draining) {
        let Some(peer) = link.active_peer().filter(|peer| *peer != origin && neighbours.contains(peer.node))
        else {
            continue;
        };
        let flow = &mut link.flow;
        let peer_position = flow.positions.get(&origin).copied().unwrap_or(0);
        if flow.pruned_by_peer.contains(&origin)
            || flow.cursors.contains_key(&origin)
            || peer_position >= position
        {
            continue;
        }
        debug_assert!(peer != origin, "events are never forwarded to their origin");
        // Start at the new events. A child that is missing older ones sees them as out of order and rewinds
        // the cursor with `Want`.
        flow.cursors.insert(origin, Cursor { next: first.max(peer_position + 1), offset: 0 });
        has_new_child = true;
    }
    has_new_child
}

/// Asks a neighbour to stop forwarding the events of `origin`. The origin itself keeps sending, but stops
/// waiting for the receivers below this node.
fn prune(env: &mut Env, id: LinkId, origin: Life) {
    let Some(link) = env.links.get_mut(&id).filter(|link| link.is_active()) else {
        return;
    };
    // Reporting an empty subtree stops the origin from waiting for receivers that now report through another
    // parent.
    if link.peer() == Some(origin) {
        let Subtree { upto, members, depth } = Subtree::EMPTY;
        env.send_frame(id, &Frame::Behind { origin, upto, members, depth });
    } else if link.flow.pruned_by_us.insert(origin) {
        env.send_frame(id, &Frame::Want { origin, from: u64::MAX });
    }
}
