//! Stops a node that can reach only a minority of its kind, as its [`MinorityRule`] demands.

use super::Driver;
use crate::api::handle::StopError;
use crate::config::MinorityRule;
use crate::node_core::Cause;
use devts_proto::engine::{ChangeKind, MemberChange};
use devts_proto::{Instant, NodeId};
use log::Level;
use std::time::Duration;

/// The lower bound for `minority_timeout`. A founder has no majority until the other nodes have joined.
const MIN_MINORITY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Minority {
    since: Option<Instant>,
    /// Whether the roster or the members of this node's kind have changed since the last review. For a stored
    /// roster, it stays set until the join, so that a node on the minority side never serves.
    pub(super) needs_review: bool,
}

/// How far a node is from a majority.
struct Shortfall {
    members: usize,
    expected: usize,
    /// The nodes of which any one would restore the majority, or `None` if any node of the kind counts.
    decisive: Option<Vec<NodeId>>,
}

impl Driver {
    /// Requests a review if the change can affect the majority of the roster.
    pub(super) fn note_change_of_majority(&mut self, change: &MemberChange) {
        self.minority.needs_review |= !self.roster.current.is_empty()
            && change.kind != ChangeKind::Updated
            && change.member.kind == self.core.kind;
    }

    /// Enforces the rule in three steps. A node without a majority fails `can_serve()` at once, refuses
    /// joiners after half of its timeout, and stops after all of it. Called about once per second, and after
    /// each change.
    pub(super) fn enforce_minority_rule(&mut self, now: Instant) {
        if !self.joined || self.stopping.is_some() {
            return;
        }
        let shortfall = match self.core.minority_rule {
            MinorityRule::Continue => None,
            MinorityRule::Stop => self.shortfall_of_expected(),
            MinorityRule::StopIfLost => {
                let shortfall = self.shortfall_of_roster(now);
                self.core.condition.set_in_minority(shortfall.is_some());
                shortfall
            }
        };
        self.minority.needs_review = false;
        self.keep_roster_saved();
        let Some(Shortfall { members, expected, decisive }) = shortfall else {
            if self.minority.since.take().is_some() {
                self.engine.admit_joiners(true);
            }
            return;
        };
        let waited = now.since(*self.minority.since.get_or_insert(now));
        let timeout = self.core.config.minority_timeout.max(MIN_MINORITY_TIMEOUT);
        // A node in a minority admits joiners only during the first half of its timeout. Otherwise the
        // minority could stay alive forever, with each node restarting and rejoining through another. By the
        // time this node has stopped and restarted, any node that it admitted is in the second half of its
        // own timeout, and refuses it.
        match decisive {
            Some(nodes) if waited >= timeout / 2 => self.engine.admit_only(nodes),
            _ => self.engine.admit_joiners(waited < timeout / 2),
        }
        if waited >= timeout {
            self.core.log_line(Level::Warn, "devts::membership", StopError::Minority { members, expected });
            self.core.stop(Cause::Minority { members, expected });
        }
    }

    fn shortfall_of_expected(&self) -> Option<Shortfall> {
        let expected = self.core.config.engine.expect;
        let quorum = expected / 2 + 1;
        // Counting stops at the quorum, because a view can have 2 000 members.
        let members = self.engine.view().filter(|claim| claim.kind == self.core.kind).take(quorum).count();
        (members < quorum).then_some(Shortfall { members, expected, decisive: None })
    }

    fn shortfall_of_roster(&mut self, now: Instant) -> Option<Shortfall> {
        let census = self.revise_roster(now);
        let roster = &self.roster.current;
        let missing = roster.missing(&census);
        let members = roster.len() - missing.len();
        let decisive = if members + 1 == roster.quorum() { missing } else { Vec::new() };
        let shortfall = Shortfall { members, expected: roster.len(), decisive: Some(decisive) };
        (members < roster.quorum()).then_some(shortfall)
    }

    /// Returns whether the other members should see this node's stop as a departure. One in a minority must
    /// count as failed, or its side would shrink the roster until it has a majority.
    pub(super) fn may_depart(&self) -> bool {
        !self.core.condition.is_in_minority()
    }
}
