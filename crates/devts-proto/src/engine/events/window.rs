//! The send window: how much this node's emitters may have in flight, which members they wait for, and which events all members have.

use super::pace::Hold;
use super::topology::{Topology, topology};
use super::tree::lag::Past;
use super::{EventDelivery, request_event_writes};
use crate::claim::Vector;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::engine::env::neighbours::Neighbours;
use crate::engine::env::peer::Peer;
use crate::engine::{Output, Room, RunMark};
use crate::id::{Life, LinkId, NodeId};
use crate::member::Members;
use crate::table::Table;
use crate::wire::Frame;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// After so many bytes of newly stable events, or half of the send window if that is less, this node announces them before the next heartbeat.
/// Other nodes keep the events until then.
const STABLE_BYTES: u64 = 256 * 1024;

/// This node's events that are not acknowledged by all members yet.
#[derive(Debug, Default)]
pub(crate) struct SendWindow {
    /// The last sequence number and the total of bytes after each batch that a live member lacks.
    batches: VecDeque<(u64, u64)>,
    pub(crate) last: u64,
    /// The last event that a snapshot of this node contains. Dispatch counts events before they arrive here.
    in_snapshots: u64,
    total: u64,
    /// The total of bytes up to the last event that every live member has, excluded ones aside.
    acked: u64,
    /// The last announced `stable`, and the total of acknowledged bytes at that time.
    announced: u64,
    announced_at: u64,
    full: bool,
    pub(super) bound: u64,
    /// The last event for which acknowledgements were requested.
    pub(crate) ack_requested: u64,
    /// The lowest position of a live member, excluded ones aside, and how many have that position.
    pub(super) slowest: (u64, usize),
    pub(crate) past: Past,
    /// Since when the window has been held.
    pub(crate) hold: Option<Hold>,
}

impl SendWindow {
    /// A snapshot with own events up to this one was given. Its receiver may acknowledge them before they arrive here.
    pub(crate) fn covered_by_snapshot(&mut self, upto: u64) {
        self.in_snapshots = self.in_snapshots.max(upto);
    }

    /// The last event that a peer may acknowledge.
    pub(crate) fn highest_known(&self) -> u64 {
        self.last.max(self.in_snapshots)
    }

    pub(crate) fn unacked(&self) -> u64 {
        self.total - self.acked
    }

    /// The total of bytes that this node has emitted.
    pub(crate) fn emitted(&self) -> u64 {
        self.total
    }

    /// How many bytes may be unacknowledged. In a trial that is more than the bound.
    fn limit(&self) -> u64 {
        self.bound + self.hold.as_ref().map_or(0, Hold::ahead)
    }

    /// The total of bytes that every awaited member has acknowledged.
    pub(crate) fn acked(&self) -> u64 {
        self.acked
    }

    /// A member has progressed from `before` to `seq`. Returns whether it may have been the last one at the lowest position.
    pub(crate) fn may_advance(&mut self, before: u64, seq: u64) -> bool {
        let (least, count) = &mut self.slowest;
        if seq > before && before == *least {
            *count = count.saturating_sub(1);
        }
        seq > before && (before < *least || *count == 0)
    }

    fn trim(&mut self, live: u64) {
        while self.batches.front().is_some_and(|(last, _)| *last <= live) {
            self.acked = self.batches.pop_front().expect("just seen").1;
        }
    }
}

impl EventDelivery {
    /// Emits whole runs of encoded events, and returns the sequence number of the last one.
    pub(crate) fn emit(&mut self, env: &mut Env, marks: &[RunMark], bytes: &mut Vec<u8>) -> u64 {
        self.window.past.record(env.now, self.window.last, env.config.slow_after);
        self.window.total += bytes.len() as u64;
        let last = self.history.append(marks, bytes);
        env.counters.events_emitted += last - self.window.last;
        self.window.last = last;
        self.window.batches.push_back((last, self.window.total));
        let me = env.own_life();
        request_event_writes(env, me);
        self.update_window(env);
        last
    }

    /// Whether the send window has room: live members lack less than history / (2 x active origins) of this node's events.
    pub(crate) fn may_emit(&mut self, env: &mut Env) -> bool {
        let may = self.window.unacked() <= self.window.limit().max(1);
        if !may {
            self.window.full = true;
            self.hasten(env);
        }
        may
    }

    /// Whether everything emitted and called is acknowledged by all members that this node feeds. Other members keep the events of excluded ones that
    /// are far behind. If there is no other, these would be lost with this node.
    pub(crate) fn is_flushed(&self, env: &Env) -> bool {
        let is_fed = |peer: &Peer| is_awaited(&env.links, &env.members, &env.neighbours, peer);
        let others_keep = env.peers.values().any(|peer| is_fed(peer) && !peer.exclusion.is_excluded());
        let has_all = |peer: &Peer| {
            acked_upto(env, peer) >= self.window.last
                || !is_fed(peer)
                || others_keep && peer.exclusion.is_far_behind()
        };
        let is_flushed = |peer: &Peer| peer.session.is_flushed() && has_all(peer);
        let lacking = |node: NodeId| env.members.alive(node).is_some();
        self.window.batches.is_empty()
            && env.peers.iter().all(|(node, peer)| !lacking(*node) || is_flushed(peer))
    }

    /// Updates the send window: which events can be dropped, and whether emitters may continue.
    pub(crate) fn update_window(&mut self, env: &mut Env) {
        let last = self.window.last;
        let (mut all, mut least, mut lacking, mut held) = (last, last, 0, false);
        for peer in env.peers.values() {
            let acked = acked_upto(env, peer).min(last);
            all = all.min(acked);
            let excluded = peer.exclusion.is_excluded();
            held |= excluded || peer.exclusion.blocking_since.is_some();
            if excluded || !is_awaited(&env.links, &env.members, &env.neighbours, peer) {
                continue;
            }
            lacking = if acked < least { 1 } else { lacking + usize::from(acked == least) };
            least = least.min(acked);
        }
        if !topology(env).has_direct_acks() {
            // Nodes further away do not acknowledge to this node, so only the size of the history limits what is kept.
            all = env.stable;
            for has in self.tree.detached_positions(env, env.own_life()) {
                lacking = if has < least { 1 } else { lacking + usize::from(has == least) };
                least = least.min(has);
            }
        }
        if env.peers.is_empty() || env.members.awaits_return() {
            all = env.stable; // these events are kept for later members
        }
        self.window.slowest = (least, lacking);
        self.window.trim(least);
        env.stable = env.stable.max(all);
        self.window.bound = self.window_lower_bound(env);
        self.watch_pace(env);
        let me = env.own_life();
        self.history.retire(me, all);
        if (held || self.window.unacked() > self.window.bound) && self.exclude_blocking(env, least) {
            return self.update_window(env); // others are the slowest now
        }
        if self.history.is_full() {
            let protect = Vector::from([(me, least)]);
            let (links, peers) = (&env.links, &env.peers);
            let under_way = |origin, last| links.values().any(|link| link.is_sending(origin, last, peers));
            env.counters.events_evicted += self.history.evict(&protect, under_way) as u64;
        }
        if self.window.full && self.window.unacked() <= self.window.limit() {
            self.window.full = false;
            env.out.push_back(Output::Room(Room::Events));
        }
        let worth = STABLE_BYTES.min(self.window.bound / 2);
        if env.stable > self.window.announced && self.window.acked >= self.window.announced_at + worth {
            self.announce_stable(env);
        }
    }

    /// A lower bound of the send window. Active origins are counted only where it matters, since there are no more of them than members.
    fn window_lower_bound(&self, env: &Env) -> u64 {
        let least = share(env, env.members.count());
        if self.window.unacked() <= least { least } else { self.window_bytes(env) }
    }

    /// The send window in bytes: history / (2 x active origins).
    pub(crate) fn window_bytes(&self, env: &Env) -> u64 {
        let active = env.members.others().filter(|claim| self.history.position(claim.life) > 0);
        share(env, active.count() + 1)
    }

    /// Announces which of this node's events every member has, if that has changed.
    pub(crate) fn announce_stable(&mut self, env: &mut Env) {
        if env.stable == self.window.announced {
            return;
        }
        self.window.announced = env.stable;
        self.window.announced_at = self.window.acked;
        let frame = Frame::Stable { origin: env.own_life(), upto: env.stable };
        env.broadcast(None, &frame);
    }
}

/// The send window of one of so many emitters.
pub(crate) fn share(env: &Env, origins: usize) -> u64 {
    (env.config.history / (2 * origins)) as u64
}

/// Which of this node's events a peer has, and everybody behind it that is waited for.
pub(super) fn reached(links: &Table<LinkId, Link>, near: &Neighbours, me: Life, peer: &Peer) -> u64 {
    let link = peer.link.filter(|_| !Topology::of(near).has_direct_acks()).and_then(|link| links.get(&link));
    link.map_or(peer.acked, |link| link.acked_below(me, peer.acked))
}

/// Whether the send window waits for a peer: every member in a mesh, otherwise a linked member that gets this node's events over that link.
/// Guests are never awaited.
pub(crate) fn is_awaited(
    links: &Table<LinkId, Link>,
    members: &Members,
    near: &Neighbours,
    peer: &Peer,
) -> bool {
    let node = peer.life.node;
    let fed = |link: &Link| near.contains(node) || link.feeds(members.me().life);
    let linked =
        Topology::of(near).has_direct_acks() || peer.link.and_then(|link| links.get(&link)).is_some_and(fed);
    linked && members.alive(node).is_some_and(|claim| !claim.is_guest())
}

/// The last of this node's events that a peer and all receivers below it have.
pub(crate) fn acked_upto(env: &Env, peer: &Peer) -> u64 {
    reached(&env.links, &env.neighbours, env.own_life(), peer)
}
