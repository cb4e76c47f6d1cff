//! Turns this node's own observations of its neighbours into reports.

use super::{Detector, broadcast_own_reports};
use crate::claim::Sight;
use crate::engine::env::Env;
use crate::engine::env::peer::Peer;
use crate::id::NodeId;
use crate::member::Health;
use crate::time::Instant;
use alloc::vec::Vec;

/// Interval, in grace periods, at which an observer repeats its `Ok` report about an accused member. Each
/// report is valid for three grace periods.
pub(crate) const OK_INTERVAL: u32 = 2;

impl Detector {
    /// Gossips a report about every neighbour whose reachability has changed. Returns the accused members
    /// that are due for evaluation.
    pub(crate) fn report_changes(&mut self, env: &mut Env) -> Vec<NodeId> {
        let now = env.now;
        let me = env.own_life();
        let mut new_reports = Vec::new();
        let seen = |(node, peer): (&NodeId, &Peer)| {
            Some((*node, self.changed_observation(env, *node, peer, OK_INTERVAL)?))
        };
        let mut sights: Vec<(NodeId, Sight)> = env.peers.iter().filter_map(seen).collect();
        if sights.iter().any(|(_, sight)| *sight == Sight::Ok) {
            // A report is being sent anyway, so batch it with the other `Ok` reports that are due soon.
            let more = |(node, peer): (&NodeId, &Peer)| {
                Some((*node, self.changed_observation(env, *node, peer, OK_INTERVAL / 2)?))
            };
            sights = env.peers.iter().filter_map(more).collect();
        }
        for (node, sight) in sights {
            let claim = env.members.alive(node).expect("observations exist only for members of the view");
            new_reports.push(self.evidence.report(now, me, claim, sight));
            if sight == Sight::Lost {
                self.evidence.explain_loss(me.node, node, env.peers[&node].direct_link.loss(now));
            }
            self.accused.insert(node, now);
        }
        broadcast_own_reports(env, new_reports);
        self.accused.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect()
    }

    /// Schedules an `Ok` report, if one is needed, after a frame from an accused member arrived on a direct
    /// link.
    pub(crate) fn on_frame_from_accused(&mut self, env: &mut Env, node: NodeId) {
        let now = env.now;
        let Some(peer) = env.peers.get(&node) else { return };
        if now >= self.suspended_until
            && self.changed_observation(env, node, peer, OK_INTERVAL) == Some(Sight::Ok)
        {
            self.schedule_evaluation(node, now);
        }
    }

    /// Returns what this node must report about a member now, if anything. `Ok` is repeated every `interval`
    /// grace periods.
    fn changed_observation(&self, env: &Env, node: NodeId, peer: &Peer, interval: u32) -> Option<Sight> {
        let now = env.now;
        let silent = peer.direct_link.health(now, &env.config) == Health::Silent;
        if silent && !env.is_neighbour(node) {
            // Only neighbours are expected to send heartbeats.
            return None;
        }
        if !silent && !self.accused.contains_key(&node) {
            // The common case: healthy and not accused.
            return None;
        }
        let claim = env.members.alive(node)?;
        let me = env.own_life().node;
        let reported = self.evidence.observation(me, claim);
        let heard = peer.direct_link.heard_at();
        if !silent {
            let heard = heard?;
            // Withdraw our own accusation if a frame has arrived since.
            let accused = reported.filter(|(sight, at)| *sight != Sight::Ok && heard > *at);
            let observes = || self.is_observer(env, node);
            let is_needed = || self.evidence.should_report_ok(now, claim, me, observes, (heard, interval));
            return (accused.is_some() || is_needed()).then_some(Sight::Ok);
        }
        let is_new = reported.is_none_or(|(sight, _)| sight == Sight::Ok);
        let due = is_new && now >= self.may_accuse_from(env, node) && self.is_observer(env, node);
        // If the member refuted an accusation after we last heard from it, it is alive but unreachable from
        // here. Reporting `Undialable` lets a substitute observer take over.
        let refuted_at = self.evidence.refuted_at(node).unwrap_or(Instant::ZERO);
        let reached = heard.is_some_and(|at| at >= refuted_at);
        due.then_some(if reached { Sight::Lost } else { Sight::Undialable })
    }

    /// Returns the time at which this node may next have to report about a member, assuming that no frame
    /// arrives.
    pub(crate) fn next_observation(&self, env: &Env, node: NodeId, peer: &Peer) -> Instant {
        let now = env.now;
        if !env.is_neighbour(node) {
            return Instant::NEVER;
        }
        if peer.direct_link.health(now, &env.config) != Health::Silent {
            return peer.direct_link.deadline(now, &env.config);
        }
        let reported =
            env.members.alive(node).and_then(|claim| self.evidence.observation(env.own_life().node, claim));
        let is_new = reported.is_none_or(|(sight, _)| sight == Sight::Ok);
        let due = self.may_accuse_from(env, node).max(self.suspended_until);
        if is_new && self.is_observer(env, node) { due } else { Instant::NEVER }
    }

    /// Returns the time from which a member may be accused again, which is `silent_after` after its last
    /// refutation.
    fn may_accuse_from(&self, env: &Env, node: NodeId) -> Instant {
        self.evidence.refuted_at(node).map_or(Instant::ZERO, |at| at + env.config.silent_after)
    }

    /// Returns whether this node observes `subject`, either as a regular observer or as a substitute.
    fn is_observer(&self, env: &Env, subject: NodeId) -> bool {
        let instead = || self.substitutes(env, subject).is_some_and(|fit| fit.contains(&env.own_life().node));
        // In a large cluster, rely on the recorded role. Computing substitutes for every neighbour would be
        // slow after a large partition.
        let may_substitute = env.is_mesh() || env.neighbours.substitute_for.contains(&subject);
        env.is_observer_by_view(subject) || (may_substitute && instead())
    }
}
