//! Timers: handshake timeouts, heartbeats, delayed acknowledgements, failure detection, redials and request
//! timeouts.
//!
//! There is no timer queue. Each deadline is derived from the state of its component, and the earliest one is
//! recomputed after inputs, so no component has to register or cancel a timer.

use super::Stage::{Joining, Left, Member};
use super::detector::view_sync;
use super::env::link::{AckKind, DialPurpose, Link, Phase};
use super::env::peer::Peer;
use super::env::{Env, neighbours};
use super::events::EventDelivery;
use super::{CloseReason, Engine, Undeliverable, dials, heartbeats};
use crate::id::{LinkId, NodeId};
use crate::time::Instant;
use alloc::vec::Vec;
use core::cell::OnceCell;
use core::time::Duration;

/// If the driver calls this much later than requested, the process is assumed to have been suspended.
const SUSPENSION_THRESHOLD: Duration = Duration::from_millis(250);
/// Interval of anti-entropy exchanges and garbage collection.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between recomputations of the earliest deadline, and thus the most by which a deadline
/// can be missed. A recomputation takes microseconds with 64 members, which is too slow for every input.
const DEADLINE_PRECISION: Duration = Duration::from_millis(1);

/// Caches the time at which the driver must next call the engine.
#[derive(Debug)]
pub(super) struct Clock {
    /// The earliest deadline, and when it was computed.
    due: Instant,
    computed_at: Instant,
    /// Set if an input, command or output since `computed_at` may have made a deadline earlier.
    outdated: bool,
    housekeeping_at: Instant,
}

/// The next deadline of one peer.
struct PeerDeadline {
    at: Instant,
    /// The deadline stays valid until the peer's own record changes, or the neighbours are recomputed.
    is_cacheable: bool,
}

impl Clock {
    pub(super) fn new(now: Instant) -> Clock {
        Clock {
            due: Instant::NEVER,
            computed_at: Instant::ZERO,
            outdated: true,
            housekeeping_at: now + HOUSEKEEPING_INTERVAL,
        }
    }
}

impl Engine {
    /// Runs all timers that are due. Call this when the deadline of the last `Wait` has passed. Spurious
    /// calls are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.set_now(now);
        send_due_acks(&mut self.env, &mut self.events);
        if now >= self.env.gossip.view_check_at {
            view_sync::check_next_view(&mut self.env);
        }
        if now >= heartbeats::next_due(&self.env) {
            neighbours::close_idle(&mut self.env);
            self.settle();
            heartbeats::send(&mut self.env, &mut self.events);
        }
        // Heartbeats and acknowledgements are the frequent timers. Skip the rest unless one of them is due.
        if now < self.earliest_deadline() {
            return;
        }
        close_stalled_handshakes(&mut self.env);
        self.settle();
        self.evaluate_members();
        self.settle();
        self.rpc.expire_requests(&mut self.env);
        self.settle();
        self.events.conclude_due_repairs(&mut self.env);
        if matches!(self.env.stage, Member | Joining { .. }) {
            self.update_neighbours();
            self.dial_members();
            self.join.dial_seeds(&mut self.env);
        }
        self.events.graft_overdue(&mut self.env);
        if self.events.tree.is_announcement_due(now) {
            self.events.announce_positions(&mut self.env);
        }
        self.events.expire_detached(&mut self.env);
        self.events.check_lag(&mut self.env);
        // Tunnels come last, since they may depend on a link that was closed above.
        self.relay.expire_tunnels(&mut self.env);
        self.dial_relayed_due();
        self.settle();
        self.events.update_window(&mut self.env);
        if now >= self.clock.housekeeping_at {
            self.clock.housekeeping_at = now + HOUSEKEEPING_INTERVAL;
            if let Some(link) = self.events.sync_with_random_neighbour(&mut self.env) {
                self.relay_shapes_on(link);
            }
            self.clear_view_if_isolated_guest();
            if self.env.stage == Member {
                let unscheduled = self.detector.unscheduled_accused(&self.env);
                self.evaluate(unscheduled);
            }
            self.settle();
            self.forget_expired();
            neighbours::close_idle(&mut self.env);
            self.settle();
            let me = self.env.own_life();
            let relays = |link: &Link| link.flow.cursors.keys().any(|origin| *origin != me);
            self.events.forwards_events = self.env.links.values().any(relays);
        }
    }

    /// Advances the time for an input, command or output, and marks the cached deadline as stale.
    pub(super) fn set_now(&mut self, now: Instant) {
        self.clock.outdated = true;
        self.advance_time(now);
    }

    /// Advances the time, and detects whether the process was suspended.
    #[inline]
    pub(super) fn advance_time(&mut self, now: Instant) {
        self.env.now = now;
        if now >= self.clock.due + SUSPENSION_THRESHOLD {
            self.forgive_suspension(now.since(self.clock.due));
        }
    }

    /// Extends all timeouts by `late`, so that a suspension of this process is not blamed on its peers.
    #[cold]
    fn forgive_suspension(&mut self, late: Duration) {
        let now = self.env.now;
        for peer in self.env.peers.values_mut() {
            peer.any_link.forgive_suspension(late, now);
            peer.direct_link.forgive_suspension(late, now);
        }
        self.join.forgive_suspension(&self.env);
        self.relay.forgive_suspended_tunnels(&mut self.env, late);
        self.detector.evidence.forgive_suspension(late);
        self.events.forgive_suspension(&mut self.env, late);
        // After a long suspension, peers may have closed their links. Give them time to reconnect before
        // judging them.
        if late >= self.env.config.silent_after {
            self.detector.suspended_until = now + self.env.config.silent_after;
        }
        self.clock.due = now;
    }

    /// Garbage-collects members that departed long ago, and reports a gap if this node turns out to have
    /// missed events of such a member.
    fn forget_expired(&mut self) {
        for life in self.env.members.forget(self.env.now, self.env.config.forget_after) {
            self.untrack(life, Undeliverable::PeerDown);
            self.detector.evidence.forget(life.node);
        }
        self.relay.forget_paths(&mut self.env);
        self.events.forget_origins(&mut self.env);
        self.events.send_expired(&mut self.env);
        self.events.report_missed(&mut self.env);
    }

    /// Returns the time at which the driver must next call the engine.
    pub(super) fn next_wakeup(&mut self) -> Instant {
        let now = self.env.now;
        let again = self.clock.computed_at + DEADLINE_PRECISION;
        if now < again.min(self.clock.due) {
            // Schedule a recomputation only if something changed. Otherwise an idle node would wake up every
            // millisecond.
            return if self.clock.outdated { again.min(self.clock.due) } else { self.clock.due };
        }
        self.clock.due = self.next_deadline();
        self.clock.computed_at = now;
        self.clock.outdated = false;
        self.clock.due
    }

    /// Computes the earliest of all deadlines.
    fn next_deadline(&mut self) -> Instant {
        let earliest = self.earliest_deadline();
        // Use a single pass, since a node has up to 63 links.
        let links = self.env.links.values().map(|link| next_heartbeat_or_ack(&self.env, link));
        links
            .fold(earliest, Instant::min)
            .min(self.env.gossip.batch.next_flush())
            .min(self.env.gossip.view_check_at)
            .max(self.env.now)
    }

    /// Computes the earliest deadline, excluding heartbeats, acknowledgements and gossip.
    fn earliest_deadline(&mut self) -> Instant {
        let now = self.env.now;
        if self.env.stage == Left {
            return Instant::NEVER;
        }
        let peers = self.peers_deadline();
        // Links that are still dialling have no deadline here, because the driver times out dials.
        let links = self.env.links.values().filter_map(|link| link_timeout_at(&self.env, link));
        let earliest = links
            .min()
            .unwrap_or(Instant::NEVER)
            .min(peers)
            .min(self.join.next_seed_dial(&self.env))
            .min(self.clock.housekeeping_at)
            .min(self.detector.next_evaluation())
            .min(self.events.next_conclusion(&self.env))
            .min(self.relay.next_tunnel_expiry(&self.env))
            .min(self.events.tree.next_deadline())
            .min(self.events.open_streams.next_due(now));
        if self.env.stage == Member && self.env.neighbours_outdated() {
            return now;
        }
        earliest.max(now)
    }

    /// Returns a lower bound of the earliest deadline of all peers.
    fn peers_deadline(&mut self) -> Instant {
        let (mut changed, mut due) = self.env.peers.take_changed(self.env.now);
        let in_progress = OnceCell::new();
        let mut earliest = Instant::NEVER;
        // The deadlines of peers that are healthy or need no link are merged into the cached deadline. The
        // other peers stay in `changed`, so their deadlines are recomputed every time.
        changed.retain(|node| {
            let Some(peer) = self.env.peers.get(node) else { return false };
            let PeerDeadline { at, is_cacheable } = self.peer_deadline(*node, peer, &in_progress);
            let until = if is_cacheable { &mut due } else { &mut earliest };
            *until = at.min(*until);
            !is_cacheable
        });
        self.env.peers.cache_deadline(changed, due);
        earliest.min(due)
    }

    /// Returns the next deadline of a peer.
    ///
    /// `in_progress` lazily holds the dials in progress, which are needed only for unhealthy peers.
    fn peer_deadline(&self, node: NodeId, peer: &Peer, in_progress: &OnceCell<Vec<NodeId>>) -> PeerDeadline {
        let env = &self.env;
        let requests = peer.session.next_deadline().unwrap_or(Instant::NEVER);
        if env.stage != Member {
            return PeerDeadline { at: requests, is_cacheable: false };
        }
        let blocking = peer.exclusion.blocking_since;
        let slow = blocking.map_or(Instant::NEVER, |since| since + env.config.slow_after);
        if let Some(silence) = env.healthy_until(peer) {
            return PeerDeadline { at: requests.min(slow).min(silence), is_cacheable: true };
        }
        let alive = env.members.alive(node).is_some();
        // In a large cluster, most records are those of former neighbours, which are neither observed nor
        // dialled. Such a peer needs a link again only after its record or the view has changed, and both
        // invalidate its cached deadline.
        if alive && !env.needs_link(node, peer) {
            return PeerDeadline { at: requests.min(slow), is_cacheable: true };
        }
        let silence = if alive { self.detector.next_observation(env, node, peer) } else { Instant::NEVER };
        let in_progress = in_progress.get_or_init(|| dials::dials_in_progress(env));
        let dial = dials::member_next_dial(env, node, peer, in_progress);
        let at = requests.min(slow).min(silence).min(dial).min(self.relay.next_dial(env, node, peer));
        PeerDeadline { at, is_cacheable: false }
    }
}

fn close_stalled_handshakes(env: &mut Env) {
    let late = |link: &&Link| link_timeout_at(env, link).is_some_and(|at| env.now >= at);
    let links: Vec<LinkId> = env.links.values().filter(late).map(|link| link.id).collect();
    for link in links {
        env.counters.handshake_timeouts += 1;
        env.close(link, CloseReason::HandshakeTimeout);
    }
}

/// Returns the time at which a link times out, either because its handshake has not completed or, while this
/// node is joining, because the member that admits it has gone silent.
#[inline]
fn link_timeout_at(env: &Env, link: &Link) -> Option<Instant> {
    match link.phase {
        Phase::Active(sponsor) if env.is_joining() => sponsor_silent_at(env, sponsor.node),
        Phase::Dialling | Phase::Active(_) => None,
        Phase::Handshake | Phase::Identified(_) => Some(handshake_deadline(env, link)),
    }
}

// Out of line, to keep `link_timeout_at` small enough to be inlined into the loop over all links.
#[cold]
fn sponsor_silent_at(env: &Env, sponsor: NodeId) -> Option<Instant> {
    env.peers.get(&sponsor).map(|peer| peer.any_link.silent_at(env.config.handshake))
}

/// Returns the deadline of a link's handshake.
///
/// A link that checks for another process with this node's id times out after at most `silent_after`, like a
/// silent member.
fn handshake_deadline(env: &Env, link: &Link) -> Instant {
    let duplicate = matches!(link.purpose, Some(DialPurpose::Duplicate { .. }));
    let time =
        if duplicate { env.config.silent_after.min(env.config.handshake) } else { env.config.handshake };
    link.since + time
}

/// Returns the time at which a link is due for its next heartbeat or standalone acknowledgement.
fn next_heartbeat_or_ack(env: &Env, link: &Link) -> Instant {
    let heartbeat = if link.is_active() { link.next_heartbeat(env.config.heartbeat) } else { Instant::NEVER };
    AckKind::ALL.into_iter().map(|kind| link.acks.due(kind)).fold(heartbeat, Instant::min)
}

/// Sends the acknowledgements that are due.
///
/// Once an acknowledgement of one kind (calls or events) is due on any link, the pending ones of that kind
/// are sent on all links. One timer therefore serves all links.
fn send_due_acks(env: &mut Env, events: &mut EventDelivery) {
    for kind in AckKind::ALL {
        if env.now < next_ack(env, kind) {
            continue;
        }
        let with_pending_acks = env.links.values().filter(|link| link.acks.due(kind) != Instant::NEVER);
        let with_pending_acks: Vec<LinkId> = with_pending_acks.map(|link| link.id).collect();
        with_pending_acks.into_iter().for_each(|link| events.ack_now(env, link));
    }
}

/// Returns the time at which the next standalone acknowledgement of this kind is due.
fn next_ack(env: &Env, kind: AckKind) -> Instant {
    env.links.values().map(|link| link.acks.due(kind)).min().unwrap_or(Instant::NEVER)
}

#[cfg(test)]
mod tests {
    use crate::config::Config;
    use crate::engine::env::Env;
    use crate::engine::env::linked::life;
    use crate::engine::{Engine, Me, Output, RequestArgs};
    use crate::time::Instant;
    use core::cell::OnceCell;
    use core::time::Duration;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn engine(now: Instant) -> Engine {
        let address = ([127, 0, 0, 1], 1).into();
        let kind = "idle".into();
        Engine::new(now, Config::default(), Me { life: life(1), address, kind, info: bytes::Bytes::new() }, 1)
    }

    proptest! {
        #[test]
        fn cached_peer_deadline_is_never_later_than_the_exact_one(steps in vec((0..5_u8, 2..5_u64, 0..3000_u64), 0..60)) {
            let mut engine = engine(Instant::ZERO);
            engine.env = Env::linked_to(3, Config::default());
            for (kind, peer, millis) in steps {
                let peer = life(peer);
                let time = Duration::from_millis(millis);
                match kind {
                    0 | 1 => engine.env.advance(time, &[]),
                    2 => engine.env.simulate_frame_from(peer),
                    3 => {
                        let args = RequestArgs::new(0, b"", time);
                        prop_assert!(engine.rpc.request(&mut engine.env, peer.node, args, false).is_ok());
                    }
                    _ => {
                        let now = engine.env.now;
                        let peer = engine.env.peers.get_mut(&peer.node).unwrap();
                        peer.exclusion.blocking_since.get_or_insert(now);
                    }
                }
                let known = engine.peers_deadline();
                let in_progress = OnceCell::new();
                let peers = engine.env.peers.iter();
                let exact = peers.map(|(node, peer)| engine.peer_deadline(*node, peer, &in_progress).at).min().unwrap();
                prop_assert!(known == exact || (engine.env.now < known && known < exact));
            }
        }
    }

    #[test]
    fn former_neighbour_is_not_revisited_until_it_fails() {
        let mut engine = engine(Instant::ZERO);
        engine.env = Env::linked_to(100, Config::default());
        let now = engine.env.now;
        let mut nodes = (2..=101).map(|number| life(number).node);
        let former = nodes.find(|node| !engine.env.is_neighbour(*node)).unwrap();
        engine.env.peers.get_mut(&former).unwrap().link = None;
        assert!(engine.peers_deadline() > now);
        assert_eq!(engine.env.peers.take_changed(now).0, []);

        engine.env.members.fail(former, now).unwrap();
        engine.update_neighbours();
        assert!(engine.env.peers.take_changed(now).0.contains(&former));
    }

    #[test]
    fn idle_node_rarely_wakes_up_even_when_polled_repeatedly() {
        let mut now = Instant::ZERO + Duration::from_secs(1);
        let end = now + Duration::from_secs(3600);
        let mut calls = 0;
        let mut engine = engine(now);
        engine.join(now, 0, false);
        while now < end {
            engine.handle_timeout(now);
            // A driver polls once more before it sleeps.
            let mut waits =
                core::iter::from_fn(|| Some(engine.poll_output(now))).filter_map(|output| match output {
                    Output::Wait(until) => Some(until),
                    _ => None,
                });
            (now, calls) = (waits.nth(1).unwrap().max(now), calls + 1);
        }
        assert!(calls < 1000, "{calls} calls in an hour");
    }
}
