//! Stops a node that can reach only a minority of its kind, as its [`MinorityRule`] demands.

use super::Driver;
use crate::api::handle::StopError;
use crate::config::MinorityRule;
use crate::message::record::Holding;
use crate::node_core::Cause;
use devts_proto::Instant;
use devts_proto::engine::{ChangeKind, MemberChange};
use devts_proto::member::State;
use log::Level;
use std::time::Duration;

/// The lower bound for `minority_timeout`. A founder has no majority until the other nodes have joined.
const LEAST_MINORITY_TIMEOUT: Duration = Duration::from_secs(1);
/// The smallest number of nodes of which one can fail without taking the majority with it.
const LEAST_SIZE: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Minority {
    since: Option<Instant>,
    /// How many nodes of this kind have run at the same time, up to `expect`, without those that have left
    /// gracefully. All nodes of a process share `expect`, so a kind may have fewer nodes than that.
    size: usize,
}

impl Driver {
    /// Determines the size of the kind at the join. A process that a node of another kind admits on the
    /// minority side knows of the majority only as failed members, and must not serve.
    pub(super) fn note_size_at_join(&mut self, now: Instant) {
        if self.core.minority_rule != MinorityRule::StopIfLost {
            return;
        }
        let expected = self.core.config.engine.expect;
        // A node without data has replaced the failed members, or cannot start without them anyway.
        let has_data = self.core.founding.holding() == Holding::Data;
        let peers = if has_data { self.count_concurrent_peers(now) } else { 0 };
        self.minority.size = self.count_own_kind(expected).max(peers + 1).min(expected);
        self.stop_in_minority(now);
    }

    /// Returns how many of the running and failed nodes of this kind have run at the same time. Members also
    /// remember the predecessors of a node whose disk has been replaced, which have run one after another.
    fn count_concurrent_peers(&self, now: Instant) -> usize {
        let wall = self.core.runtime.wall();
        let peers = self.engine.known().filter(|known| known.claim.kind == self.core.kind);
        let lifetimes = peers.filter_map(|known| {
            let ended = match known.state {
                State::Alive => Duration::MAX,
                State::Down(removed) => wall.saturating_sub(now.since(removed) + known.out_before),
                State::Left(_) => return None,
            };
            Some(Duration::from_micros(known.claim.life.boot)..ended)
        });
        let lifetimes = Vec::from_iter(lifetimes);
        // A replacement can start before the failure of its predecessor has been detected.
        let least_overlap = self.core.config.engine.silent_after * 3;
        let count_running = |at: Duration| {
            lifetimes.iter().filter(|life| life.start <= at && at + least_overlap <= life.end).count()
        };
        lifetimes.iter().map(|life| count_running(life.start)).max().unwrap_or(0)
    }

    pub(super) fn update_size(&mut self, change: &MemberChange) {
        if self.core.minority_rule != MinorityRule::StopIfLost || change.member.kind != self.core.kind {
            return;
        }
        let size = self.minority.size.saturating_sub(usize::from(change.kind == ChangeKind::Left));
        // A deployment may start the successor first, and the departure then leaves no vacancy.
        self.minority.size = size.max(self.count_own_kind(self.core.config.engine.expect));
    }

    /// Stops a node that has been without a majority for too long. Called about once per second.
    pub(super) fn stop_in_minority(&mut self, now: Instant) {
        let majority = self.required_members();
        let members = self.count_own_kind(majority);
        let is_in_minority = members < majority;
        if self.core.minority_rule == MinorityRule::StopIfLost {
            self.core.condition.set_in_minority(is_in_minority);
        }
        if !is_in_minority {
            if self.minority.since.take().is_some() {
                self.engine.admit_joiners(true);
            }
            return;
        }
        let core = &self.core;
        let since = *self.minority.since.get_or_insert(now);
        let timeout = core.config.minority_timeout.max(LEAST_MINORITY_TIMEOUT);
        // A node in a minority admits joiners only during the first half of its timeout. Otherwise the
        // minority could stay alive forever, with each node restarting and rejoining through another. By the
        // time this node has stopped and restarted, any node that it admitted is in the second half of its
        // own timeout, and refuses it.
        self.engine.admit_joiners(now.since(since) < timeout / 2);
        if now.since(since) >= timeout {
            let expected = core.config.engine.expect;
            core.log_line(Level::Warn, "devts::membership", StopError::Minority { members, expected });
            core.stop(Cause::Minority { members, expected });
        }
    }

    /// Returns how many members of its kind this node needs, itself included.
    fn required_members(&self) -> usize {
        match self.core.minority_rule {
            MinorityRule::Stop => self.core.config.engine.expect / 2 + 1,
            MinorityRule::StopIfLost if self.minority.size >= LEAST_SIZE => self.minority.size / 2 + 1,
            MinorityRule::StopIfLost | MinorityRule::Continue => 0,
        }
    }

    /// Counting stops at `limit`, because a view can have 2 000 members.
    fn count_own_kind(&self, limit: usize) -> usize {
        self.engine.view().filter(|claim| claim.kind == self.core.kind).take(limit).count()
    }
}
