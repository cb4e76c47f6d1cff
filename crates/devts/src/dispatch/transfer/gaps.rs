//! Events that no history holds. The node looks for a snapshot with them, and reports a gap if there is none.
//!
//! A reported gap can close later. Members tell each other the rank of their gaps, which is lower for fewer events, and a node asks those with a lower
//! one for their states: once for each new link or rank. So a gap that all members have costs nothing.

use super::Dispatch;
use super::search::Transfer;
use crate::contents::{Contents, Gap};
use crate::queues::command::Command;
use crate::queues::outbox::Gate;
use crate::types::awaited::GAPS;
use crate::types::info::make_room;
use crate::types::views::View;
use devts_proto::{Life, NodeId};

/// How often one search retries donors that have not reached a gap yet. Each retry costs a snapshot.
const MAX_EARLY_ANSWERS: u32 = 5;

impl Dispatch {
    /// Looks for a snapshot that contains the missing events. Reports the gap if there can be none.
    pub(super) async fn gap(&mut self, gap: Gap) {
        if self.contents.position(gap.origin) >= gap.last {
            return;
        }
        let donors = self.donors_after_gap(&self.core.views.view(), gap.origin);
        let restores = self.hooks.restore;
        if donors.is_empty() || !(restores || self.hooks.merge) {
            self.report_gap(gap).await;
            return self.tell_rank();
        }
        // New events of this node would keep its donors from catching up with it. A state to merge may lack them.
        self.core.set_gate(Gate::Restoring, restores);
        self.transfer = Some(Transfer { gap: Some(gap), donors, merging: !restores, ..Transfer::default() });
        self.advance().await;
    }

    /// Records a gap in the contents and on the disk.
    pub(super) fn add_gap(&mut self, gap: Gap) {
        self.contents.gaps.add(gap);
        if let Some(log) = &self.core.log {
            log.record(|records| records.gap(gap.origin, gap.first, gap.last));
        }
    }

    /// Reports events that are missing in a restored or merged snapshot. Skips forgotten origins, which every start would report again.
    pub(super) async fn report_state_gaps(&mut self, mut gaps: Vec<Gap>) {
        gaps.retain(|gap| self.contents.is_recent(gap));
        for gap in gaps {
            self.core.monitor.state_gap(gap.origin, gap.first, gap.last);
            self.call_gap_hook(gap).await;
        }
    }

    /// Gives the missing events up, and reports them.
    pub(super) async fn report_gap(&mut self, mut gap: Gap) {
        // A snapshot that was merged meanwhile may contain the first of them.
        let known = self.advance_to(gap.origin, gap.last);
        gap.first = gap.first.max(known + 1);
        self.add_gap(gap);
        self.core.monitor.gap(gap.origin, gap.first, gap.last);
        self.call_gap_hook(gap).await;
    }

    async fn call_gap_hook(&mut self, gap: Gap) {
        {
            let missed = &mut self.core.counted().missed;
            *missed = missed.saturating_add(gap.last + 1 - gap.first);
        }
        self.turn(Some(gap.origin), "hook `gap`", |node| node.gap(gap)).await;
    }

    /// A peer tells its rank, on a new link or because it has changed.
    pub(super) fn learn_rank(&mut self, of: NodeId, rank: u64) {
        make_room(&mut self.ranks, &of, |node| self.core.views.view().member(*node).is_some());
        self.ranks.insert(of, rank);
        self.heal();
    }

    /// Tells the members this node's rank. A node without `restore` has none: it lacks the events before its join without a gap.
    pub(super) fn tell_rank(&self) {
        if self.joined && self.hooks.snapshot && self.hooks.restore {
            let shape = self.contents.gaps.rank().to_string();
            self.core.command(Command::Shape { kind: GAPS.into(), shape });
        }
    }

    /// Begins a search if a member may have events of a gap. A state to merge need not be the latest, so turns go on meanwhile.
    pub(super) fn heal(&mut self) {
        let Some(gap) = self.contents.gaps.iter().next() else { return };
        let takes_states = self.hooks.restore || self.hooks.merge;
        if !takes_states || !self.joined || self.stopping || self.transfer.is_some() {
            return;
        }
        let donors = self.with_fewer_gaps(&self.core.views.view());
        let Some(first) = donors.first().map(|donor| donor.node) else { return };
        let merging = self.hooks.merge;
        self.core.set_gate(Gate::Restoring, !merging);
        let mut transfer = Transfer { gap: Some(gap), donors, merging, heals: true, ..Transfer::default() };
        self.request_state(first, &mut transfer);
        self.transfer = Some(transfer);
    }

    /// A donor has sent a state that could be merged. It is not asked again until it announces another rank.
    ///
    /// The exception is a donor that has not reached a gap yet. The missing events may be in its queue, and
    /// handling them will not change its rank.
    pub(super) fn note_answer(&mut self, donor: NodeId, given: &Contents) {
        let Some(transfer) = self.transfer.as_mut().filter(|_| self.hooks.merge) else { return };
        let mut gaps =
            self.contents.gaps.iter().filter(|gap| self.contents.is_recent(gap)).chain(transfer.gap);
        let is_early = gaps.any(|gap| given.last(gap.origin) < gap.last);
        if is_early && transfer.early_answers < MAX_EARLY_ANSWERS {
            transfer.early_answers += 1;
        } else {
            self.ranks.remove(&donor);
        }
    }

    /// The members with a lower rank that this node has not asked since they told it.
    pub(super) fn with_fewer_gaps(&self, view: &View) -> Vec<Life> {
        let own = self.contents.gaps.rank();
        let has_fewer = |life: &Life| self.ranks.get(&life.node).is_some_and(|rank| *rank < own);
        let donors = self.ready_donors(view).filter(has_fewer);
        donors.filter(|life| !self.state_mismatches.contains_key(life)).collect()
    }
}
