//! Gaps: events that no event history holds any more. The node searches for a snapshot that contains them,
//! and reports the gap if there is none.
//!
//! A reported gap can still be closed later. Members announce the rank of their gaps, which is lower when
//! fewer events are missing. A node requests the state of each member with a lower rank, once per new link or
//! rank, so a gap that all members share causes no transfers.

use super::search::Search;
use crate::contents::{Contents, Gap};
use crate::diagnostics::awaited::GAPS;
use crate::dispatch::Dispatch;
use crate::queues::command::Command;
use crate::queues::outbox::Gate;
use devts_proto::NodeId;

/// How often one search retries donors that have not reached a gap yet. Each retry costs a snapshot.
const MAX_EARLY_ANSWERS: u32 = 5;

impl Dispatch {
    /// Looks for a snapshot that contains the missing events. Reports the gap if there can be none.
    pub(in crate::dispatch) async fn gap(&mut self, gap: Gap) {
        if self.contents.position(gap.origin) >= gap.last {
            return;
        }
        let donors = self.transfer.candidates.donors_after_gap(&self.core.views.view(), gap.origin);
        let restores = self.hooks.restore;
        if donors.is_empty() || !(restores || self.hooks.merge) {
            self.report_gap(gap).await;
            return self.tell_rank();
        }
        // New events of this node would keep its donors from catching up with it. A state to merge may lack them.
        self.core.set_gate(Gate::Restoring, restores);
        self.transfer.search =
            Some(Search { gap: Some(gap), donors, merging: !restores, ..Search::default() });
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
    pub(in crate::dispatch) fn learn_rank(&mut self, of: NodeId, rank: u64) {
        self.transfer.candidates.set_rank(of, rank);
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
    pub(in crate::dispatch) fn heal(&mut self) {
        let Some(gap) = self.contents.gaps.iter().next() else { return };
        let takes_states = self.hooks.restore || self.hooks.merge;
        if !takes_states || !self.joined || self.stopping || self.transfer.search.is_some() {
            return;
        }
        let donors = self.transfer.candidates.with_fewer_gaps(&self.core.views.view(), &self.contents);
        let Some(first) = donors.first().map(|donor| donor.node) else { return };
        let merging = self.hooks.merge;
        self.core.set_gate(Gate::Restoring, !merging);
        let mut search = Search { gap: Some(gap), donors, merging, heals: true, ..Search::default() };
        self.request_state(first, &mut search);
        self.transfer.search = Some(search);
    }

    /// A donor has sent a state that could be merged. It is not asked again until it announces another rank.
    ///
    /// The exception is a donor that has not reached a gap yet. The missing events may be in its queue, and
    /// handling them will not change its rank.
    pub(super) fn note_answer(&mut self, donor: NodeId, given: &Contents) {
        let Some(search) = self.transfer.search.as_mut().filter(|_| self.hooks.merge) else { return };
        let mut gaps = self.contents.gaps.iter().filter(|gap| self.contents.is_recent(gap)).chain(search.gap);
        let is_early = gaps.any(|gap| given.last(gap.origin) < gap.last);
        if is_early && search.early_answers < MAX_EARLY_ANSWERS {
            search.early_answers += 1;
        } else {
            self.transfer.candidates.clear_rank(donor);
        }
    }
}
