//! The receiver's side: fetches a snapshot from another member, after a join or a gap.
//!
//! The node tries one donor after another. No turn runs until it has a snapshot that contains missing events
//! and all events of its own state. If there is none, it merges the states of all donors, or reports a gap.
//! While it merges, closures and the node's messages to itself still run. A search for a gap that has already
//! been reported blocks no turns if the node can merge: see [`super::gaps`].

use super::JoinPoint;
use super::search::Search;
use crate::contents::{Contents, Gap};
use crate::diagnostics::names::Names;
use crate::diagnostics::stats::bytes;
use crate::dispatch::Dispatch;
use crate::members::member::Member;
use crate::members::picks::UNAVAILABLE;
use crate::node_core::turn::{Mark, guard, timed};
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use crate::{Error, JoinError};
use bytes::Bytes;
use devts_proto::claim::Vector;
use devts_proto::engine::StateRefusal;
use devts_proto::{Life, NodeId};
use log::Level;
use std::time::Duration;

/// The pause after all donors have refused.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The same, if turns go on.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// The timeout for donors that are not ready.
const AT_ONCE: Duration = Duration::from_millis(500);

impl Dispatch {
    /// Starts after the join. A node that keeps data and expects others, but has no donor, waits for their disks first.
    pub(in crate::dispatch) async fn begin(&mut self, life: Life, donors: Vec<NodeId>, join: JoinPoint) {
        let JoinPoint { baseline, state_existed, was_away } = join;
        self.life = Some(life);
        self.core.log.iter().for_each(|log| log.joined(life));
        let forgotten = self.contents.forgotten.in_order();
        let forgotten = forgotten.filter(|(origin, last)| baseline.get(origin) < Some(last));
        self.core.monitor.joined(life, &baseline.clone().into_iter().chain(forgotten).collect());
        let state_existed = self.has_state() || (state_existed && self.hooks.restore);
        self.transfer.join = JoinPoint { baseline, state_existed, was_away };
        if self.has_state() {
            self.announce_availability(false);
            self.core.command(Command::SetReady); // the others may need what only this disk holds
        }
        let view = self.core.views.view();
        let lives = donors.into_iter().filter_map(|id| Some(view.member(id)?.life()));
        let donors: Vec<Life> =
            lives.filter(|life| self.transfer.candidates.may_be_donor(&view, *life)).collect();
        if donors.is_empty() && self.core.log.is_some() && self.core.config.engine.expect > 1 {
            self.transfer.is_exchanging = true;
            self.release(); // what has arrived before precedes the events of the exchange
            return self.core.command(Command::Exchange);
        }
        self.complete(donors).await;
    }

    /// Tells the neighbours whether `pick_node` should choose this node although it is ready.
    pub(in crate::dispatch) fn announce_availability(&self, is_available: bool) {
        let shape = if is_available { "" } else { "yes" };
        self.core.command(Command::Shape { kind: UNAVAILABLE.into(), shape: shape.into() });
    }

    /// Whether this node has a state that others may need: from its disk, or since it has joined.
    pub(super) fn has_state(&self) -> bool {
        self.joined || !self.contents.is_empty()
    }

    /// The members have exchanged what their disks held, so this node can go on.
    pub(in crate::dispatch) async fn exchanged(&mut self) {
        if self.transfer.search.is_some() {
            return self.push_after(RETRY_AFTER, Item::Exchanged); // it takes the state of another member
        }
        if std::mem::take(&mut self.transfer.is_exchanging) {
            let view = self.core.views.view();
            let others = view
                .iter()
                .map(Member::life)
                .filter(|life| self.transfer.candidates.may_be_donor(&view, *life));
            self.complete(others.collect()).await;
        }
    }

    /// Looks for a snapshot with the events before the join, unless the stored state surely has all of them. An earlier process may have stopped before
    /// it got some.
    async fn complete(&mut self, donors: Vec<Life>) {
        if donors.is_empty() || !self.hooks.restore || (self.is_complete() && !self.transfer.join.was_away) {
            return self.finish(None, false).await;
        }
        self.transfer.search = Some(Search { donors, ..Search::default() });
        self.advance().await;
    }

    /// Requests a snapshot from the next donor, unless a request is pending. Ends the search if no donor is left.
    pub(in crate::dispatch) async fn advance(&mut self) {
        let view = self.core.views.view();
        let Some(mut search) = self.transfer.search.take() else { return };
        self.update_donors(&view, &mut search);
        if let Some(mismatch) = self.transfer.candidates.remove_mismatched(&view, &mut search.donors) {
            search.mismatch = mismatch;
        }
        let donors = &search.donors;
        search.requests.retain(|_, (asked, _)| donors.iter().any(|donor| donor.node == *asked));
        let ready = |donor: NodeId| view.member(donor).is_some_and(|member| member.ready);
        let any_ready = search.donors.iter().any(|donor| ready(donor.node));
        self.transfer.join.state_existed |= any_ready;
        let mut next = search.untried(ready);
        match search.asked() {
            // A donor that is still joining has no state yet, so a ready one replaces it.
            Some(donor) if ready(donor) || next.is_none() => {
                self.transfer.search = Some(search);
                return;
            }
            _ => search.requests.retain(|_, (_, is_silent)| *is_silent),
        }
        if !any_ready && !search.has_restored() {
            // All donors are joining. The request shows them that this node waits, too: see `stop_waiting_for`.
            next = search.untried(|_| true);
        }
        let Some(donor) = next else { return self.no_donor_left(search).await };
        self.request_state(donor, &mut search);
        self.transfer.search = Some(search);
    }

    /// Retries later, merges the donors' states, or ends the search without a snapshot.
    async fn no_donor_left(&mut self, mut search: Search) {
        let has_state = self.has_state();
        match search.gap {
            gap if search.has_restored() && (gap.is_none() || search.donors.is_empty()) => {
                return self.finish(gap, true).await;
            }
            _ if (!has_state || search.is_in_background()) && !search.donors.is_empty() => {
                self.core.awaited.end();
                self.retry_later(&mut search);
            }
            _ if !search.requests.is_empty() => {}
            _ if has_state && !search.merging && self.hooks.merge => {
                search.merging = true;
                self.core.set_gate(Gate::Restoring, false); // closures have their turns, and may wait for other callers
                self.release_own_items();
                search.tried.clear();
                self.retry_later(&mut search);
            }
            None if !search.mismatch.is_empty() && !self.has_events_before_join() => {
                return self.fail_join(Error::msg(search.mismatch));
            }
            gap => return self.finish(gap, search.has_restored()).await,
        }
        self.transfer.search = Some(search);
    }

    pub(super) fn request_state(&mut self, donor: NodeId, search: &mut Search) {
        self.transfer.last_request += 1;
        search.requests.insert(self.transfer.last_request, (donor, false));
        let mut vector = self.own_contents().listed;
        vector.extend(self.missed_events().chain(search.gap).map(|gap| (gap.origin, gap.last)));
        let merge = search.merging;
        self.core.command(Command::AskState { donor, ask: self.transfer.last_request, vector, merge });
        if !search.is_in_background() {
            // Turns wait for each member only once. With `merge`, a member that does not answer in time is
            // asked again in the background.
            if !self.hooks.merge {
                self.transfer.candidates.clear_rank(donor);
            }
            self.await_state(self.transfer.last_request, donor, self.patience(search));
        }
    }

    /// How long a donor may be silent.
    pub(super) fn patience(&self, search: &Search) -> Duration {
        if self.waits_briefly(search) { AT_ONCE } else { self.core.config.donor_timeout }
    }

    /// Whether turns of a member wait only for donors that are not ready, and may never be. Their states can still close the gap later.
    pub(super) fn waits_briefly(&self, search: &Search) -> bool {
        let view = self.core.views.view();
        let is_ready = |donor: &Life| view.member(donor.node).is_some_and(|member| member.ready);
        search.gap.is_some() && !search.donors.iter().any(is_ready)
    }

    /// Schedules another request to each donor.
    fn retry_later(&self, search: &mut Search) {
        if !std::mem::replace(&mut search.paused, true) {
            let pause =
                if search.is_in_background() { ASK_AGAIN * (1 << search.early_answers) } else { RETRY_AFTER };
            self.push_after(pause, Item::RetryDonors);
        }
    }

    pub(in crate::dispatch) async fn retry_donors(&mut self) {
        let Some(search) = &mut self.transfer.search else { return };
        search.paused = false;
        search.tried.clear();
        self.advance().await;
    }

    pub(in crate::dispatch) async fn state_refused(&mut self, from: NodeId, ask: u64, why: StateRefusal) {
        let Some(search) = self.transfer.search.as_mut().filter(|search| search.has_asked(ask, from)) else {
            return;
        };
        let text = format!("node {from} does not send its state: {why:?}");
        self.core.log_line(Level::Debug, "devts::node", text);
        search.end(ask);
        if why == StateRefusal::NoState
            && let Some(donor) = search.donor(from)
        {
            self.transfer.candidates.set_stateless(donor);
        }
        self.advance().await;
    }

    /// Restores or merges a snapshot, unless another one is needed.
    pub(in crate::dispatch) async fn state_given(
        &mut self,
        from: NodeId,
        ask: u64,
        vector: Vector,
        forgotten: &[Life],
        encoded: &Bytes,
    ) {
        let Some(search) = self.transfer.search.as_mut().filter(|search| search.has_asked(ask, from)) else {
            return;
        };
        search.end(ask);
        let in_background = search.is_in_background();
        let (gap, merging, had_state) = (search.gap, search.merging, self.has_state());
        let Some((mut given, state)) = Contents::split(vector, encoded.clone()) else {
            let text = format!("node {from} sent an invalid snapshot");
            self.core.log_problem(Level::Warn, "devts::node", &text, &text);
            self.transfer.candidates.clear_rank(from);
            return self.advance().await;
        };
        self.note_answer(from, &given);
        let endangered = self.spare_queued_events(&mut given);
        if !merging && had_state && !self.is_better(&given) {
            return match self.is_complete() && !given.lacks(&self.own_contents()) {
                true => self.finish(gap, false).await, // nobody has more
                false => self.advance().await,
            };
        }
        if in_background && !self.contents.is_filled_by(&given) {
            return self.advance().await;
        }
        // Without `merge` the state could never be taken after those events, since it would be missing them.
        if let Some(queued) = endangered.filter(|_| self.joined && self.hooks.merge) {
            return self.defer_state(from, queued).await;
        }
        match self.call_state_hook(merging, &state) {
            None if self.ended.is_some() && had_state => return,
            Some(Ok(())) if merging => {
                self.merged(given, forgotten).await;
                match in_background {
                    true => self.replace_log(), // turns go on, and the log lacks events before theirs
                    false => self.transfer.has_unstored_merge = true,
                }
            }
            Some(Ok(())) => self.restored(from, given, forgotten, state.len()),
            result if had_state => self.refuse(from, result),
            result => return self.fail_join(failure(result)),
        }
        self.advance().await;
    }

    /// A state was restored.
    fn restored(&mut self, from: NodeId, given: Contents, forgotten: &[Life], len: usize) {
        let before = self.own_contents();
        self.skip_contained(&given);
        self.contents.replace(given);
        self.note_restored(forgotten);
        let Some(search) = &mut self.transfer.search else { return };
        search.replaced.get_or_insert(before);
        if search.gap.is_none() {
            let (from, size) = (Names::among([]).of(from), bytes(len as u64));
            let text = format!("got the state from {from} ({size})");
            self.core.log_line(Level::Info, "devts::node", text);
        }
    }

    /// Records that this node's state contains another one.
    async fn merged(&mut self, mut given: Contents, forgotten: &[Life]) {
        self.life.iter().for_each(|me| given.gaps.forget(*me)); // this node has its own events
        self.skip_contained(&given);
        let gaps = self.contents.merge(given);
        self.note_restored(forgotten);
        self.report_state_gaps(gaps).await;
    }

    /// Events that the state contains now are dropped if they arrive later. The engine gets the positions of forgotten lives too.
    fn note_restored(&mut self, forgotten: &[Life]) {
        self.core.monitor.restored(&self.contents.listed);
        self.core.command(Command::Restored(self.contents.listed.clone()));
        forgotten.iter().for_each(|origin| self.contents.forget(*origin, 0));
    }

    /// Passes a state to the `merge` or `restore` hook. Returns `None` if it panicked.
    pub(super) fn call_state_hook(&mut self, merging: bool, state: &Bytes) -> Option<Result<(), Error>> {
        let mark = Mark::new(&self.core);
        let hook = || if merging { self.node.merge(state) } else { self.node.restore(state) };
        let result = timed(&self.core, &mut self.now, "restore or merge", || guard(mark, hook));
        self.finish_turn(result)
    }

    /// The node goes on without a state that its hook has refused.
    pub(in crate::dispatch) fn refuse(&self, from: NodeId, result: Option<Result<(), Error>>) {
        let text = format!("cannot take the state of node {from}: {}", failure(result).line());
        self.core.log_problem(Level::Warn, "devts::node", "state", text);
    }

    fn fail_join(&mut self, error: Error) {
        self.core.joined(Err(JoinError::Restore(error)));
        self.ended.get_or_insert(crate::node_core::Cause::Requested);
    }

    /// Ends the search for a snapshot without one, so that the waiting turns run. Returns whether there was a search.
    pub(in crate::dispatch) async fn give_up_transfer(&mut self) -> bool {
        let Some(search) = self.transfer.search.as_ref().filter(|search| !search.is_in_background()) else {
            return false;
        };
        self.finish(search.gap, search.has_restored()).await;
        true
    }

    /// Ends a search that has restored nothing, without reporting its gap, and lets turns run.
    pub(super) fn abandon_transfer(&mut self) {
        self.transfer.search = None;
        self.core.awaited.end();
        if std::mem::take(&mut self.transfer.has_unstored_merge) {
            self.replace_log();
        }
        self.core.set_gate(Gate::Restoring, false);
        self.release();
        self.tell_rank();
    }

    /// Ends the search and lets turns run.
    async fn finish(&mut self, gap: Option<Gap>, restored: bool) {
        self.transfer.search = None;
        self.core.awaited.end();
        let skipped = gap.is_none() && self.skip_events_before_join(restored);
        let merged = std::mem::take(&mut self.transfer.has_unstored_merge);
        if restored || merged {
            self.replace_log();
        }
        match gap {
            None => {
                self.enter().await;
                if self.joined {
                    self.announce_availability(true);
                    if skipped {
                        self.replace_log(); // else a later process would miss the events from here on
                    }
                    self.report_state_gaps(self.contents.gaps.iter().collect()).await;
                }
            }
            Some(gap) => {
                self.core.set_gate(Gate::Restoring, false);
                if restored {
                    self.log_restored(gap);
                    self.report_state_gaps(self.contents.gaps.iter().collect()).await;
                }
                if self.contents.last(gap.origin) < gap.last {
                    self.report_gap(gap).await;
                }
                self.release();
            }
        }
        self.tell_rank();
        self.heal();
    }

    /// Goes on after the events before the join, which will not arrive. If a state has existed, but no member has given it, their effects are
    /// missing here. Returns whether there were such events.
    fn skip_events_before_join(&mut self, restored: bool) -> bool {
        let gaps: Vec<Gap> = self.missed_events().collect();
        self.transfer.join.baseline = Vector::new();
        for gap in &gaps {
            self.advance_to(gap.origin, gap.last);
            if self.transfer.join.state_existed && !restored {
                self.add_gap(*gap);
            }
        }
        !gaps.is_empty()
    }

    /// Resolves a mutual wait: two simultaneous joiners may each have the other as a donor. The one with the lower life
    /// continues without the other.
    pub(super) async fn stop_waiting_for(&mut self, joiner: Life) {
        let joins = |search: &&mut Search| search.gap.is_none();
        let is_ready = self.core.views.view().member(joiner.node).is_some_and(|member| member.ready);
        if let Some(search) = self.transfer.search.as_mut().filter(joins)
            && !is_ready // it has a state, and lacks events
            && self.life < Some(joiner)
            && search.donors.contains(&joiner)
        {
            search.donors.retain(|donor| *donor != joiner);
            self.advance().await;
        }
    }
}

/// Why a hook has not taken a state.
fn failure(result: Option<Result<(), Error>>) -> Error {
    result.and_then(Result::err).unwrap_or_else(|| Error::msg("it panicked"))
}
