//! Flap damping: a member that fails repeatedly must stay reachable for a while before it is readmitted.
//!
//! Without damping, every flap of one bad link would change the view on every node. Failures caused by a
//! partition or by this node's own network are not held against the member.

use super::Detector;
use crate::claim::Claim;
use crate::engine::env::Env;
use crate::engine::env::peer::Peer;
use crate::id::{Life, LinkId, NodeId};
use crate::member::rings::OBSERVERS;
use crate::member::{Health, Known, State, What};
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// The failure count is reset if a member's previous failure was at least this long ago.
const FLAP_WINDOW: Duration = Duration::from_secs(600);
/// Maximum required uptime, as a multiple of `steady_after`.
const MAX_UPTIME_FACTOR: u32 = 10;
/// Failures within this time of each other count as simultaneous.
const SIMULTANEITY_WINDOW: Duration = Duration::from_secs(5);
/// Number of grace periods that this node waits before it reports the removal of a damped member again.
const REPORT_AGAIN_AFTER: u32 = 10;
/// Maximum interval between the dials that probe a damped member.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(4);

/// A member's recent failures as seen by this node, and its uptime since the last one.
#[derive(Debug)]
pub(crate) struct FlapRecord {
    count: u32,
    /// Whether the last failure is included in `count`.
    last_is_counted: bool,
    at: Instant,
    /// The first and the latest probe of the current streak of successful probes.
    reachable: Option<(Instant, Instant)>,
    /// The last probe has not been answered yet.
    probe_pending: bool,
    /// The member has been sent the list of other members that failed while it was out of the view.
    notified: bool,
}

impl FlapRecord {
    /// Returns the time since which the member has answered every probe. Returns `None` if there have been no
    /// recent probes, since the member may then have been down unnoticed.
    fn reachable_since(&self, now: Instant) -> Option<Instant> {
        self.reachable.filter(|(_, last)| now.since(*last) < PROBE_INTERVAL * 3).map(|(since, _)| since)
    }
}

impl Detector {
    /// Records that this node has removed a member as failed.
    pub(crate) fn record_failure(&mut self, env: &Env, node: NodeId) {
        let now = env.now;
        let recent = |at: Instant| now.since(at) < FLAP_WINDOW;
        let before = match self.flaps.get(&node) {
            Some(flaps) if recent(flaps.at) => flaps.count,
            Some(_) => 0,
            // If the member recently refuted an accusation, other nodes must have lost contact with it. That
            // counts as one earlier failure.
            None => {
                let refuted = self.evidence.refuted_at(node).filter(|at| recent(*at));
                refuted.is_some_and(|at| !self.is_mass_refutation(env, at)).into()
            }
        };
        // Do not blame the member if this node has lost many neighbours at once.
        let last_is_counted = !suspects_local_fault(env, node);
        let count = before + u32::from(last_is_counted);
        let flaps = FlapRecord {
            count,
            last_is_counted,
            at: now,
            reachable: None,
            probe_pending: false,
            notified: false,
        };
        self.flaps.insert(node, flaps);
    }

    /// Returns the members that failed while `peer` was out of the view. The peer may never have heard of
    /// those members, and would then not retain events for them.
    pub(crate) fn take_failures_missed_by(&mut self, env: &Env, peer: NodeId) -> Vec<Claim> {
        let flaps = self.flaps.get_mut(&peer).filter(|_| env.is_mesh());
        let Some(flaps) = flaps.filter(|flaps| !flaps.notified) else { return Vec::new() };
        flaps.notified = true;
        let late = |known: &&Known| matches!(known.state, State::Down(at) if at >= flaps.at);
        env.members.down().filter(late).map(|known| known.claim.clone()).collect()
    }

    /// Returns whether more than an eighth of the members refuted an accusation around `when` or later. That
    /// suggests that the accusing node was the one with the network problem.
    fn is_mass_refutation(&self, env: &Env, when: Instant) -> bool {
        let refuted = self.evidence.refuted_since(when - SIMULTANEITY_WINDOW);
        (refuted - 1) * 8 >= env.members.count()
    }

    /// Returns how long a failed member must be reachable before it is readmitted. This is zero unless it is
    /// flapping.
    pub(crate) fn required_uptime(&self, env: &Env, node: NodeId) -> Duration {
        let flaps = self.flaps.get(&node).filter(|flaps| flaps.count > 1);
        let out = env.members.alive(node).is_none();
        let Some(flaps) = flaps.filter(|flaps| out && !self.is_exempt_from_damping(env, flaps.at)) else {
            return Duration::ZERO;
        };
        // Exponential backoff, starting at `steady_after` for the second failure.
        env.config.steady_after * (1 << (flaps.count - 2).min(4)).min(MAX_UPTIME_FACTOR)
    }

    /// Returns whether a failure at `when` is exempt from damping.
    ///
    /// A failure is exempt if more than an eighth of the members failed at the same time, which indicates a
    /// partition or a local fault. Clusters of up to nine members are never damped, because a view change
    /// affects few nodes.
    fn is_exempt_from_damping(&self, env: &Env, when: Instant) -> bool {
        let near = |other: &&FlapRecord| other.at.since(when).max(when.since(other.at)) < SIMULTANEITY_WINDOW;
        let failed = self.flaps.values().filter(near).count();
        // Members that failed long ago do not count towards the cluster size.
        let all = env.members.count() + failed;
        all <= OBSERVERS + 1 || (failed - 1) * 8 >= all
    }

    /// Records a dial of a failed member. If the previous probe went unanswered, the member's uptime is
    /// reset.
    pub(crate) fn on_probe_sent(&mut self, node: NodeId) {
        let Some(flaps) = self.flaps.get_mut(&node) else { return };
        if core::mem::replace(&mut flaps.probe_pending, true) {
            flaps.reachable = None;
        }
    }

    /// Records a peer's `Hello` as a sign of reachability. Returns `false` if the peer is still damped.
    pub(crate) fn check_readmission(&mut self, env: &Env, link: LinkId, life: Life) -> bool {
        // A restarted process starts with a clean record.
        if env.peers.get(&life.node).is_none_or(|peer| peer.life != life) {
            return true;
        }
        self.on_probe_response(env, link, life.node);
        self.may_readmit(env, life.node)
    }

    /// Records that a damped member answered a probe. Only direct links dialled by this node count.
    ///
    /// A refusal counts as an answer. Otherwise two nodes that damp each other would wait forever.
    pub(crate) fn on_probe_response(&mut self, env: &Env, link: LinkId, node: NodeId) {
        let now = env.now;
        let wait = self.required_uptime(env, node);
        let asked = env.links.get(&link).is_some_and(|link| link.dialled && !link.relayed);
        let Some(flaps) = self.flaps.get_mut(&node).filter(|_| asked && !wait.is_zero()) else { return };
        flaps.probe_pending = false;
        let steady = flaps.reachable_since(now);
        flaps.reachable = Some((steady.unwrap_or(now), now));
        if steady.is_none() {
            self.evidence.note(now, node, What::Waits(wait));
        }
    }

    /// Returns whether a failed member may be readmitted through a link to it.
    ///
    /// A node that probes the member decides by the uptime that it has measured. Every other node waits until
    /// a probing node has readmitted the member, or until the maximum damping period is over.
    pub(crate) fn may_readmit(&self, env: &Env, node: NodeId) -> bool {
        self.has_proven_uptime(env, node, env.config.steady_after * MAX_UPTIME_FACTOR)
    }

    /// Returns whether a failed member may be readmitted because it is in other nodes' views.
    ///
    /// Nodes that probe the member rely on their probes instead. Otherwise a single node that can reach the
    /// member would bring it back, only for it to fail again.
    pub(crate) fn may_readmit_by_gossip(&self, env: &Env, node: NodeId) -> bool {
        self.has_proven_uptime(env, node, self.required_uptime(env, node))
    }

    /// Returns whether it is useful to report a member's removal.
    ///
    /// It is useful if the member would be readmitted after refuting the report, or if the lack of a
    /// refutation would show other nodes that the member is dead.
    pub(crate) fn is_worth_reporting(&self, env: &Env, node: NodeId) -> bool {
        let long_out = |flaps: &FlapRecord| env.now.since(flaps.at) >= self.required_uptime(env, node);
        self.may_readmit_by_gossip(env, node)
            || (!env.is_mesh() && self.flaps.get(&node).is_none_or(long_out))
    }

    /// Returns whether this node recently reported a member that is still damped. Used for rate limiting,
    /// since every report and every refutation is gossiped to all nodes.
    pub(crate) fn was_recently_reported(&self, env: &Env, node: NodeId) -> bool {
        let reported_at = self.evidence.reported_at(env.own_life().node, node);
        let just = |at: Instant| env.now < at + env.config.grace * REPORT_AGAIN_AFTER;
        !self.may_readmit_by_gossip(env, node) && reported_at.is_some_and(just)
    }

    /// Returns whether a failed member has been reachable for long enough, or has been out of the view for
    /// long enough.
    ///
    /// The required time out of the view is `unseen` if this node does not probe the member, and the maximum
    /// damping period if it does. Time out of the view must suffice eventually, because the member may be
    /// reachable from every node but this one.
    fn has_proven_uptime(&self, env: &Env, node: NodeId, unseen: Duration) -> bool {
        let now = env.now;
        let wait = self.required_uptime(env, node);
        let Some(flaps) = self.flaps.get(&node).filter(|_| !wait.is_zero()) else { return true };
        let longest = env.config.steady_after * MAX_UPTIME_FACTOR;
        let enough = if env.is_responsible_for(node) { longest } else { unseen };
        let steady = flaps.reachable_since(now).is_some_and(|since| now.since(since) >= wait);
        steady || now.since(flaps.at) >= enough
    }

    /// Removes the last failure from a returning member's count if it was part of a mass failure.
    pub(crate) fn forgive_mass_failure(&mut self, env: &Env, node: NodeId) {
        let was_mass_failure =
            self.flaps.get(&node).is_some_and(|flaps| self.is_exempt_from_damping(env, flaps.at));
        if let Some(flaps) = self.flaps.get_mut(&node).filter(|_| was_mass_failure) {
            // Clearing `last_is_counted` makes this idempotent, which matters because it runs for every new
            // link to the member.
            flaps.count -= u32::from(core::mem::take(&mut flaps.last_is_counted));
        }
    }
}

/// Returns whether more than an eighth of the other neighbours recently went silent, which points to a fault
/// in this node's own network.
fn suspects_local_fault(env: &Env, except: NodeId) -> bool {
    let now = env.now;
    let others = |(node, _): &(&NodeId, &Peer)| **node != except && env.members.alive(**node).is_some();
    let near = || env.peers.iter().filter(others).filter(|(node, _)| env.is_neighbour(**node));
    let silent = |peer: &Peer| peer.direct_link.health(now, &env.config) == Health::Silent;
    let lately = |peer: &Peer| now < peer.direct_link.silent_at(FLAP_WINDOW);
    near().filter(|(_, peer)| silent(peer) && lately(peer)).count() * 8 > near().count()
}
