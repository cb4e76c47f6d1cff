//! Notices when this node reaches fewer than half of the nodes of its kind, and the others may still run.
//!
//! Those nodes no longer wait for this one, so its state can be arbitrarily stale. Only the exit of *all*
//! missing nodes rules that out, because one that has exited may have restarted beside one that is
//! unreachable.

use super::Driver;
use devts_proto::engine::{ChangeKind, MemberChange};
use devts_proto::member::State;
use devts_proto::{Instant, NodeId};
use std::time::Duration;

/// How long after a pause a node may learn that its peers have removed it meanwhile.
const RESUMPTION: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Headcount {
    /// How many nodes of this kind have been seen together, up to `expect`. All nodes of a process share
    /// `expect`, so a kind may have fewer nodes than that.
    size: usize,
    /// The failed nodes, in the order of their failure. The list is kept apart from the membership, because a
    /// partition can outlast `forget_after`.
    failed: Vec<Failed>,
    reviewed_at: Option<Instant>,
    resumed_at: Option<Instant>,
}

#[derive(Debug)]
struct Failed {
    node: NodeId,
    has_exited: bool,
}

impl Driver {
    /// A node that joins on the smaller side of a partition knows the other side only as failed members.
    pub(super) fn take_headcount_at_join(&mut self) {
        let own_kind = self.engine.known().filter(|known| known.claim.kind == self.core.kind);
        let failed = own_kind.filter(|known| matches!(known.state, State::Down(_)));
        self.headcount.failed =
            failed.map(|known| Failed { node: known.claim.life.node, has_exited: false }).collect();
        self.headcount.size = self.count_reachable() + self.headcount.failed.len();
        self.compare_with_headcount();
    }

    /// Must follow [`note_reunion`](Driver::note_reunion), so that a returning node is seen to be catching up
    /// before it stops being outnumbered.
    pub(super) fn update_headcount(&mut self, change: &MemberChange) {
        if change.member.kind != self.core.kind || change.kind == ChangeKind::Updated {
            return;
        }
        let node = change.member.life.node;
        self.headcount.failed.retain(|failed| failed.node != node);
        if change.kind == ChangeKind::Failed {
            self.headcount.failed.push(Failed { node, has_exited: false });
        }
        self.compare_with_headcount();
    }

    /// Follows the results of dials, and drops the nodes that have been replaced. Called about once per
    /// second.
    pub(super) fn review_headcount(&mut self, now: Instant) {
        self.note_pause(now);
        self.core.review_cut_off();
        self.compare_with_headcount();
        let vacancies = self.headcount.size - self.count_reachable();
        let failed = &mut self.headcount.failed;
        // If it is unclear which node a newcomer has replaced, the one that may still run is kept.
        failed.sort_by_key(|failed| !failed.has_exited);
        failed.drain(..failed.len().saturating_sub(vacancies));
    }

    /// Handles a peer's report that it had removed this node. A process that was suspended has seen no member
    /// fail, and was cut off all the same. Must follow the start of a round of catching up.
    pub(super) fn note_own_removal(&mut self, now: Instant) {
        self.note_pause(now);
        if self.headcount.resumed_at.is_some_and(|resumed_at| now < resumed_at + RESUMPTION) {
            self.core.condition.set_cut_off();
        }
    }

    fn note_pause(&mut self, now: Instant) {
        let longest = self.core.config.engine.silent_after.max(Duration::from_secs(2));
        if self.headcount.reviewed_at.replace(now).is_some_and(|previous| now.since(previous) > longest) {
            self.headcount.resumed_at = Some(now);
        }
    }

    fn compare_with_headcount(&mut self) {
        let reachable = self.count_reachable();
        let Headcount { size, failed, .. } = &mut self.headcount;
        *size = reachable.max(*size).min(self.core.config.engine.expect);
        for failed in failed.iter_mut() {
            match self.engine.known_of(failed.node).map(|known| known.state) {
                Some(State::Left(_)) => failed.has_exited = true,
                Some(_) => failed.has_exited = self.engine.has_exited(failed.node),
                None => {}
            }
        }
        let is_outnumbered = 2 * reachable < *size && failed.iter().any(|failed| !failed.has_exited);
        self.core.condition.set_outnumbered(is_outnumbered && !self.core.joining.may_start_alone);
    }

    /// Counting stops at `expect`, because a view can have 2 000 members.
    fn count_reachable(&self) -> usize {
        let own_kind = self.engine.view().filter(|claim| claim.kind == self.core.kind);
        own_kind.take(self.core.config.engine.expect).count()
    }
}
