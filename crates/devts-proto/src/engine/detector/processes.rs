//! Failure detection for nodes that share a process, which is recognised by their common address.
//!
//! A member is removed immediately only if all its observers have lost it. The observers in its own process
//! crash with it and never report, and neither do those in a process that is killed at the same time. Without
//! the rules here, every such crash would take one or two grace periods.

use super::Detector;
use crate::claim::Claim;
use crate::engine::env::Env;
use crate::id::NodeId;
use crate::member::{Rule, Tally};
use crate::sorted::SortedSet;
use crate::time::Instant;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// The most recent immediate removal of a member at some address.
#[derive(Debug)]
pub(super) struct Crash {
    /// The verdict extends to other members at the address until this time.
    until: Instant,
    tally: Tally,
}

/// A member behind a firewall that rejects connections refuses every dial, but has a tunnel.
fn is_confirmed_gone(env: &Env, node: NodeId) -> bool {
    env.peers.get(&node).is_some_and(|peer| peer.link.is_none() && peer.direct_link.is_confirmed_gone())
}

impl Detector {
    /// Returns the observers of `subject` whose reports an immediate removal can do without: those in its own
    /// process, and those whose own process is gone too.
    ///
    /// The removal of another crashed process reassigns observers. A new observer that has already removed
    /// `subject` never reports it, so new observers are not awaited either.
    pub(super) fn excused_observers(&self, env: &Env, subject: &Claim, observers: &[NodeId]) -> Vec<NodeId> {
        // If this node is in that process, the process has evidently not crashed.
        if env.members.me().address == subject.address {
            return Vec::new();
        }
        // In a mass failure, verdicts that come early would only add view changes.
        let is_subject_gone = self.batch_at.is_none() && is_confirmed_gone(env, subject.life.node);
        let has_crashed = |member: &Claim| {
            member.address == subject.address || (is_subject_gone && is_confirmed_gone(env, member.life.node))
        };
        let are_reassigned = is_subject_gone && self.crashes.values().any(|crash| env.now < crash.until);
        let has_reported =
            |observer: &Claim| self.evidence.observation(observer.life.node, subject).is_some();
        let is_excused =
            |observer: &&Claim| has_crashed(observer) || (are_reassigned && !has_reported(observer));
        let observers = observers.iter().filter_map(|node| env.members.alive(*node));
        let (excused, awaited): (Vec<&Claim>, Vec<&Claim>) = observers.partition(is_excused);
        if excused.is_empty() {
            return Vec::new();
        }
        // One broken connection between two machines must not remove a member that a third machine still
        // hears.
        let observing: SortedSet<SocketAddr> = awaited.iter().map(|observer| observer.address).collect();
        let mut members = env.members.others().chain([env.members.me()]).filter(|member| !member.is_guest());
        let is_no_third = |member: &Claim| has_crashed(member) || observing.contains(&member.address);
        let suffices = observing.len() >= 2 || members.all(is_no_third);
        if suffices { excused.iter().map(|observer| observer.life.node).collect() } else { Vec::new() }
    }

    /// Records that `member` is removed immediately, and schedules the other members of its process.
    ///
    /// Each removal reassigns observers, and members remove the nodes of a process in different orders. Some
    /// members would therefore wait a grace period for the reports about the remaining nodes.
    pub(super) fn record_crash(&mut self, env: &Env, member: &Claim, tally: &Tally) {
        let address = member.address;
        self.crashes.retain(|_, crash| env.now < crash.until);
        self.crashes.insert(address, Crash { until: env.now + env.config.grace, tally: tally.clone() });
        for sibling in
            env.members.others().filter(|other| other.address == address && other.life != member.life)
        {
            self.schedule_if_crashed(env, sibling.life.node);
        }
        self.schedule_gone_members(env);
    }

    /// Schedules the evaluations whose result may have changed because `node` has refused a dial.
    pub(crate) fn on_refused_dial(&mut self, env: &Env, node: NodeId) {
        self.schedule_if_crashed(env, node);
        if is_confirmed_gone(env, node) {
            self.schedule_gone_members(env);
        }
    }

    /// Schedules the accused members that are gone, because their verdicts may have been waiting for the
    /// reports of a member that has crashed too.
    pub(super) fn schedule_gone_members(&mut self, env: &Env) {
        if self.batch_at.is_some() {
            return; // during a mass failure, the verdicts wait for their batch anyway
        }
        let is_gone = |node: NodeId| is_confirmed_gone(env, node) && env.members.alive(node).is_some();
        let gone = self.accused.iter_mut().filter(|(accused, _)| is_gone(**accused));
        gone.for_each(|(_, due)| *due = env.now.min(*due));
    }

    /// Schedules an evaluation of `node` if its process is now known to have crashed.
    fn schedule_if_crashed(&mut self, env: &Env, node: NodeId) {
        if env.members.alive(node).is_some_and(|member| self.crash_verdict(env, member).is_some()) {
            self.schedule_evaluation(node, env.now);
        }
    }

    /// Returns a verdict if another member at the address of `member` has just crashed, and the shared port
    /// has refused this node's own dial of `member`. If a tunnel reaches `member`, the refusal came from a
    /// firewall instead.
    pub(super) fn crash_verdict(&self, env: &Env, member: &Claim) -> Option<(Rule, Tally)> {
        let crash = self.crashes.get(&member.address).filter(|crash| env.now < crash.until)?;
        let peer = env.peers.get(&member.life.node)?;
        let is_gone = peer.link.is_none() && peer.direct_link.is_gone();
        is_gone.then(|| (Rule::MostLost, crash.tally.clone()))
    }
}
