//! The send window, which applies backpressure to this node's emitters.
//!
//! Two watermarks follow the acknowledgements of this node's events:
//!
//! - The lowest position of the *awaited* receivers: live members that are not excluded as
//!   [slow](super::slow). Emitters block while too many bytes are above it, and those bytes are never evicted
//!   from the history.
//! - The *stable* position, which all tracked peers have reached, including failed and excluded ones. Events
//!   up to it can be dropped on every node.
//!
//! Events between the two watermarks are retained on a best-effort basis, until the history is full.

use super::ignorers::is_awaited_recipient;
use super::pace::Throttling;
use super::topology::{Topology, topology};
use super::tree::lag::ArrivalHistory;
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

/// Number of newly acknowledged bytes after which the stable position is announced without waiting for the
/// next heartbeat. Capped at half of the send window. Other nodes retain the events until the announcement.
const STABLE_BYTES: u64 = 256 * 1024;

/// Accounting of this node's unacknowledged events.
#[derive(Debug, Default)]
pub(crate) struct SendWindow {
    /// The last sequence number and the cumulative byte count of each unacknowledged batch, oldest first.
    batches: VecDeque<(u64, u64)>,
    /// The sequence number of the last emitted event.
    pub(crate) last: u64,
    /// The last event of this node that was included in a snapshot. It can exceed `last`, because the
    /// dispatch task numbers events before they reach the engine.
    in_snapshots: u64,
    /// Cumulative bytes emitted.
    total: u64,
    /// Cumulative bytes acknowledged by all awaited receivers. Never exceeds `total`.
    acked: u64,
    /// The last stable position announced, and the value of `acked` at that time.
    announced: u64,
    acked_at_announcement: u64,
    /// An emitter was blocked and must be woken with [`Output::Room`].
    full: bool,
    /// The window size in bytes. While the window is far from full, this is only a lower bound of the size.
    pub(super) bound: u64,
    /// The last event for which an immediate acknowledgement was requested.
    pub(crate) ack_requested: u64,
    /// The lowest position among the receivers that emitters wait for.
    slowest_position: u64,
    /// The number of those receivers that are at `slowest_position`.
    pub(super) slowest_count: usize,
    pub(crate) arrivals: ArrivalHistory,
    /// Speed measurements, kept while a slow receiver limits the emitter.
    pub(crate) throttling: Option<Throttling>,
}

impl SendWindow {
    /// Records that a snapshot contains this node's events up to `upto`.
    ///
    /// The node that restores the snapshot may acknowledge these events before they reach this engine. Such
    /// an acknowledgement must not be treated as a protocol violation.
    pub(crate) fn covered_by_snapshot(&mut self, upto: u64) {
        self.in_snapshots = self.in_snapshots.max(upto);
    }

    /// Returns the highest sequence number that a peer may legitimately acknowledge.
    pub(crate) fn highest_known(&self) -> u64 {
        self.last.max(self.in_snapshots)
    }

    pub(crate) fn unacked(&self) -> u64 {
        self.total - self.acked
    }

    /// Returns the cumulative bytes that this node has emitted.
    pub(crate) fn emitted(&self) -> u64 {
        self.total
    }

    /// Returns how many bytes may be unacknowledged. This exceeds `bound` while the emitter [measures the
    /// speed of its receivers](super::pace).
    fn limit(&self) -> u64 {
        self.bound + self.throttling.as_ref().map_or(0, Throttling::extra_bytes)
    }

    /// Returns the cumulative bytes acknowledged by all receivers that emitters wait for.
    pub(crate) fn acked(&self) -> u64 {
        self.acked
    }

    /// Records that a member advanced from `before` to `seq`, and returns whether the window may have moved.
    ///
    /// The window only moves when the last of the slowest receivers advances. Keeping a count of those
    /// receivers avoids a scan of all peers for each acknowledgement.
    pub(crate) fn may_advance(&mut self, before: u64, seq: u64) -> bool {
        if seq > before && before == self.slowest_position {
            self.slowest_count = self.slowest_count.saturating_sub(1);
        }
        seq > before && (before < self.slowest_position || self.slowest_count == 0)
    }

    /// Removes the batches that are fully acknowledged at position `live`.
    fn trim(&mut self, live: u64) {
        while let Some((_, acked)) = self.batches.pop_front_if(|(last, _)| *last <= live) {
            self.acked = acked;
        }
    }
}

impl EventDelivery {
    /// Appends a batch of encoded events to the history, and returns the sequence number of the last event.
    pub(crate) fn emit(&mut self, env: &mut Env, marks: &[RunMark], bytes: &mut Vec<u8>) -> u64 {
        self.window.arrivals.record(env.now, self.window.last, env.config.slow_after);
        // Read the length first: `append` may take the buffer.
        self.window.total += bytes.len() as u64;
        let last = self.history.append(marks, bytes);
        env.counters.events_emitted += last - self.window.last;
        self.window.last = last;
        // Acknowledgements free whole batches, so a partly acknowledged batch still counts in full.
        self.window.batches.push_back((last, self.window.total));
        let me = env.own_life();
        self.summarize(env.now, me, last);
        // Links read the events from the history through their cursors, so they only need to be woken.
        request_event_writes(env, me);
        self.update_window(env);
        last
    }

    /// Returns whether the send window has capacity. If not, requests immediate acknowledgements.
    pub(crate) fn may_emit(&mut self, env: &mut Env) -> bool {
        let has_capacity = self.window.unacked() <= self.window.limit().max(1);
        if !has_capacity {
            // Receivers normally delay acknowledgements, which would stall the blocked emitter.
            self.window.full = true;
            self.request_acks_now(env);
        }
        has_capacity
    }

    /// Returns whether all events and calls have been acknowledged by the members that this node sends to.
    ///
    /// An excluded member that is far behind is ignored, because it can fetch the events from another member.
    /// If no other member has the events, they would be lost when this node stops, so the excluded member is
    /// waited for.
    pub(crate) fn is_flushed(&self, env: &Env) -> bool {
        let is_fed = |peer: &Peer| is_awaited(&env.links, &env.members, &env.neighbours, peer);
        let others_keep = env.peers.values().any(|peer| is_awaited_recipient(env, peer));
        let has_all = |peer: &Peer| {
            acked_upto(env, peer) >= self.window.last
                || !is_fed(peer)
                || others_keep && peer.exclusion.is_far_behind()
        };
        let is_flushed = |peer: &Peer| peer.session.is_flushed() && has_all(peer);
        let is_member = |node: NodeId| env.members.alive(node).is_some();
        self.window.batches.is_empty()
            && env.peers.iter().all(|(node, peer)| !is_member(*node) || is_flushed(peer))
    }

    /// Recomputes both watermarks, drops events that are no longer needed, and wakes blocked emitters.
    pub(crate) fn update_window(&mut self, env: &mut Env) {
        let last = self.window.last;
        // `lowest_tracked` is the lowest position of any tracked peer. `least` is the lowest position of an
        // awaited receiver.
        let mut lowest_tracked = last;
        let mut least = last;
        let mut slowest_count = 0;
        let mut held = false;
        for peer in env.peers.values() {
            // A peer that restored a snapshot can be ahead of `last`.
            let acked = acked_upto(env, peer).min(last);
            lowest_tracked = lowest_tracked.min(acked);
            let excluded = peer.exclusion.is_excluded();
            // Exclusions and their timers must be reviewed below even if the window is no longer full.
            held |= excluded || peer.exclusion.blocking_since.is_some();
            if excluded || !is_awaited(&env.links, &env.members, &env.neighbours, peer) {
                continue;
            }
            slowest_count = if acked < least { 1 } else { slowest_count + usize::from(acked == least) };
            least = least.min(acked);
        }
        if !topology(env).has_direct_acks() {
            // In a tree, distant nodes do not acknowledge to this node, so no further event becomes stable.
            // Only eviction limits the history.
            lowest_tracked = env.stable;
            // Keep waiting for receivers that have lost their parent and have not found a new one yet.
            for peer_position in self.tree.detached_positions(env, env.own_life()) {
                slowest_count = if peer_position < least {
                    1
                } else {
                    slowest_count + usize::from(peer_position == least)
                };
                least = least.min(peer_position);
            }
        }
        if env.peers.is_empty() || env.members.awaits_return() {
            // Retain the events for members that join or return later.
            lowest_tracked = env.stable;
        }
        self.window.slowest_position = least;
        self.window.slowest_count = slowest_count;
        self.window.trim(least);
        // The stable position never moves backwards, since other nodes may already have dropped the events.
        env.stable = env.stable.max(lowest_tracked);
        self.window.bound = self.window_lower_bound(env);
        // This may start a speed measurement, which raises the limit, so it must precede the wake-up below.
        self.start_trial_if_due(env);
        let me = env.own_life();
        self.history.retire(me, lowest_tracked);
        if (held || self.window.unacked() > self.window.bound) && self.exclude_blocking(env, least) {
            // The slowest receiver has changed. The recursion ends because each round excludes a member.
            return self.update_window(env);
        }
        if self.history.is_full() {
            self.evict_history(env, least);
        }
        // The wake-up is edge-triggered: one `Room` follows each period in which `may_emit` returned `false`.
        if self.window.full && self.window.unacked() <= self.window.limit() {
            self.window.full = false;
            env.out.push_back(Output::Room(Room::Events));
        }
        // Announce the stable position early. Under load, receivers would fill their histories if they had to
        // wait for the next heartbeat.
        let worth = STABLE_BYTES.min(self.window.bound / 2);
        if env.stable > self.window.announced
            && self.window.acked >= self.window.acked_at_announcement + worth
        {
            self.announce_stable(env);
        }
        self.release_skips(env);
    }

    /// Evicts events from a full history. This node's events after `acked` are spared, because emitters are
    /// waiting for their acknowledgement.
    fn evict_history(&mut self, env: &mut Env, acked: u64) {
        let protect = Vector::from([(env.own_life(), acked)]);
        let links = &env.links;
        let peers = &env.peers;
        let is_being_sent = |origin, last| links.values().any(|link| link.is_sending(origin, last, peers));
        env.counters.events_evicted += self.history.evict(&protect, is_being_sent) as u64;
    }

    /// Returns the window size, or a lower bound if the unacknowledged bytes fit within that bound.
    ///
    /// The bound assumes that every member emits, which avoids counting the active origins on the hot path.
    fn window_lower_bound(&self, env: &Env) -> u64 {
        let least = share(env, env.members.count());
        if self.window.unacked() <= least { least } else { self.window_bytes(env) }
    }

    /// Returns the window size in bytes: `history / (2 * active origins)`.
    pub(crate) fn window_bytes(&self, env: &Env) -> u64 {
        let active = env.members.others().filter(|claim| self.history.position(claim.life) > 0);
        share(env, active.count() + 1)
    }

    /// Broadcasts the stable position if it has changed. Ignorers retain no events, so they do not need it.
    pub(crate) fn announce_stable(&mut self, env: &mut Env) {
        if env.stable == self.window.announced {
            return;
        }
        self.window.announced = env.stable;
        self.window.acked_at_announcement = self.window.acked;
        let frame = Frame::Stable { origin: env.own_life(), upto: env.stable };
        env.send_where(|link| !link.flow.is_ignorer, &frame);
    }
}

/// Returns the window size of each emitter when `origins` emitters share the history.
pub(crate) fn share(env: &Env, origins: usize) -> u64 {
    (env.config.history / (2 * origins)) as u64
}

/// Returns the last of this node's events that a peer and its subtree have acknowledged, ignoring excluded
/// receivers in the subtree.
pub(super) fn reached(links: &Table<LinkId, Link>, neighbours: &Neighbours, me: Life, peer: &Peer) -> u64 {
    let link =
        peer.link.filter(|_| !Topology::of(neighbours).has_direct_acks()).and_then(|link| links.get(&link));
    link.map_or(peer.acked, |link| link.subtree_position_with(me, peer.acked))
}

/// Returns whether the send window waits for a peer, ignoring exclusions.
///
/// In a full mesh it waits for every member. In a tree it waits only for connected neighbours and for members
/// that receive this node's events directly. It never waits for guests.
pub(crate) fn is_awaited(
    links: &Table<LinkId, Link>,
    members: &Members,
    neighbours: &Neighbours,
    peer: &Peer,
) -> bool {
    let node = peer.life.node;
    let fed = |link: &Link| neighbours.contains(node) || link.carries_events_of(members.me().life);
    let linked = Topology::of(neighbours).has_direct_acks()
        || peer.link.and_then(|link| links.get(&link)).is_some_and(fed);
    linked && members.alive(node).is_some_and(|claim| !claim.is_guest())
}

/// Returns the last of this node's events that a peer and its subtree have acknowledged.
pub(crate) fn acked_upto(env: &Env, peer: &Peer) -> u64 {
    reached(&env.links, &env.neighbours, env.own_life(), peer)
}
