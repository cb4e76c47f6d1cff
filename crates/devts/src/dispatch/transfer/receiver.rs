//! Gets a snapshot from another member, after a join or a gap. `donor` has the other side.
//!
//! The node requests a snapshot from one donor after the other, and no turn runs until it has one that has missing events and lacks none of its own. If
//! there is none, the node merges the states of all donors, or reports a gap. While it merges, its closures and messages to itself have their turns. All
//! turns go on while it waits for a state to merge into an earlier gap (`gaps`).

use super::Dispatch;
use super::search::Transfer;
use crate::contents::{Contents, Gap};
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use crate::shared::picks::UNAVAILABLE;
use crate::shared::turn::{Mark, guard, timed};
use crate::types::member::Member;
use crate::types::names::Names;
use crate::types::stats::bytes;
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
    pub(super) async fn begin(&mut self, life: Life, donors: Vec<NodeId>, baseline: Vector) {
        self.life = Some(life);
        self.core.log.iter().for_each(|log| log.joined(life));
        let forgotten = self.contents.forgotten.in_order();
        let forgotten = forgotten.filter(|(origin, last)| baseline.get(origin) < Some(last));
        self.core.monitor.joined(life, &baseline.clone().into_iter().chain(forgotten).collect());
        self.baseline = baseline;
        self.state_existed = self.has_state() || (self.state_existed && self.hooks.restore);
        if self.has_state() {
            self.announce_availability(false);
            self.core.command(Command::SetReady); // the others may need what only this disk holds
        }
        let view = self.core.views.view();
        let lives = donors.into_iter().filter_map(|id| Some(view.member(id)?.life()));
        let donors: Vec<Life> = lives.filter(|life| self.may_be_donor(&view, *life)).collect();
        if donors.is_empty() && self.core.log.is_some() && self.core.config.engine.expect > 1 {
            self.exchanges = true;
            self.release(); // what has arrived before precedes the events of the exchange
            return self.core.command(Command::Exchange);
        }
        self.complete(donors).await;
    }

    /// Tells the neighbours whether `pick_node` should choose this node although it is ready.
    pub(super) fn announce_availability(&self, is_available: bool) {
        let shape = if is_available { "" } else { "yes" };
        self.core.command(Command::Shape { kind: UNAVAILABLE.into(), shape: shape.into() });
    }

    /// Whether this node has a state that others may need: from its disk, or since it has joined.
    pub(super) fn has_state(&self) -> bool {
        self.joined || !self.contents.is_empty()
    }

    /// The members have exchanged what their disks held, so this node can go on.
    pub(super) async fn exchanged(&mut self) {
        if self.transfer.is_some() {
            return self.push_after(RETRY_AFTER, Item::Exchanged); // it takes the state of another member
        }
        if std::mem::take(&mut self.exchanges) {
            let view = self.core.views.view();
            let others = view.iter().map(Member::life).filter(|life| self.may_be_donor(&view, *life));
            self.complete(others.collect()).await;
        }
    }

    /// Looks for a snapshot with the events before the join, unless the stored state surely has all of them. An earlier process may have stopped before
    /// it got some.
    async fn complete(&mut self, donors: Vec<Life>) {
        if donors.is_empty() || !self.hooks.restore || (self.is_complete() && !self.was_away) {
            return self.finish(None, false).await;
        }
        self.transfer = Some(Transfer { donors, ..Transfer::default() });
        self.advance().await;
    }

    /// Requests a snapshot from the next donor, unless a request is pending. Ends the transfer if no donor is left.
    pub(super) async fn advance(&mut self) {
        let view = self.core.views.view();
        let Some(mut transfer) = self.transfer.take() else { return };
        self.update_donors(&view, &mut transfer);
        if let Some(mismatch) = self.remove_mismatched(&view, &mut transfer.donors) {
            transfer.mismatch = mismatch;
        }
        let donors = &transfer.donors;
        transfer.requests.retain(|_, (asked, _)| donors.iter().any(|donor| donor.node == *asked));
        let ready = |donor: NodeId| view.member(donor).is_some_and(|member| member.ready);
        let any_ready = transfer.donors.iter().any(|donor| ready(donor.node));
        self.state_existed |= any_ready;
        let mut next = transfer.untried(ready);
        match transfer.asked() {
            // A donor that is still joining has no state yet, so a ready one replaces it.
            Some(donor) if ready(donor) || next.is_none() => {
                self.transfer = Some(transfer);
                return;
            }
            _ => transfer.requests.retain(|_, (_, is_silent)| *is_silent),
        }
        if !any_ready && !transfer.has_restored() {
            // All donors are joining. The request shows them that this node waits, too: see `stop_waiting_for`.
            next = transfer.untried(|_| true);
        }
        let Some(donor) = next else { return self.no_donor_left(transfer).await };
        self.request_state(donor, &mut transfer);
        self.transfer = Some(transfer);
    }

    /// Retries later, merges the donors' states, or ends the transfer without a snapshot.
    async fn no_donor_left(&mut self, mut transfer: Transfer) {
        let has_state = self.has_state();
        match transfer.gap {
            gap if transfer.has_restored() && (gap.is_none() || transfer.donors.is_empty()) => {
                return self.finish(gap, true).await;
            }
            _ if (!has_state || transfer.is_in_background()) && !transfer.donors.is_empty() => {
                self.core.awaited.end();
                self.retry_later(&mut transfer);
            }
            _ if !transfer.requests.is_empty() => {}
            _ if has_state && !transfer.merging && self.hooks.merge => {
                transfer.merging = true;
                self.core.set_gate(Gate::Restoring, false); // closures have their turns, and may wait for other callers
                self.release_own_items();
                transfer.tried.clear();
                self.retry_later(&mut transfer);
            }
            None if !transfer.mismatch.is_empty() && !self.has_events_before_join() => {
                return self.fail_join(Error::msg(transfer.mismatch));
            }
            gap => return self.finish(gap, transfer.has_restored()).await,
        }
        self.transfer = Some(transfer);
    }

    pub(super) fn request_state(&mut self, donor: NodeId, transfer: &mut Transfer) {
        self.last_ask += 1;
        transfer.requests.insert(self.last_ask, (donor, false));
        let mut vector = self.own_contents().listed;
        vector.extend(self.missed_events().chain(transfer.gap).map(|gap| (gap.origin, gap.last)));
        let merge = transfer.merging;
        self.core.command(Command::AskState { donor, ask: self.last_ask, vector, merge });
        if !transfer.is_in_background() {
            // Turns wait for each member only once. With `merge`, a member that does not answer in time is
            // asked again in the background.
            if !self.hooks.merge {
                self.ranks.remove(&donor);
            }
            self.await_state(self.last_ask, donor, self.patience(transfer));
        }
    }

    /// How long a donor may be silent.
    pub(super) fn patience(&self, transfer: &Transfer) -> Duration {
        if self.waits_briefly(transfer) { AT_ONCE } else { self.core.config.donor_timeout }
    }

    /// Whether turns of a member wait only for donors that are not ready, and may never be. Their states can still close the gap later.
    pub(super) fn waits_briefly(&self, transfer: &Transfer) -> bool {
        let view = self.core.views.view();
        let is_ready = |donor: &Life| view.member(donor.node).is_some_and(|member| member.ready);
        transfer.gap.is_some() && !transfer.donors.iter().any(is_ready)
    }

    /// Schedules another request to each donor.
    fn retry_later(&self, transfer: &mut Transfer) {
        if !std::mem::replace(&mut transfer.paused, true) {
            let pause = if transfer.is_in_background() {
                ASK_AGAIN * (1 << transfer.early_answers)
            } else {
                RETRY_AFTER
            };
            self.push_after(pause, Item::RetryDonors);
        }
    }

    pub(super) fn push_after(&self, pause: Duration, item: Item) {
        let core = self.core.clone();
        self.core.tasks.spawn(async move {
            core.runtime.sleep(pause).await;
            core.mailbox.push(item);
        });
    }

    pub(super) async fn retry_donors(&mut self) {
        let Some(transfer) = &mut self.transfer else { return };
        transfer.paused = false;
        transfer.tried.clear();
        self.advance().await;
    }

    pub(super) async fn state_refused(&mut self, from: NodeId, ask: u64, why: StateRefusal) {
        let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.has_asked(ask, from)) else {
            return;
        };
        let text = format!("node {from} does not send its state: {why:?}");
        self.core.log_line(Level::Debug, "devts::node", text);
        transfer.end(ask);
        if why == StateRefusal::NoState {
            self.stateless.extend(transfer.donor(from));
        }
        self.advance().await;
    }

    /// Restores or merges a snapshot, unless another one is needed.
    pub(super) async fn state_given(
        &mut self,
        from: NodeId,
        ask: u64,
        vector: Vector,
        forgotten: &[Life],
        encoded: &Bytes,
    ) {
        let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.has_asked(ask, from)) else {
            return;
        };
        transfer.end(ask);
        let in_background = transfer.is_in_background();
        let (gap, merging, had_state) = (transfer.gap, transfer.merging, self.has_state());
        let Some((mut given, state)) = Contents::split(vector, encoded.clone()) else {
            let text = format!("node {from} sent an invalid snapshot");
            self.core.log_problem(Level::Warn, "devts::node", &text, &text);
            self.ranks.remove(&from);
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
                    false => self.on_disk.merged = true,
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
        let Some(transfer) = &mut self.transfer else { return };
        transfer.replaced.get_or_insert(before);
        if transfer.gap.is_none() {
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
    pub(super) fn refuse(&self, from: NodeId, result: Option<Result<(), Error>>) {
        let text = format!("cannot take the state of node {from}: {}", failure(result).line());
        self.core.log_problem(Level::Warn, "devts::node", "state", text);
    }

    fn fail_join(&mut self, error: Error) {
        self.core.joined(Err(JoinError::Restore(error)));
        self.ended.get_or_insert(crate::shared::Cause::Requested);
    }

    /// Ends the search for a snapshot without one, so that the waiting turns run. Returns whether there was a search.
    pub(super) async fn give_up_transfer(&mut self) -> bool {
        let Some(transfer) = self.transfer.as_ref().filter(|transfer| !transfer.is_in_background()) else {
            return false;
        };
        self.finish(transfer.gap, transfer.has_restored()).await;
        true
    }

    /// Ends a transfer that has restored nothing, without reporting its gap, and lets turns run.
    pub(super) fn abandon_transfer(&mut self) {
        self.transfer = None;
        self.core.awaited.end();
        if std::mem::take(&mut self.on_disk.merged) {
            self.replace_log();
        }
        self.core.set_gate(Gate::Restoring, false);
        self.release();
        self.tell_rank();
    }

    /// Ends the transfer and lets turns run.
    async fn finish(&mut self, gap: Option<Gap>, restored: bool) {
        self.transfer = None;
        self.core.awaited.end();
        let skipped = gap.is_none() && self.skip_events_before_join(restored);
        let merged = std::mem::take(&mut self.on_disk.merged);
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
        self.baseline = Vector::new();
        for gap in &gaps {
            self.advance_to(gap.origin, gap.last);
            if self.state_existed && !restored {
                self.add_gap(*gap);
            }
        }
        !gaps.is_empty()
    }

    /// Resolves a mutual wait: two simultaneous joiners may each have the other as a donor. The one with the lower life
    /// continues without the other.
    pub(super) async fn stop_waiting_for(&mut self, joiner: Life) {
        let joins = |transfer: &&mut Transfer| transfer.gap.is_none();
        let is_ready = self.core.views.view().member(joiner.node).is_some_and(|member| member.ready);
        if let Some(transfer) = self.transfer.as_mut().filter(joins)
            && !is_ready // it has a state, and lacks events
            && self.life < Some(joiner)
            && transfer.donors.contains(&joiner)
        {
            transfer.donors.retain(|donor| *donor != joiner);
            self.advance().await;
        }
    }
}

/// Why a hook has not taken a state.
fn failure(result: Option<Result<(), Error>>) -> Error {
    result.and_then(Result::err).unwrap_or_else(|| Error::msg("it panicked"))
}
