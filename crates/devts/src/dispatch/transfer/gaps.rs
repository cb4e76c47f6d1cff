//! Handles gaps: ranges of events that this node has missed and that no member's event history holds any
//! more. The node starts a *search*, in which it requests snapshots from other members until one contains the
//! events. If none does, it reports the gap to the `gap` hook.
//!
//! A reported gap can still be filled later. Each member announces a *gap rank*, which is lower when fewer
//! events are missing from its state. A node requests a snapshot from each member whose rank is lower than
//! its own, once per new link or new rank. A gap that all members share therefore causes no transfers.

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::event_set::{EventSet, Gap};
use crate::members::announcement::Announcement;
use crate::queues::command::Command;
use crate::queues::outbox::Gate;
use devts_proto::NodeId;

/// How many times one search may retry donors whose snapshot ends before one of our gaps. Each retry costs a
/// snapshot.
const MAX_EARLY_ANSWERS: u32 = 5;

impl Dispatch {
    /// Starts a search for a snapshot that contains the missing events. Reports the gap immediately if no
    /// donor or hook is available.
    pub(in crate::dispatch) async fn gap(&mut self, gap: Gap, may_search: bool) {
        let known = self.event_set.track(gap.origin);
        if known >= gap.last {
            return;
        }
        if self.core.origins.is_ignored(gap.origin) {
            // Only subscribers have missed these events, and no snapshot can help them.
            self.core.subscribers.skip(gap.last - known);
            return self.event_set.skip_events(&self.core, gap.origin, gap.last);
        }
        let donors = self.transfer.candidates.donors_after_gap(&self.core.views.view(), gap.origin);
        let restores = self.hooks.restore;
        if !may_search || donors.is_empty() || !(restores || self.hooks.merge) {
            self.report_gap(gap).await;
            self.announce_rank();
            return self.try_fill_gaps();
        }
        // Stop emitting during the search. A snapshot can be restored only if it contains all of our events,
        // and donors would never catch up if we kept emitting. A merge has no such requirement.
        self.core.set_gate(Gate::Restoring, restores);
        self.transfer.search =
            Some(Search { purpose: Purpose::Gap(gap), donors, merging: !restores, ..Search::default() });
        self.advance().await;
    }

    /// Reports the gaps of a restored or merged snapshot. Gaps of departed origins that the cluster no longer
    /// tracks are skipped, because every restart would report them again.
    pub(super) async fn report_state_gaps(&mut self, mut gaps: Vec<Gap>) {
        gaps.retain(|gap| self.event_set.is_recent(gap));
        for gap in gaps {
            self.core.monitor.state_gap(gap.origin, gap.first, gap.last);
            self.call_gap_hook(gap).await;
        }
    }

    /// Gives up on the missing events: skips them, records the gap and runs the `gap` hook.
    pub(super) async fn report_gap(&mut self, mut gap: Gap) {
        // A snapshot that was merged in the meantime may cover the start of the gap.
        let known = self.event_set.advance_to(&self.core, self.life, gap.origin, gap.last);
        gap.first = gap.first.max(known + 1);
        self.event_set.add_gap(&self.core, gap);
        self.core.monitor.gap(gap.origin, gap.first, gap.last);
        self.call_gap_hook(gap).await;
    }

    async fn call_gap_hook(&mut self, gap: Gap) {
        {
            let missed = &mut self.core.counted().missed;
            *missed = missed.saturating_add(gap.last + 1 - gap.first);
        }
        self.turn(Some(gap.origin), "Node::gap", |node| node.gap(gap)).await;
    }

    /// Handles a peer's gap rank, which it announces on each new link and whenever the rank changes.
    pub(in crate::dispatch) fn learn_rank(&mut self, of: NodeId, rank: u64) {
        self.transfer.candidates.set_rank(of, rank);
        self.try_fill_gaps();
    }

    /// Announces this node's gap rank. A node without a `restore` hook has no meaningful rank, because it
    /// skips the events before its join without recording a gap.
    pub(in crate::dispatch) fn announce_rank(&mut self) {
        if self.joined && self.hooks.snapshot && self.hooks.restore {
            self.announce_generation();
            self.announce_lineages();
            self.core.command(Command::Announce(Announcement::GapRank(self.event_set.gaps.rank())));
        }
    }

    /// Starts a search if a member may be able to fill a reported gap. With a `merge` hook the search runs in
    /// the background, because a merged state need not be up to date.
    pub(in crate::dispatch) fn try_fill_gaps(&mut self) {
        self.plan_lineage_check();
        if self.fetch_newer_generation() {
            return;
        }
        let Some(gap) = self.event_set.gaps.iter().next() else { return };
        let accepts_snapshots = self.hooks.restore || self.hooks.merge;
        let is_running = self.joined && !self.stop_progress.has_begun();
        if !accepts_snapshots || !is_running || self.transfer.search.is_some() {
            return;
        }
        let donors = self.transfer.candidates.with_fewer_gaps(&self.core.views.view(), &self.event_set);
        let Some(first) = donors.first().map(|donor| donor.node) else { return };
        let merging = self.hooks.merge;
        self.core.set_gate(Gate::Restoring, !merging);
        let mut search =
            Search { purpose: Purpose::Gap(gap), donors, merging, is_reported: true, ..Search::default() };
        self.request_state(first, &mut search);
        self.transfer.search = Some(search);
    }

    /// Returns whether a node that has stepped aside is still looking for a snapshot that fills its gaps.
    ///
    /// They may hide confirmed events, and their search may have failed while the node was unwell. So it asks
    /// each donor once more, whatever that one has announced.
    pub(in crate::dispatch) fn fills_gaps_before_return(&mut self) -> bool {
        if !self.core.condition.is_aside() {
            return false;
        }
        let rank = self.event_set.gaps.rank();
        if self.transfer.search.is_none() && std::mem::replace(&mut self.transfer.retried_rank, rank) != rank
        {
            let candidates = &mut self.transfer.candidates;
            let donors = Vec::from_iter(candidates.readable_donors(&self.core.views.view()));
            donors.into_iter().for_each(|donor| candidates.request_again(donor.node));
            self.try_fill_gaps();
        }
        self.transfer.search.is_some()
    }

    /// Records that a donor has sent a snapshot for merging, so that the donor is not queried again until it
    /// announces a new rank.
    ///
    /// The exception is a donor whose snapshot ends before one of our gaps does. The missing events may still
    /// be in the donor's queue, and handling them will not change its rank, so it remains eligible for a
    /// retry.
    pub(super) fn note_answer(&mut self, donor: NodeId, snapshot: &EventSet) {
        let Some(search) = self.transfer.search.as_mut().filter(|_| self.hooks.merge) else { return };
        let mut gaps =
            self.event_set.gaps.iter().filter(|gap| self.event_set.is_recent(gap)).chain(search.gap());
        let is_early = gaps.any(|gap| snapshot.last(gap.origin) < gap.last);
        if is_early && search.early_answers < MAX_EARLY_ANSWERS {
            search.early_answers += 1;
        } else {
            self.transfer.candidates.clear_rank(donor);
        }
    }
}
