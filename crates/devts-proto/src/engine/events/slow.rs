//! Excludes slow receivers from backpressure.
//!
//! Emitters do not wait for an excluded receiver, so it may see a gap. An emitter excludes members, and a
//! forwarder in the broadcast tree excludes its children. Receivers that are replaying old events or are
//! silent are excluded too, but are not counted as slow: the former are only catching up, and the latter are
//! left to the failure detector.

use super::EventDelivery;
use super::ignorers::is_awaited_recipient;
use super::topology::topology;
use super::tree::lag::{LAG_CHECKS, Positions};
use super::window::{is_awaited, reached};
use crate::engine::Output;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::engine::env::peer::Peer;
use crate::engine::env::receivers::{Exclusion, ExclusionReason};
use crate::id::{Life, LinkId, NodeId};
use crate::member::Health;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// An excluded member must keep up for longer after each exclusion before it is readmitted. That time stops
/// growing after this many exclusions.
const MAX_EXCLUSIONS: u32 = 12;

impl Exclusion {
    /// Returns whether the member is excluded from backpressure.
    pub(crate) fn is_excluded(&self) -> bool {
        self.excluded.is_some()
    }

    /// Returns whether the member is excluded and has not caught up yet.
    pub(super) fn is_far_behind(&self) -> bool {
        self.is_excluded() && self.kept_up_since.is_none()
    }

    /// Records whether the excluded member is `near` the last event, and returns whether it has kept up for
    /// long enough to be readmitted. That waiting time is its *probation*.
    ///
    /// The member must keep up for `slow_after` per past exclusion, so that a chronically slow member stalls
    /// the emitter less and less often.
    fn check_probation(&mut self, now: Instant, near: bool, slow_after: Duration) -> bool {
        if !near {
            // Falling behind restarts the probation.
            self.kept_up_since = None;
            return false;
        }
        let since = *self.kept_up_since.get_or_insert(now);
        now.since(since) >= slow_after * self.slow_count.min(MAX_EXCLUSIONS)
    }

    /// Returns whether the member has blocked the emitter without any progress for `slow_after`.
    fn has_blocked_too_long(
        &mut self,
        now: Instant,
        is_blocking: bool,
        is_stalled: bool,
        slow_after: Duration,
    ) -> bool {
        match self.blocking_since {
            _ if !is_blocking => self.blocking_since = None,
            Some(since) if is_stalled => return now.since(since) >= slow_after,
            // The member has just started blocking or has made progress, which restarts the timer.
            _ => self.blocking_since = Some(now),
        }
        false
    }
}

impl Link {
    /// Returns whether the peer is excluded as a receiver of `origin`. Guests are always excluded.
    pub(crate) fn is_excluded(&self, origin: Life) -> bool {
        self.is_guest || self.flow.excluded.contains(&origin)
    }
}

impl EventDelivery {
    /// Excludes members that have blocked the emitter for `slow_after`, and readmits those that have caught
    /// up.
    ///
    /// `live` is the lowest position of the receivers that the emitter waits for. Returns whether a member
    /// was excluded.
    pub(super) fn exclude_blocking(&mut self, env: &mut Env, live: u64) -> bool {
        let now = env.now;
        let slow_after = env.config.slow_after;
        let me = env.own_life();
        let blocked = self.window.unacked() > self.window.bound;
        // If the emitter waits for no other receiver, nothing throttles it, and an excluded member could
        // never catch up. In that case, and in a tree, a member that has reached `live` is readmitted
        // immediately.
        let has_direct_acks = topology(env).has_direct_acks();
        let others = has_direct_acks && env.peers.values().any(|peer| is_awaited_recipient(env, peer));
        let near = self.window_bytes(env) / 2;
        let mut slow = Vec::new();
        for (node, peer) in env.peers.iter_mut() {
            let reached = reached(&env.links, &env.neighbours, me, peer);
            let offered = self.skips.limit_for(&env.links, &env.neighbours, peer).unwrap_or(self.window.last);
            // A member is blamed only while the window is full and it has events left to acknowledge.
            let blocks = blocked
                && !peer.exclusion.is_excluded()
                && reached < offered
                && is_awaited(&env.links, &env.members, &env.neighbours, peer);
            let exclusion = &mut peer.exclusion;
            // The member's own position must advance. Merely being level with other stalled members is not
            // progress.
            let has_advanced = reached != exclusion.checked_position || reached >= self.window.last;
            let returns = exclusion.is_excluded()
                && (exclusion.check_probation(
                    now,
                    self.history.bytes_after(me, reached) <= near,
                    slow_after,
                ) || (!others && reached >= live && has_advanced));
            // Only exclusions for slowness are reported to the user, so only their end is reported.
            if returns && exclusion.excluded.take() == Some(ExclusionReason::Slow) {
                env.out.push_back(Output::Slow { node: *node, excluded: false });
            }
            // Receiver speeds are not compared in a tree, so the slowest subtree is timed out even if it
            // makes progress.
            let is_stalled = reached == exclusion.checked_position || (!has_direct_acks && reached == live);
            if exclusion.has_blocked_too_long(now, blocks, is_stalled, slow_after) {
                slow.push(*node);
            }
            exclusion.checked_position = reached;
        }
        slow.iter().for_each(|node| exclude(env, *node));
        !slow.is_empty()
    }

    /// Returns whether a receiver is behind by more than the send window. This can happen only during a
    /// [speed trial](super::pace).
    pub(super) fn is_beyond_window(&self, env: &Env, peer: &Peer, window: u64) -> bool {
        self.history.bytes_after(env.own_life(), peer.acked) > window
    }

    /// Excludes the receivers that are behind by more than the send window.
    pub(super) fn exclude_beyond_window(&mut self, env: &mut Env) {
        let window = self.window_bytes(env);
        let recipients = env.peers.iter().filter(|(_, peer)| is_awaited_recipient(env, peer));
        let beyond = recipients.filter(|(_, peer)| self.is_beyond_window(env, peer, window));
        let slow: Vec<NodeId> = beyond.map(|(node, _)| *node).collect();
        slow.iter().for_each(|node| exclude(env, *node));
    }

    /// Excludes this node's children in the broadcast tree that have been lagging behind `origin` for too
    /// long. Returns whether any child was excluded.
    ///
    /// `positions` holds this node's position at each of the recent lag checks.
    pub(super) fn exclude_laggards(&mut self, env: &mut Env, origin: Life, positions: &Positions) -> bool {
        let now = env.now;
        let threshold = self.window_bytes(env) / 2;
        let mut found = false;
        for link in env.links.values_mut().filter(|link| link.carries_events_of(origin) && !link.is_guest) {
            let backlog = self.history.bytes_after(origin, link.subtree_position(origin));
            if backlog <= threshold {
                link.flow.excluded.remove(&origin);
                continue;
            }
            let peer = link.peer().and_then(|life| env.peers.get(&life.node));
            if peer.is_some_and(|peer| peer.any_link.health(now, &env.config) == Health::Silent) {
                // A silent child will either find another parent or be removed. Stop waiting, but do not
                // count it as slow.
                link.flow.excluded.insert(origin);
                continue;
            }
            // Count only the part of the backlog that has waited for longer than the child is allowed to lag.
            // A burst that has just arrived is not the child's fault.
            let depth = link.flow.subtrees.get(&origin).map_or(0, |subtree| usize::from(subtree.depth));
            let recent = self.history.bytes_after(origin, positions[allowed_lag_checks(depth) - 1]);
            if backlog.saturating_sub(recent) > threshold && link.flow.excluded.insert(origin) {
                found = true;
                env.counters.slow += 1;
            }
        }
        found
    }

    /// Excludes a receiver that requests a large backlog of old events, until it catches up. Applies only in
    /// a tree, where the replay would stall receivers that already have those events.
    pub(super) fn exclude_if_replaying(&mut self, env: &mut Env, id: LinkId, origin: Life) {
        let is_own_origin = origin == env.own_life();
        let arrivals = if is_own_origin { Some(&self.window.arrivals) } else { self.tree.arrivals(origin) };
        let Some(arrivals) = arrivals.filter(|_| topology(env).has_forwarders()) else { return };
        let Some(link) = env.links.get(&id).filter(|link| link.carries_events_of(origin)) else { return };
        let next = link.flow.cursors.get(&origin).map_or(1, |cursor| cursor.next);
        // Both conditions must hold: a large but recent backlog is ordinary backpressure, and a small old one
        // does no harm.
        if !arrivals.is_old(next) || self.history.bytes_after(origin, next - 1) <= self.window_bytes(env) / 2
        {
            return;
        }
        let link = env.links.get_mut(&id).expect("the entry was looked up above");
        if !is_own_origin {
            link.flow.excluded.insert(origin);
        } else if let Some(peer) = link.peer().and_then(|life| env.peers.get_mut(&life.node)) {
            peer.exclusion.excluded.get_or_insert(ExclusionReason::Replaying);
        }
    }

    /// Extends all timeouts by `late`, the time for which this node was suspended and could not see progress.
    pub(crate) fn forgive_suspension(&mut self, env: &mut Env, late: Duration) {
        for since in env.peers.values_mut().filter_map(|peer| peer.exclusion.blocking_since.as_mut()) {
            *since = *since + late;
        }
        // The speed measurements include the suspension, so they are useless.
        self.window.throttling = None;
        self.repairs.values_mut().for_each(|repair| repair.forgive_suspension(late));
        self.open_streams.forgive_suspension(late);
        self.tree.forgive_suspension(late);
    }

    /// Readmits an excluded child once its backlog is within half of the send window.
    pub(super) fn readmit_if_caught_up(&mut self, env: &mut Env, id: LinkId, origin: Life) {
        let Some(link) = env.links.get(&id).filter(|link| link.is_excluded(origin)) else {
            return;
        };
        let is_current =
            self.history.bytes_after(origin, link.subtree_position(origin)) <= self.window_bytes(env) / 2;
        if is_current
            && env.links.get_mut(&id).expect("the entry was looked up above").flow.excluded.remove(&origin)
        {
            // Emitters wait for the child again, so its lag must be checked again.
            self.tree.track_receivers(env, origin);
        }
    }
}

/// Excludes a slow member, so that this node's emitters no longer wait for it.
fn exclude(env: &mut Env, node: NodeId) {
    let exclusion =
        &mut env.peers.get_mut(&node).expect("the caller has checked that the entry exists").exclusion;
    exclusion.excluded = Some(ExclusionReason::Slow);
    exclusion.slow_count += 1;
    exclusion.blocking_since = None;
    exclusion.kept_up_since = None;
    env.counters.slow += 1;
    env.out.push_back(Output::Slow { node, excluded: true });
}

/// Returns for how many lag checks a child may lag, given the depth of its subtree.
///
/// The allowance is half of `slow_after` for a leaf and approaches `slow_after` for deep subtrees. The
/// forwarder closest to a slow receiver therefore times out first, and no healthy subtree is excluded.
fn allowed_lag_checks(depth: usize) -> usize {
    (LAG_CHECKS * (depth + 1)).div_ceil(depth + 2)
}
