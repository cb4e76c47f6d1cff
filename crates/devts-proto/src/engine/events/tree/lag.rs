//! Aggregates acknowledgements up the broadcast tree.
//!
//! Each node reports the lowest position in its subtree to its parent. An emitter thus waits for the slowest
//! of all receivers, not only for its neighbours.

use super::BroadcastTree;
use crate::config::MAX_RUN;
use crate::engine::env::Env;
use crate::engine::env::link::{AckKind, Link};
use crate::engine::env::peer::Peer;
use crate::engine::env::receivers::Subtree;
use crate::engine::events::topology::topology;
use crate::history::History;
use crate::id::{Life, LinkId, NodeId};
use crate::table::Table;
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;
use core::time::Duration;

/// Number of lag checks per `slow_after`, while any receiver is behind.
pub(crate) const LAG_CHECKS: usize = 16;
/// This node's position in one origin at the recent lag checks, newest first.
pub(crate) type Positions = [u64; LAG_CHECKS];

impl Subtree {
    /// The empty subtree, which holds no emitter back.
    pub(crate) const EMPTY: Subtree = Subtree { upto: u64::MAX, members: 0, depth: 0 };

    /// Adds a child and the child's own subtree, `beyond`. `upto` is the lowest position in both, or `None`
    /// if the child is excluded.
    fn with(self, upto: Option<u64>, beyond: Subtree) -> Subtree {
        Subtree {
            upto: upto.map_or(self.upto, |upto| self.upto.min(upto)),
            members: self.members.saturating_add(1).saturating_add(beyond.members),
            depth: self.depth.max(beyond.depth.saturating_add(1)),
        }
    }
}

/// A coarse record of when an origin's events arrived, used to recognise replays of old events.
#[derive(Debug, Default)]
pub(crate) struct ArrivalHistory {
    last_arrival_at: Instant,
    /// The position at the two most recent samples, newest first.
    samples: [u64; 2],
    sampled_at: Instant,
}

impl ArrivalHistory {
    /// Records that the events after `last` are arriving now.
    pub(crate) fn record(&mut self, now: Instant, last: u64, slow_after: Duration) {
        let long = slow_after / 4;
        // After an idle period, everything up to `last` is already old.
        if now >= self.last_arrival_at + long {
            self.samples = [last; 2];
            self.sampled_at = now;
        } else if now >= self.sampled_at + long {
            self.samples = [last, self.samples[0]];
            self.sampled_at = now;
        }
        self.last_arrival_at = now;
    }

    /// Returns whether this event is known to have arrived at least a quarter of `slow_after` ago.
    pub(crate) fn is_old(&self, seq: u64) -> bool {
        seq <= self.samples[1]
    }
}

/// Tracks the lag of this node's subtree for one origin, while some receiver in the subtree is missing
/// events.
#[derive(Debug)]
pub(super) struct Outstanding {
    check_at: Instant,
    positions: Positions,
    /// The last event for which the parent requested an acknowledgement, or 0.
    requested_upto: u64,
}

impl Link {
    /// Returns the lowest position among the peer and its subtree. `peer_position` is the peer's own
    /// position.
    pub(crate) fn subtree_position_with(&self, origin: Life, peer_position: u64) -> u64 {
        self.flow.subtrees.get(&origin).map_or(peer_position, |subtree| subtree.upto.min(peer_position))
    }

    /// Returns the lowest position among the peer and its subtree, for an origin other than this node.
    pub(crate) fn subtree_position(&self, origin: Life) -> u64 {
        self.subtree_position_with(origin, self.flow.positions.get(&origin).copied().unwrap_or(0))
    }

    /// Returns whether events up to `last` are about to be sent on this link, and so should not be evicted.
    ///
    /// For an excluded peer, this is true only while a fragmented event is partly sent. For a guest, it is
    /// also true while the guest has credit for another full batch of events.
    pub(crate) fn is_sending(&self, origin: Life, last: u64, peers: &Table<NodeId, Peer>) -> bool {
        let Some(cursor) = self.flow.cursors.get(&origin).filter(|cursor| cursor.next <= last) else {
            return false;
        };
        let slow = || {
            self.peer()
                .and_then(|life| peers.get(&life.node))
                .is_some_and(|peer| peer.exclusion.is_excluded())
        };
        let takes_more = match self.is_guest {
            true => self.flow.limit - self.flow.sent >= MAX_RUN as u64,
            false => !(self.flow.excluded.contains(&origin) || slow()),
        };
        self.carries_events_of(origin) && (cursor.offset > 0 || takes_more)
    }

    /// Returns whether the peer receives the events of `origin` on this link.
    pub(crate) fn carries_events_of(&self, origin: Life) -> bool {
        !self.draining && self.is_active() && self.flow.cursors.contains_key(&origin)
    }
}

impl BroadcastTree {
    /// Summarises the receivers of `origin` below this node, including recently disconnected ones.
    pub(crate) fn subtree(&self, env: &Env, origin: Life) -> Subtree {
        let detached = self.detached_positions(env, origin);
        let detached = detached.fold(Subtree::EMPTY, |all, upto| all.with(Some(upto), Subtree::EMPTY));
        env.links.values().filter(|link| link.carries_events_of(origin)).fold(detached, |all, link| {
            let beyond = link.flow.subtrees.get(&origin).copied().unwrap_or(Subtree::EMPTY);
            // An excluded child still counts towards size and depth, but not towards the lowest position.
            let waited = !link.is_excluded(origin);
            all.with(waited.then(|| link.subtree_position(origin)), beyond)
        })
    }

    /// Starts lag checks for the receivers of `origin`, unless they are already running.
    pub(crate) fn track_receivers(&mut self, env: &Env, origin: Life) {
        if topology(env).has_forwarders() && !self.outstanding.contains_key(&origin) {
            let check_at = next_check_time(env);
            let positions = [0; LAG_CHECKS];
            self.outstanding.insert(origin, Outstanding { check_at, positions, requested_upto: 0 });
        }
    }

    /// Returns whether a receiver below this node is missing events of `origin`.
    pub(crate) fn is_outstanding(&self, origin: Life) -> bool {
        self.outstanding.contains_key(&origin)
    }

    pub(crate) fn outstanding_origins(&self) -> Vec<Life> {
        self.outstanding.keys().copied().collect()
    }

    /// Returns the last event of `origin` for which the parent has requested an acknowledgement, or 0.
    pub(crate) fn ack_requested(&self, origin: Life) -> u64 {
        self.outstanding.get(&origin).map_or(0, |outstanding| outstanding.requested_upto)
    }

    /// Schedules a report to the parent if this node's subtree for `origin` has changed.
    ///
    /// The report is normally sent with the next acknowledgement. Returns the parent's link if the parent has
    /// asked for an immediate acknowledgement.
    pub(crate) fn update_subtree(
        &mut self,
        env: &mut Env,
        history: &History,
        origin: Life,
    ) -> Option<LinkId> {
        let requested_upto = self.outstanding.get(&origin)?.requested_upto;
        let subtree = self.subtree(env, origin);
        // The whole subtree has caught up, so lag checks stop until new events arrive.
        if subtree.upto >= history.position(origin) {
            self.outstanding.remove(&origin);
        }
        let parent = self.parents.get(&origin).filter(|parent| parent.reported != subtree)?;
        let link = env.links.get_mut(&parent.link?)?;
        link.schedule_ack(env.now, AckKind::Events, 0);
        link.acks.add_origin(origin);
        (requested_upto > 0).then_some(link.id)
    }

    /// Writes a `Behind` frame for each origin that is about to be acknowledged on this link, if this node's
    /// subtree for that origin has changed.
    ///
    /// These frames must precede the acknowledgement. Otherwise the parent would assume that the whole
    /// subtree has the acknowledged events.
    pub(crate) fn write_subtrees(&mut self, env: &mut Env, id: LinkId) {
        if !topology(env).has_forwarders() {
            return;
        }
        // Iterate by index, since `write_subtree` needs mutable access to the link.
        for at in 0.. {
            let origin = env.links.get(&id).and_then(|link| link.acks.origins.get(at)).copied();
            let Some(origin) = origin else { return };
            self.write_subtree(env, id, origin);
        }
    }

    fn write_subtree(&mut self, env: &mut Env, id: LinkId, origin: Life) {
        let Some(parent) = self.parents.get(&origin).filter(|parent| parent.link == Some(id)) else { return };
        let subtree = self.subtree(env, origin);
        if subtree != parent.reported {
            self.parents.get_mut(&origin).expect("the entry was looked up above").reported = subtree;
            let Subtree { upto, members, depth } = subtree;
            let link = env.links.get_mut(&id).expect("the caller has checked that the entry exists");
            link.push(&Frame::Behind { origin, upto, members, depth });
        }
    }

    /// Records that the peer of this link has requested acknowledgements.
    ///
    /// Returns the origins for which the request must be passed on, each with its last sequence number. These
    /// are the origins for which the peer is this node's parent and has not made the same request before.
    pub(crate) fn record_ack_request(&mut self, history: &History, id: LinkId) -> Vec<(Life, u64)> {
        let mut origins = Vec::new();
        for (origin, outstanding) in &mut self.outstanding {
            let last = history.position(*origin);
            // Forward each request only once, and only from the parent, so that requests travel strictly down
            // the tree.
            if outstanding.requested_upto < last
                && self.parents.get(origin).is_some_and(|parent| parent.link == Some(id))
            {
                outstanding.requested_upto = last;
                origins.push((*origin, last));
            }
        }
        origins
    }

    /// Returns the origins that are due for a lag check, with this node's positions at the recent checks.
    pub(crate) fn due_lag_checks(&self, now: Instant) -> Vec<(Life, Positions)> {
        let due = self.outstanding.iter().filter(|(_, outstanding)| now >= outstanding.check_at);
        due.map(|(origin, outstanding)| (*origin, outstanding.positions)).collect()
    }

    /// Records this node's position at a lag check, and schedules the next one. After an exclusion the parent
    /// is notified without delay, as if it had requested an acknowledgement.
    pub(crate) fn finish_lag_check(&mut self, env: &Env, origin: Life, position: u64, has_excluded: bool) {
        let Some(outstanding) = self.outstanding.get_mut(&origin) else { return };
        outstanding.positions.rotate_right(1);
        outstanding.positions[0] = position;
        outstanding.check_at = next_check_time(env);
        outstanding.requested_upto = outstanding.requested_upto.max(has_excluded.into());
    }

    /// Returns the time at which the next lag check is due.
    pub(super) fn next_lag_check(&self) -> Instant {
        self.outstanding.values().map(|outstanding| outstanding.check_at).min().unwrap_or(Instant::NEVER)
    }
}

fn next_check_time(env: &Env) -> Instant {
    env.now + env.config.slow_after / LAG_CHECKS as u32
}
