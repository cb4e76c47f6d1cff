//! The receiver's side of state transfer: fetches a snapshot from another member, after a join or a gap.
//!
//! The node tries one donor after another, which is called a *search*. Handlers are paused until a snapshot
//! arrives that contains some of the missing events, as well as every event that the node has already
//! applied. If no donor has such a snapshot, the node merges the states of all donors, or reports a gap.
//! While it merges, closures and the node's messages to itself still run.
//!
//! If the gap has already been reported and the node has a `merge` hook, the search runs in the background
//! and pauses nothing: see [`super::gaps`].

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::error::Error;
use crate::event_set::Gap;
use crate::members::member::Member;
use crate::members::views::View;
use crate::node_core::join_error::JoinError;
use crate::queues::command::Command;
use crate::queues::mailbox::{Item, JoinPoint};
use crate::queues::outbox::Gate;
use crate::sync::lock;
use devts_proto::engine::StateRefusal;
use devts_proto::{Life, NodeId};
use log::Level;
use std::time::Duration;

/// The retry delay after all donors have refused.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The initial retry delay of a background search.
const BACKGROUND_RETRY: Duration = Duration::from_secs(1);
/// The timeout for donors that are not ready.
const UNREADY_DONOR_TIMEOUT: Duration = Duration::from_millis(500);

impl Dispatch {
    /// Starts state transfer once the node is a member. If the node has a data directory, expects peers and
    /// finds no donor, it first exchanges the events in its journal with those peers.
    pub(in crate::dispatch) async fn begin(&mut self, life: Life, donors: Vec<NodeId>, mut join: JoinPoint) {
        let baseline = &join.baseline;
        self.life = Some(life);
        self.core.log.iter().for_each(|log| log.joined(life));
        for origin in self.core.origins.ignored() {
            self.event_set.note_if_ignored(&self.core, origin);
        }
        let forgotten = self.event_set.forgotten.in_order();
        let forgotten = forgotten.filter(|(origin, last)| baseline.get(origin) < Some(last));
        self.core.monitor.joined(life, &baseline.clone().into_iter().chain(forgotten).collect());
        join.may_have_predecessor &= self.hooks.restore; // any other node always starts empty
        self.transfer.join = join;
        if self.has_state() {
            self.note_age_of_state();
            self.core.command(Command::SetAvailable(false));
            self.transfer.withholds_state = true;
            self.offer_state_if_needed();
        }
        if let Some(target) = self.transfer.join.target.take() {
            return self.start_catch_up(target);
        }
        let view = self.core.views.view();
        let lives = donors.into_iter().filter_map(|id| Some(view.member(id)?.life()));
        let donors: Vec<Life> =
            lives.filter(|life| self.transfer.candidates.may_be_donor(&view, *life)).collect();
        let expected = self.core.config.engine.expect;
        let is_alone = self.has_started_alone(&view);
        if is_alone && view.len() == 1 {
            let text = format!(
                "starting alone, without a majority of the {expected} expected nodes: this node may be \
                 missing their latest changes until they return"
            );
            self.core.log_line(Level::Warn, "devts::membership", text);
        }
        if donors.is_empty() && self.core.log.is_some() && expected > 1 && !is_alone {
            self.transfer.is_exchanging = true;
            self.scheduler.release_all(); // items that arrived earlier must precede the exchanged events
            return self.core.command(Command::Exchange);
        }
        self.complete(donors).await;
    }

    /// Returns whether this node's process has founded the cluster without a majority, and is still alone in
    /// it. No peer is then about to exchange its stored events.
    fn has_started_alone(&self, view: &View) -> bool {
        let address = self.core.address();
        self.core.joining.may_start_alone
            && lock(&self.core.joining.joiners).len() < self.core.config.engine.expect / 2
            && view.iter().all(|member| member.address == address)
    }

    /// Announces a joiner with a recovered state as ready, and thus as a donor, if peers may need that state.
    ///
    /// Otherwise it becomes ready only when it has caught up, because `everywhere` waits for ready members.
    pub(in crate::dispatch) fn offer_state_if_needed(&mut self) {
        if !self.transfer.withholds_state || self.joined {
            return;
        }
        let has_other_donor = self.transfer.candidates.ready_donors(&self.core.views.view()).next().is_some();
        if self.transfer.join.is_needed_as_donor || !has_other_donor {
            self.transfer.withholds_state = false;
            self.core.command(Command::SetReady);
        }
    }

    /// Returns whether this node has a state that peers may need, because it has recovered one or has
    /// completed its join.
    pub(in crate::dispatch) fn has_state(&self) -> bool {
        self.joined || !self.event_set.is_empty()
    }

    /// Resumes the join after the stored or missed events have arrived, or have timed out.
    pub(in crate::dispatch) async fn exchanged(&mut self) {
        if self.transfer.search.is_some() {
            return self.push_after(RETRY_AFTER, Item::Exchanged); // wait for the current search to finish
        }
        if std::mem::take(&mut self.transfer.is_exchanging) {
            self.complete_from_members().await;
        } else {
            self.end_catch_up().await;
        }
    }

    /// Like [`Self::complete`], with all current members of this node's kind as donors.
    pub(super) async fn complete_from_members(&mut self) {
        let view = self.core.views.view();
        let members = view.iter().map(Member::life);
        let mut donors: Vec<Life> =
            members.filter(|life| self.transfer.candidates.may_be_donor(&view, *life)).collect();
        // The sponsor is known to be reachable, and different joiners tend to have different sponsors.
        donors.sort_by_key(|donor| self.core.joining.joined_through.get() != Some(&donor.node));
        self.complete(donors).await;
    }

    /// Searches for a snapshot that contains the events emitted before the join, unless the state recovered
    /// from disk is known to be complete. A recovered state can be incomplete because the previous process
    /// may have stopped before it received all events.
    async fn complete(&mut self, mut donors: Vec<Life>) {
        if self.must_wait_for_data() {
            return self.wait_for_data();
        }
        let is_complete = self.event_set.has_lineage()
            && self.is_complete()
            && self.unread.is_empty()
            && !self.transfer.join.was_away;
        if donors.is_empty() || !self.hooks.restore || is_complete {
            return self.finish(Purpose::Join, false).await;
        }
        donors.sort_by_key(|donor| self.transfer.repairs.rank(donor).key(self.hooks.merge));
        self.transfer.search = Some(Search { donors, ..Search::default() });
        self.advance().await;
    }

    /// Requests a snapshot from the next donor, unless a request is pending. Finishes the search if no donor
    /// is left.
    pub(in crate::dispatch) async fn advance(&mut self) {
        let view = self.core.views.view();
        let Some(mut search) = self.transfer.search.take() else { return };
        self.note_departed_donors(&view, &search);
        self.update_donors(&view, &mut search);
        if let Some(mismatch) = self.transfer.candidates.remove_mismatched(&view, &mut search.donors) {
            search.mismatch = mismatch;
        }
        let donors = &search.donors;
        search.requests.retain(|_, (requested, _)| donors.iter().any(|donor| donor.node == *requested));
        let ready = |donor: NodeId| view.member(donor).is_some_and(|member| member.ready);
        let any_ready = search.donors.iter().any(|donor| ready(donor.node));
        self.transfer.join.may_have_predecessor |= any_ready;
        let mut next = search.untried(ready);
        match search.pending_donor() {
            // Keep waiting for the pending request, unless its donor is still joining and a ready one is
            // available.
            Some(donor) if ready(donor) || next.is_none() => {
                self.transfer.search = Some(search);
                return;
            }
            _ => search.requests.retain(|_, (_, timed_out)| *timed_out),
        }
        if !any_ready && !search.has_restored() {
            // All donors are still joining. Send a request anyway, because it notifies them that this node
            // is waiting too: see `super::joiners`.
            self.offer_state_if_needed();
            next = search.untried(|_| true);
        }
        let Some(donor) = next else { return self.no_donor_left(search).await };
        self.request_state(donor, &mut search);
        self.transfer.search = Some(search);
    }

    /// A donor that has departed without a response may have had a state, even if it was not ready: it may
    /// have stepped aside.
    fn note_departed_donors(&mut self, view: &View, search: &Search) {
        let has_departed =
            |donor: &Life| view.member(donor.node).is_none_or(|member| member.life() != *donor);
        self.transfer.join.may_have_predecessor |= search.donors.iter().any(has_departed);
    }

    /// Retries later, merges the donors' states, or ends the search without a snapshot.
    async fn no_donor_left(&mut self, mut search: Search) {
        let has_state = self.has_state();
        match search.purpose {
            // A snapshot has been restored, and no remaining donor can improve on it.
            purpose if search.has_restored() && (purpose == Purpose::Join || search.donors.is_empty()) => {
                return self.finish(purpose, true).await;
            }
            // Keep retrying while there are donors: a node without a state cannot run without one, and a
            // background search blocks nothing.
            _ if (!has_state || search.is_in_background()) && !search.donors.is_empty() => {
                self.core.awaited.end();
                self.retry_later(&mut search);
            }
            // A donor has timed out, but its response may still arrive.
            _ if !search.requests.is_empty() => {}
            // No snapshot could replace our state, so query all donors again and merge their states.
            _ if has_state && !search.merging && self.hooks.merge => {
                search.merging = true;
                // Closures run during a merge and may wait for other tasks that emit, so allow emitting
                // again.
                self.core.set_gate(Gate::Restoring, false);
                self.scheduler.release_own_items();
                search.tried.clear();
                self.retry_later(&mut search);
            }
            // The state exists in the cluster, but has a schema that this node cannot restore.
            Purpose::Join if !search.mismatch.is_empty() && !self.has_events_before_join() => {
                return self.fail_join(Error::msg(search.mismatch));
            }
            purpose => return self.finish(purpose, search.has_restored()).await,
        }
        self.transfer.search = Some(search);
    }

    pub(super) fn request_state(&mut self, donor: NodeId, search: &mut Search) {
        self.transfer.last_request += 1;
        search.requests.insert(self.transfer.last_request, (donor, false));
        // The donor responds only once its state covers this version vector, which consists of the events
        // that we have applied and the events that we have missed.
        let mut vector = self.local_events().listed;
        vector.extend(self.missed_events().chain(search.gap()).map(|gap| (gap.origin, gap.last)));
        let merge = search.merging;
        self.core.command(Command::RequestSnapshot {
            donor,
            request_id: self.transfer.last_request,
            vector,
            merge,
        });
        if !search.is_in_background() {
            // A member may pause our handlers only once per announced rank, so clear its rank. With a `merge`
            // hook the rank is kept, so that a member that does not respond in time is retried in the
            // background.
            if !self.hooks.merge {
                self.transfer.candidates.clear_rank(donor);
            }
            self.await_state(self.transfer.last_request, donor, self.request_timeout(search));
        }
    }

    /// Returns how long to wait for a donor that sends nothing.
    pub(super) fn request_timeout(&self, search: &Search) -> Duration {
        if self.uses_short_timeout(search) { UNREADY_DONOR_TIMEOUT } else { self.core.config.donor_timeout }
    }

    /// Returns whether this node has already joined and is waiting only for donors that are not ready. Such
    /// donors may never become ready, so a short timeout applies. Their snapshots can still fill the gap
    /// later.
    pub(super) fn uses_short_timeout(&self, search: &Search) -> bool {
        let view = self.core.views.view();
        let is_ready = |donor: &Life| view.member(donor.node).is_some_and(|member| member.ready);
        search.purpose != Purpose::Join && !search.donors.iter().any(is_ready)
    }

    /// Schedules another request to each donor.
    fn retry_later(&self, search: &mut Search) {
        if !std::mem::replace(&mut search.retry_scheduled, true) {
            let delay = if search.is_in_background() {
                BACKGROUND_RETRY * (1 << search.early_answers)
            } else {
                RETRY_AFTER
            };
            self.push_after(delay, Item::RetryDonors);
        }
    }

    pub(in crate::dispatch) async fn retry_donors(&mut self) {
        let Some(search) = &mut self.transfer.search else { return };
        search.retry_scheduled = false;
        search.tried.clear();
        self.advance().await;
    }

    pub(in crate::dispatch) async fn on_snapshot_refused(
        &mut self,
        from: NodeId,
        request_id: u64,
        why: StateRefusal,
    ) {
        let Some(search) = self.transfer.search.as_mut().filter(|search| search.is_pending(request_id, from))
        else {
            return;
        };
        let text = format!("node {from} refused the snapshot request: {why:?}");
        self.core.log_line(Level::Debug, "devts::node", text);
        search.end(request_id);
        if why == StateRefusal::NoState
            && let Some(donor) = search.donor(from)
        {
            self.transfer.candidates.set_stateless(donor);
        }
        self.advance().await;
    }

    pub(super) fn fail_join(&mut self, error: Error) {
        self.core.joined(Err(JoinError::Restore(error)));
        self.ended.get_or_insert(crate::node_core::Cause::Requested);
    }

    /// Stops waiting for a snapshot and resumes the paused handlers. Returns whether the node was waiting.
    pub(in crate::dispatch) async fn give_up_transfer(&mut self) -> bool {
        let Some(search) = self.transfer.search.as_ref().filter(|search| !search.is_in_background()) else {
            return false;
        };
        self.finish(search.purpose, search.has_restored()).await;
        true
    }

    /// Cancels a search in which no snapshot was restored, and resumes the paused handlers. The gap is not
    /// reported.
    pub(super) fn abandon_transfer(&mut self) {
        self.transfer.search = None;
        self.core.awaited.end();
        if std::mem::take(&mut self.transfer.has_unstored_merge) {
            self.checkpoint();
        }
        self.core.set_gate(Gate::Restoring, false);
        self.scheduler.release_all();
        self.announce_rank();
    }

    /// Completes the search and resumes the paused handlers.
    pub(super) async fn finish(&mut self, purpose: Purpose, restored: bool) {
        if purpose == Purpose::Join && !restored && self.must_not_start_empty() {
            return self.wait_for_data();
        }
        self.transfer.search = None;
        self.core.awaited.end();
        let is_first_start = !self.event_set.has_lineage();
        let skipped = purpose == Purpose::Join && self.skip_events_before_join(restored);
        if let Some(me) = self.life.filter(|_| is_first_start && self.hooks.restore) {
            self.event_set.found_lineage(me);
        }
        let merged = std::mem::take(&mut self.transfer.has_unstored_merge);
        if restored {
            self.read_kept().await; // only now, because another restore would undo its changes
        }
        // The journal does not contain the snapshot's events, so take a checkpoint before any further events
        // are recorded on top of them.
        if restored || merged {
            self.checkpoint();
        }
        self.core.set_gate(Gate::Restoring, false);
        match purpose {
            Purpose::Join => {
                self.enter().await;
                if self.joined {
                    // Recovery would stop at the hole that skipped events leave. And without any record, the
                    // next process would take itself for the first, and skip what it has missed.
                    if skipped || is_first_start {
                        self.checkpoint();
                    }
                    self.record_first_state();
                    self.report_state_gaps(self.event_set.gaps.iter().collect()).await;
                }
            }
            Purpose::Gap(gap) => {
                if restored {
                    self.log_restored(gap);
                    self.report_state_gaps(self.event_set.gaps.iter().collect()).await;
                }
                if self.event_set.last(gap.origin) < gap.last {
                    self.report_gap(gap).await;
                }
                self.scheduler.release_all();
            }
            Purpose::Generation if restored => {
                let text = "got the state that another replica has restored from a backup";
                self.core.log_line(Level::Info, "devts::node", text);
                self.report_state_gaps(self.event_set.gaps.iter().collect()).await;
                self.scheduler.release_all();
            }
            Purpose::Lineage if restored => {
                let text = "took the state of a replica that has started apart from this one";
                self.core.log_line(Level::Info, "devts::node", text);
                self.report_state_gaps(self.event_set.gaps.iter().collect()).await;
                self.scheduler.release_all();
            }
            Purpose::Generation | Purpose::Lineage | Purpose::Repair => self.scheduler.release_all(),
        }
        self.announce_rank();
        self.try_fill_gaps();
    }

    /// Skips the events that were emitted before the join, because they will never arrive. They are recorded
    /// as gaps if the cluster may have had a state, but no member supplied it. Returns whether any events
    /// were skipped.
    fn skip_events_before_join(&mut self, restored: bool) -> bool {
        let has_state = self.has_state();
        let gaps: Vec<Gap> = self.missed_events().collect();
        for (origin, last) in std::mem::take(&mut self.transfer.join.baseline) {
            if self.core.origins.is_ignored(origin) {
                self.event_set.skip_events(&self.core, origin, last);
            }
        }
        for gap in &gaps {
            self.event_set.advance_to(&self.core, self.life, gap.origin, gap.last);
            let is_needed = self.transfer.join.needed.contains(&gap.origin);
            let is_missed = match (restored, has_state) {
                // A donor need not cover expired origins, and may not have noticed yet that it has missed
                // them.
                (true, _) => is_needed,
                (false, true) => true,
                (false, false) => is_needed && self.transfer.join.may_have_predecessor,
            };
            if is_missed {
                self.event_set.add_gap(&self.core, *gap);
            }
        }
        !gaps.is_empty()
    }
}
