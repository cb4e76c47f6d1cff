//! Progress of the receivers below this node in the broadcast tree. Each node reports it to its parent, so that an emitter waits for the
//! slowest of all receivers and not only of its neighbours.

use super::{EventDelivery, acks};
use crate::config::MAX_RUN;
use crate::engine::env::Env;
use crate::engine::env::link::{AckKind, Link};
use crate::engine::env::peer::Peer;
use crate::engine::env::receivers::Subtree;
use crate::id::{Life, LinkId, NodeId};
use crate::table::Table;
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;
use core::time::Duration;

/// How many times within `slow_after` this node looks for lagging receivers, while any lacks events.
pub(super) const LOOKS: usize = 16;
/// This node's position of an origin at the last looks, the latest one first.
pub(super) type Positions = [u64; LOOKS];

impl Subtree {
    pub(crate) const NOBODY: Subtree = Subtree { upto: u64::MAX, members: 0, depth: 0 };

    /// With another receiver that has events up to `upto`, and the subtree below it.
    fn with(self, upto: Option<u64>, beyond: Subtree) -> Subtree {
        Subtree {
            upto: upto.map_or(self.upto, |upto| self.upto.min(upto)),
            members: self.members.saturating_add(1).saturating_add(beyond.members),
            depth: self.depth.max(beyond.depth.saturating_add(1)),
        }
    }
}

/// Which events of an origin arrived some time ago.
#[derive(Debug, Default)]
pub(crate) struct Past {
    moved: Instant,
    /// The last event at the two most recent samples.
    noted: [u64; 2],
    noted_at: Instant,
}

impl Past {
    /// Records that events after `last` arrive.
    pub(crate) fn record(&mut self, now: Instant, last: u64, slow_after: Duration) {
        let long = slow_after / 4;
        if now >= self.moved + long {
            (self.noted, self.noted_at) = ([last; 2], now);
        } else if now >= self.noted_at + long {
            (self.noted, self.noted_at) = ([last, self.noted[0]], now);
        }
        self.moved = now;
    }

    /// Whether this event arrived at least a quarter of `slow_after` ago.
    pub(crate) fn is_old(&self, seq: u64) -> bool {
        seq <= self.noted[1]
    }
}

/// An origin of which a receiver below this node lacks events.
#[derive(Debug)]
pub(crate) struct Outstanding {
    look_at: Instant,
    positions: Positions,
    /// The last event for which the parent requested an acknowledgement; 0 if none.
    pub(crate) asked: u64,
}

impl Link {
    /// The last event that the peer and all receivers below it have.
    pub(crate) fn acked_below(&self, origin: Life, has: u64) -> u64 {
        self.flow.subtrees.get(&origin).map_or(has, |subtree| subtree.upto.min(has))
    }

    pub(crate) fn reached_by_others(&self, origin: Life) -> u64 {
        self.acked_below(origin, self.flow.positions.get(&origin).copied().unwrap_or(0))
    }

    /// Whether events up to `last` are on their way to the peer. For an excluded one, only if a part of an event has been sent, and for a guest also
    /// if it has room for more.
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
        self.feeds(origin) && (cursor.offset > 0 || takes_more)
    }

    pub(crate) fn feeds(&self, origin: Life) -> bool {
        !self.draining && self.is_active() && self.flow.cursors.contains_key(&origin)
    }
}

impl EventDelivery {
    /// The receivers of `origin` below this node.
    pub(crate) fn subtree(&self, env: &Env, origin: Life) -> Subtree {
        let detached = self.detached_positions(env, origin);
        let detached = detached.fold(Subtree::NOBODY, |all, upto| all.with(Some(upto), Subtree::NOBODY));
        env.links.values().filter(|link| link.feeds(origin)).fold(detached, |all, link| {
            let beyond = link.flow.subtrees.get(&origin).copied().unwrap_or(Subtree::NOBODY);
            let waited = !link.is_excluded(origin);
            all.with(waited.then(|| link.reached_by_others(origin)), beyond)
        })
    }

    /// Tracks the receivers of new events of `origin`.
    pub(crate) fn track_receivers(&mut self, env: &mut Env, origin: Life) {
        if !env.is_mesh() && !self.outstanding.contains_key(&origin) {
            let (look_at, positions) = (next_look(env), [0; LOOKS]);
            self.outstanding.insert(origin, Outstanding { look_at, positions, asked: 0 });
        }
    }

    /// The peer reports the progress of the receivers below it.
    pub(crate) fn on_behind(&mut self, env: &mut Env, id: LinkId, origin: Life, subtree: Subtree) {
        let me = env.own_life();
        let Some(link) = env.links.get_mut(&id).filter(|link| link.feeds(origin)) else { return };
        if subtree.members == 0 {
            link.flow.subtrees.remove(&origin);
        } else {
            link.flow.subtrees.insert(origin, subtree);
        }
        if origin == me {
            self.update_window(env);
        } else {
            self.subtree_changed(env, origin);
        }
    }

    /// A receiver below this node has progressed or is gone. The parent gets that with the next acknowledgement, or at once if it asked.
    pub(crate) fn subtree_changed(&mut self, env: &mut Env, origin: Life) {
        let Some(asked) = self.outstanding.get(&origin).map(|outstanding| outstanding.asked) else { return };
        let subtree = self.subtree(env, origin);
        if subtree.upto >= self.history.position(origin) {
            self.outstanding.remove(&origin);
        }
        let Some(parent) = self.parents.get(&origin).filter(|parent| parent.reported != subtree) else {
            return;
        };
        let Some(link) = parent.link.and_then(|id| env.links.get_mut(&id)) else { return };
        link.owe_ack(env.now, AckKind::Events, 0);
        link.acks.add_origin(origin);
        if asked > 0 {
            let id = link.id;
            self.ack_now(env, id);
        }
    }

    /// A link closed, so the receivers below it are no longer below this node.
    pub(crate) fn recount_receivers(&mut self, env: &mut Env) {
        for origin in self.outstanding.keys().copied().collect::<Vec<_>>() {
            self.subtree_changed(env, origin);
        }
    }

    /// Adds the progress of the receivers below this node to an acknowledgement for the parent, if there are or were any.
    pub(crate) fn write_subtree(&mut self, env: &mut Env, id: LinkId, origin: Life) {
        let Some(reported) =
            self.parents.get(&origin).filter(|parent| parent.link == Some(id)).map(|parent| parent.reported)
        else {
            return;
        };
        let subtree = self.subtree(env, origin);
        if subtree != reported {
            self.parents.get_mut(&origin).expect("just found").reported = subtree;
            let Subtree { upto, members, depth } = subtree;
            let link = env.links.get_mut(&id).expect("the caller found it");
            link.push(&Frame::Behind { origin, upto, members, depth });
        }
    }

    /// The parent requests acknowledgements, so this node requests them from the receivers below it.
    pub(crate) fn forward_ack_request(&mut self, env: &mut Env, id: LinkId) {
        let mut origins = Vec::new();
        for (origin, outstanding) in &mut self.outstanding {
            let last = self.history.position(*origin);
            if outstanding.asked < last
                && self.parents.get(origin).is_some_and(|parent| parent.link == Some(id))
            {
                outstanding.asked = last;
                origins.push((*origin, last));
            }
        }
        for (origin, last) in origins {
            let lacks = |link: &&Link| link.feeds(origin) && link.reached_by_others(origin) < last;
            let lacking = env.links.values().filter(lacks).map(|link| link.id);
            acks::request_acks(env, lacking.collect(), origin, last);
        }
    }

    /// Excludes receivers that lag for too long. The nearest forwarder notices first, so it excludes no others with them.
    pub(crate) fn check_lag(&mut self, env: &mut Env) {
        let due = self.outstanding.iter().filter(|(_, outstanding)| env.now >= outstanding.look_at);
        for (origin, mut positions) in due.map(|(origin, due)| (*origin, due.positions)).collect::<Vec<_>>() {
            let left = self.exclude_laggards(env, origin, &positions);
            positions.rotate_right(1);
            positions[0] = self.history.position(origin);
            if let Some(outstanding) = self.outstanding.get_mut(&origin) {
                (outstanding.look_at, outstanding.positions) = (next_look(env), positions);
                outstanding.asked = outstanding.asked.max(left.into());
            }
            self.subtree_changed(env, origin);
        }
    }

    /// When this node next looks for lagging receivers.
    pub(crate) fn next_lag_check(&self) -> Instant {
        self.outstanding.values().map(|outstanding| outstanding.look_at).min().unwrap_or(Instant::NEVER)
    }
}

fn next_look(env: &Env) -> Instant {
    env.now + env.config.slow_after / LOOKS as u32
}
