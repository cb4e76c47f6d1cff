//! Restores, merges or declines the snapshot that a donor has sent.

use super::generations::Verdict;
use super::lineages::LineageVerdict;
use super::search::{Purpose, Search};
use crate::api::state_type::Fields;
use crate::diagnostics::names::Names;
use crate::diagnostics::stats::bytes;
use crate::dispatch::Dispatch;
use crate::error::{self, Error, UnusableState};
use crate::event_set::EventSet;
use crate::node_core::Cause;
use crate::unread::Unread;
use bytes::Bytes;
use devts_proto::claim::Vector;
use devts_proto::{Life, NodeId};
use log::Level;

/// The events of a snapshot, what its donor has left unread of them, and the encoded state.
type Parts = (EventSet, Unread, Bytes);

/// Returns `None` if the snapshot is malformed.
fn split(vector: Vector, encoded: Bytes) -> Option<Parts> {
    let (events, mut state) = EventSet::split(vector, encoded)?;
    Some((events, Unread::take_from(&mut state).ok()?, state))
}

impl Dispatch {
    /// Handles a donor's snapshot: restores it, merges it, or moves on to the next donor.
    pub(in crate::dispatch) async fn on_snapshot_received(
        &mut self,
        from: NodeId,
        request_id: u64,
        vector: Vector,
        forgotten: &[Life],
        encoded: Bytes,
    ) {
        let Some(search) = self.transfer.search.as_mut().filter(|search| search.is_pending(request_id, from))
        else {
            return;
        };
        search.end(request_id);
        let fills_gap = search.is_in_background() && search.gap().is_some();
        let purpose = search.purpose;
        let merging = search.merging;
        let Some((mut snapshot, unread, state)) = split(vector, encoded) else {
            let text = format!("node {from} sent an invalid snapshot");
            self.core.log_problem(Level::Warn, "devts::node", &text, &text);
            self.transfer.candidates.clear_rank(from);
            return self.advance().await;
        };
        self.core.origins.ignored().into_iter().for_each(|origin| snapshot.gaps.forget(origin));
        self.note_answer(from, &snapshot);
        // This may lower the snapshot's version vector, so it has to precede the comparison.
        let endangered = self.spare_queued_events(&mut snapshot);
        let verdict = self.judge_generation(&snapshot, &unread, merging);
        if verdict == Verdict::Decline {
            return self.advance().await;
        }
        // Only the restore of a backup may discard a lineage that no other state includes.
        let lineages = match merging || self.is_discarded_by(snapshot.generation()) {
            true => LineageVerdict::CompareEvents,
            false => Box::pin(self.judge_lineages(&snapshot, &state)).await,
        };
        if lineages == LineageVerdict::Refuse {
            self.report_declined(from, &snapshot);
            return self.advance().await;
        }
        let must_be_better = verdict == Verdict::CompareEvents && !merging && self.has_state();
        if must_be_better && !self.is_better(&snapshot, &unread, lineages == LineageVerdict::Wanted) {
            if purpose == Purpose::Lineage && self.is_younger_than(&snapshot.lineages()) {
                self.report_declined(from, &snapshot);
            }
            return match self.is_complete() && !snapshot.is_missing_any_of(&self.local_events()) {
                true => self.finish(purpose, false).await, // our state is already as good as the donor's
                false => self.advance().await,
            };
        }
        if fills_gap && !self.event_set.is_filled_by(&snapshot) {
            return self.advance().await;
        }
        // Defer only if we can merge. Once the queued events are handled, this snapshot would be missing them
        // and could never be restored.
        if let Some(queued) = endangered.filter(|_| self.joined && self.hooks.merge) {
            return self.defer_state(from, queued).await;
        }
        // Boxed, so that this rare path does not enlarge the future of every item.
        Box::pin(self.accept_snapshot(from, (snapshot, unread, state), forgotten)).await;
    }

    /// Restores or merges a snapshot if this binary can read it, and continues the search.
    async fn accept_snapshot(&mut self, from: NodeId, (snapshot, unread, state): Parts, forgotten: &[Life]) {
        let Some(search) = &self.transfer.search else { return };
        let Some(donor) = search.donor(from) else { return self.advance().await };
        let &Search { merging, purpose, .. } = search;
        let in_background = search.is_in_background();
        let had_state = self.has_state();
        let len = state.len();
        let events = self.without_ignored(snapshot.clone()).ranges();
        let mut incoming = match self.read_incoming(state, events, unread).await {
            Ok(incoming) => incoming,
            Err(error) => {
                let why = format!("cannot read the snapshot of node {from}: {}", error::line(error.as_ref()));
                self.core.log_problem(Level::Warn, "devts::node", &why, &why);
                return self.exclude_donor(donor, why).await;
            }
        };
        if purpose == Purpose::Repair && !merging && incoming.state.fields == Fields::More {
            self.transfer.repairs.too_new.insert(donor);
            return self.advance().await;
        }
        incoming.discards_ours = self.is_discarded_by(snapshot.generation());
        let result = self.apply_incoming(merging, incoming).await;
        if let (Ok(Ok(())), Some(log)) = (&result, &self.core.log) {
            log.applied_snapshot(len);
        }
        match self.finish_turn(result) {
            _ if self.ended.is_some() && had_state => return,
            Some(Ok(())) if merging => {
                let gaps = self.event_set.merged(&self.core, self.life, snapshot, forgotten);
                self.report_state_gaps(gaps).await;
                self.read_kept().await;
                match in_background {
                    // Handlers keep running, and their journal records cannot be replayed correctly without
                    // the merged state, so persist it now.
                    true => self.checkpoint(),
                    false => self.transfer.has_unstored_merge = true,
                }
            }
            Some(Ok(())) => self.restored(from, snapshot, forgotten, len),
            Some(Err(error)) if error.downcast_ref::<UnusableState>().is_some() => {
                return self.give_up_state(error);
            }
            result if had_state => self.refuse(from, result),
            result => return self.fail_join(failure(result)),
        }
        self.advance().await;
    }

    /// Updates the event set after the `restore` hook has succeeded.
    fn restored(&mut self, from: NodeId, snapshot: EventSet, forgotten: &[Life], len: usize) {
        let before = self.local_events();
        if self.is_discarded_by(snapshot.generation()) && snapshot.is_missing_any_of(&before) {
            let count = before.ranges().without(&snapshot.ranges()).count();
            let text = format!("a backup has replaced the state, and {count} events that only this node had");
            self.core.log_line(Level::Warn, "devts::node", text);
        }
        if snapshot.generation() > before.generation() && before.may_have_changes_without_events() {
            let text = "a backup has replaced the state, including any later changes that no event has made";
            self.core.log_line(Level::Warn, "devts::node", text);
        }
        self.event_set.restored(&self.core, self.life, snapshot, forgotten);
        let Some(search) = &mut self.transfer.search else { return };
        // Keep the value from the first restore: `is_better` checks later snapshots against it.
        search.replaced.get_or_insert(before);
        if search.purpose == Purpose::Join {
            let from = Names::among([]).of(from);
            let size = bytes(len as u64);
            let text = format!("got the state from {from} ({size})");
            self.core.log_line(Level::Info, "devts::node", text);
        }
    }

    fn give_up_state(&mut self, error: Error) {
        if !self.joined {
            return self.fail_join(error);
        }
        self.core.log_line(Level::Error, "devts::node", format_args!("is stopping after an error: {error}"));
        self.core.stop(Cause::Failed(error::line(error.as_ref())));
    }

    /// Logs that the `restore` or `merge` hook has rejected a snapshot.
    pub(in crate::dispatch) fn refuse(&self, from: NodeId, result: Option<Result<(), Error>>) {
        let text = format!(
            "cannot apply the state of node {from}: {}",
            crate::error::line(failure(result).as_ref())
        );
        self.core.log_problem(Level::Warn, "devts::node", "state", text);
    }
}

/// Returns the error of a failed or panicked `restore` or `merge` hook.
fn failure(result: Option<Result<(), Error>>) -> Error {
    result.and_then(Result::err).unwrap_or_else(|| Error::msg("it panicked"))
}
