//! Failure detection for nodes that share a process, which is recognised by their common address.
//!
//! A member is removed immediately only if all its observers have lost it. The observers in its own process
//! crash with it and never report, so without the rules here every crash would take a grace period.

use super::Detector;
use crate::claim::Claim;
use crate::engine::env::Env;
use crate::id::NodeId;
use crate::member::{Rule, Tally};
use crate::time::Instant;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// The most recent immediate removal of a member.
#[derive(Debug)]
pub(super) struct Crash {
    address: SocketAddr,
    /// The verdict extends to other members at the address until this time.
    until: Instant,
    tally: Tally,
}

/// Returns the observers in `subject`'s own process, if an immediate removal can do without their reports.
pub(super) fn excused_observers(env: &Env, subject: &Claim, observers: &[NodeId]) -> Vec<NodeId> {
    let address_of = |node: &NodeId| env.members.alive(*node).map(|member| member.address);
    let siblings: Vec<NodeId> =
        observers.iter().copied().filter(|observer| address_of(observer) == Some(subject.address)).collect();
    // If this node is in that process, the process has evidently not crashed.
    if siblings.is_empty() || env.members.me().address == subject.address {
        return Vec::new();
    }
    // One broken connection between two machines must not remove a member that a third machine still hears.
    let is_elsewhere = |address: &SocketAddr| *address != subject.address;
    let observing: BTreeSet<SocketAddr> =
        observers.iter().filter_map(address_of).filter(is_elsewhere).collect();
    let mut addresses = env
        .members
        .others()
        .chain([env.members.me()])
        .filter(|member| !member.is_guest())
        .map(|member| member.address);
    let has_no_third = addresses.all(|address| address == subject.address || observing.contains(&address));
    if observing.len() >= 2 || has_no_third { siblings } else { Vec::new() }
}

impl Detector {
    /// Records that `member` is removed immediately, and schedules the other members of its process.
    ///
    /// Each removal reassigns observers, and members remove the nodes of a process in different orders. Some
    /// members would therefore wait a grace period for the reports about the remaining nodes.
    pub(super) fn record_crash(&mut self, env: &Env, member: &Claim, tally: &Tally) {
        let address = member.address;
        self.last_crash = Some(Crash { address, until: env.now + env.config.grace, tally: tally.clone() });
        for sibling in
            env.members.others().filter(|other| other.address == address && other.life != member.life)
        {
            self.evaluate_if_crashed(env, sibling.life.node);
        }
    }

    /// Schedules an evaluation of `node` if its process is now known to have crashed.
    pub(crate) fn evaluate_if_crashed(&mut self, env: &Env, node: NodeId) {
        if env.members.alive(node).is_some_and(|member| self.crash_verdict(env, member).is_some()) {
            self.evaluate_by(node, env.now);
        }
    }

    /// Returns a verdict if another member at the address of `member` has just crashed, and the shared port
    /// has refused this node's own dial of `member`.
    pub(super) fn crash_verdict(&self, env: &Env, member: &Claim) -> Option<(Rule, Tally)> {
        let crash = self
            .last_crash
            .as_ref()
            .filter(|crash| crash.address == member.address && env.now < crash.until)?;
        let is_refused = env.peers.get(&member.life.node)?.direct_link.is_gone();
        is_refused.then(|| (Rule::MostLost, crash.tally.clone()))
    }
}
