//! Stops a node that can reach only a minority of its kind, as its [`MinorityRule`] demands.

use super::Driver;
use crate::api::handle::StopError;
use crate::config::MinorityRule;
use crate::node_core::Cause;
use devts_proto::Instant;
use devts_proto::engine::{ChangeKind, MemberChange};
use log::Level;
use std::time::Duration;

/// The lower bound for `minority_timeout`. A founder has no majority until the other nodes have joined.
const LEAST_MINORITY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Minority {
    since: Option<Instant>,
    /// Whether a majority of the expected nodes is known to have run. All nodes of a process share `expect`,
    /// so a kind may have fewer nodes than that.
    has_had_majority: bool,
    /// How many of the expected nodes have left gracefully, and have not been replaced.
    departed: usize,
}

impl Driver {
    pub(super) fn count_departures(&mut self, change: &MemberChange) {
        if self.core.minority_rule != MinorityRule::StopIfLost || change.member.kind != self.core.kind {
            return;
        }
        let departed = self.minority.departed;
        self.minority.departed = match change.kind {
            // A deployment may start the successor first, and the departure then leaves no vacancy.
            ChangeKind::Left => {
                let expected = self.core.config.engine.expect;
                (departed + 1).min(expected - self.count_own_kind(expected))
            }
            ChangeKind::Joined => departed.saturating_sub(1),
            _ => departed,
        };
    }

    /// Stops a node that has been without a majority for too long. Called about once per second.
    pub(super) fn stop_in_minority(&mut self, now: Instant) {
        let Some(majority) = self.required_members() else { return };
        let members = self.count_own_kind(majority);
        if members == majority {
            self.minority.since = None;
            return self.engine.admit_joiners(true);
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

    /// Returns how many members of its kind this node needs, or `None` if it never stops without them.
    fn required_members(&mut self) -> Option<usize> {
        let expected = self.core.config.engine.expect;
        let majority = expected / 2 + 1;
        match self.core.minority_rule {
            MinorityRule::Continue => None,
            MinorityRule::Stop => Some(majority),
            MinorityRule::StopIfLost => {
                // Failed members count. A process that a node of another kind has admitted on the minority
                // side knows of the majority only as those, and would otherwise run for the whole partition.
                let known = self.engine.known().filter(|known| !known.has_left());
                let peers = known.filter(|known| known.claim.kind == self.core.kind);
                let minority = &mut self.minority;
                minority.has_had_majority = minority.has_had_majority || peers.count() + 1 >= majority;
                minority.has_had_majority.then(|| (expected - minority.departed) / 2 + 1)
            }
        }
    }

    /// Counting stops at `limit`, because a view can have 2 000 members.
    fn count_own_kind(&self, limit: usize) -> usize {
        self.engine.view().filter(|claim| claim.kind == self.core.kind).take(limit).count()
    }
}
