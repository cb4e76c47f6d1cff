//! Tracks the commands of this node's callers until they are applied.
//!
//! A command enters the [`inbox`], *waits* in the [lane](crate::support::lanes) of its issuer for admission,
//! for room in the [`window`] and for [slower replicas](pacing), and is then [`sent`] to the leader in a
//! batch. One that the leader has refused or lost waits again in its old place, and must be admitted again.

pub(crate) mod call;
pub(crate) mod inbox;
pub(crate) mod pacing;
pub(crate) mod sent;
#[cfg(test)]
mod tests;
mod window;

use super::check::Verifier;
use super::erased::AnyReply;
use crate::batching::{Backlog, Batcher, Due, ENOUGH_BYTES};
use crate::error::StoreError;
use crate::storage::record::Position;
use crate::support::byte_limit::{ByteLimit, Flight};
use crate::support::lanes::{Issuer, Lane, Lanes};
use crate::support::overload::Priority;
use call::{Call, Pause};
use devts::__private::Overload;
use inbox::{Arrivals, Outcome};
use pacing::Pacing;
use sent::{Batch, Sendable, Sent, SentCommand};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use window::Window;

/// The target size of a batch. The last command may exceed it.
const BATCH_BYTES: usize = 256 << 10;
/// The size that is charged against a batch per command, in addition to the command itself.
const OVERHEAD: usize = 64;

/// What admission does with a waiting call.
pub(crate) enum Verdict {
    Send,
    /// The call keeps waiting, and so do all later ones.
    Block,
    /// The call waits for an upgrade or for space, and later ones may overtake it.
    StepAside,
    Fail(StoreError),
}

#[derive(Default)]
pub(crate) struct Callers {
    arrivals: Option<Arrivals>,
    /// Each lane is ordered by number.
    waiting: Lanes<VecDeque<Call>>,
    sent: Sent,
    pub(crate) batcher: Batcher,
    /// When the last command was sent that has got its reply in this turn.
    last_reply_sent_at: Option<Duration>,
    window: Window,
    pacing: Pacing,
    /// The bulk calls that have been applied during the present pause, with their replies.
    withheld: Vec<(Call, Box<dyn AnyReply>)>,
    bulk_sent_at: Option<Duration>,
    /// The size of the sent commands beyond which further ones wait.
    byte_limit: ByteLimit,
    /// The batches that are being timed for that limit, each with the id of its last command.
    timed: VecDeque<(u64, Flight)>,
    /// The number of calls that have got their reply.
    served: u64,
    /// The id of the first call, by which a `Check` distinguishes this process from others.
    first_id: Option<u64>,
    last_number: u64,
    /// Why the leader refused part of the last batch.
    refused: Option<StoreError>,
    /// Whether the next batch has to wait for a tick, because the last one was refused or lost.
    is_paused: bool,
    applied_term: u64,
    pub(super) check: Option<Arc<dyn Verifier>>,
}

impl Callers {
    pub(crate) fn on_arrivals(&mut self, arrivals: Arrivals) {
        self.arrivals = Some(arrivals);
    }

    /// Returns whether no command is pending.
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_waiting() && self.sent.is_empty() && !self.has_paused_calls()
    }

    /// Returns whether a command of this node may be in the Raft log.
    pub(crate) fn awaits_replies(&self) -> bool {
        !self.sent.is_empty()
    }

    fn has_waiting(&self) -> bool {
        self.arrivals.is_some() || self.next_waiting().is_some()
    }

    /// Returns the call whose turn is next, among those that are not paused.
    fn next_waiting(&self) -> Option<&Call> {
        self.waiting.peek(|lane| lane.front().filter(|_| !self.pacing.holds_back(lane, &self.window)))
    }

    fn lane_of(&mut self, call: &Call) -> &mut VecDeque<Call> {
        &mut self.waiting.of(call.request.issuer).calls
    }

    pub(crate) fn has_capacity(&self) -> bool {
        self.sent.bytes() < self.byte_limit.get()
    }

    fn is_window_full(&self) -> bool {
        self.next_waiting()
            .is_some_and(|next| self.sent.len() >= self.pacing.window_for(&next.request, &self.window))
    }

    /// Returns whether calls wait because this node, the leader or a slower replica has too many commands
    /// in progress.
    pub(crate) fn is_congested(&self) -> bool {
        self.is_window_full() || self.has_paused_calls() || self.refused == Some(StoreError::Busy)
    }

    /// Returns whether the excess of an issuer has been refused lately.
    pub(crate) fn is_overloaded(&self, now: Duration) -> bool {
        self.waiting.is_overloaded(now)
    }

    /// Returns for how long the oldest waiting call has been held back.
    pub(crate) fn longest_wait(&self, now: Duration) -> Duration {
        let oldest = self.waiting.iter().filter_map(|lane| lane.calls.front());
        oldest.map(|call| call.request.waiting(now).waited).max().unwrap_or_default()
    }

    pub(crate) fn served(&self) -> u64 {
        self.served
    }

    /// Takes the time that the state machine has needed for a batch of `commands`, after their replies.
    pub(crate) fn on_batch_applied(&mut self, commands: usize, time: Duration) {
        self.window.on_batch(commands, time);
    }

    /// Takes a time in which the state machine had work, but its node has run other turns.
    pub(crate) fn on_machine_delayed(&mut self, time: Duration) {
        self.window.on_delay(time);
    }

    /// Empties the inbox, and gives each call a random id.
    pub(crate) fn take_arrivals(&mut self, mut random: impl FnMut() -> u64) {
        for request in self.arrivals.take().map(Arrivals::take).unwrap_or_default() {
            let id = random();
            let sequence = match request.issuer {
                Issuer::ThisNode => *self.first_id.get_or_insert(id),
                Issuer::Client(_) => id, // no order is promised for its commands
            };
            self.last_number += 1;
            self.check.iter().for_each(|check| check.call_started(id, sequence));
            let call =
                Call { request, id, number: self.last_number, never_pauses: false, confirmation: None };
            let is_urgent = call.request.priority == Priority::Urgent;
            let lane = self.lane_of(&call);
            lane.push_back(call);
            if is_urgent {
                pacing::exempt(lane);
            }
        }
    }

    /// Returns what may be sent to the leader of this term now.
    pub(crate) fn sendable(&self, term: u64) -> Sendable {
        match self.sent.sendable(term) {
            _ if self.is_paused => Sendable::Nothing,
            // Large batches would only queue up on the link, ahead of acknowledgements and reads.
            Sendable::NextCommands if self.sent.bytes() >= BATCH_BYTES => Sendable::Nothing,
            Sendable::Commands | Sendable::NextCommands if !self.has_waiting() || self.is_window_full() => {
                Sendable::Nothing
            }
            sendable => sendable,
        }
    }

    /// Returns when the next batch is due, which `sendable` must allow.
    pub(crate) fn next_batch(&mut self, sendable: Sendable, now: Duration) -> Due {
        let (calls, bytes) = match self.next_waiting() {
            // These calls were already delayed once, by a full batch, a refusal or a tick.
            Some(_) => (0, ENOUGH_BYTES),
            None => self.arrivals.as_ref().map_or((0, 0), Arrivals::size),
        };
        let is_delivering = sendable == Sendable::NextCommands;
        self.batcher.due(Backlog { calls, bytes, is_delivering, is_committing: !self.sent.is_empty() }, now)
    }

    /// Runs `wake` once the inbox has this many calls, or enough bytes for a batch.
    pub(crate) fn wake_at(&self, calls: usize, wake: impl FnOnce() + Send + 'static) {
        if let Some(arrivals) = &self.arrivals {
            arrivals.wake_at(calls, ENOUGH_BYTES, Box::new(wake));
        }
    }

    /// See [`Batcher::end_turn`].
    pub(crate) fn end_turn(&mut self, now: impl FnOnce() -> Duration) -> bool {
        let Some(sent_at) = self.last_reply_sent_at.take() else { return false };
        let now = now();
        self.batcher.on_committed(now.saturating_sub(sent_at), now);
        self.batcher.end_turn(self.has_waiting(), || now)
    }

    /// Passes each waiting call to `judge` in its turn, and removes and returns the calls of the next batch.
    pub(crate) fn admit(&mut self, mut judge: impl FnMut(&mut Call) -> Verdict) -> Vec<Call> {
        let waiting: usize = self.waiting.iter().map(|lane| lane.calls.len()).sum();
        let mut admitted = Vec::with_capacity(waiting.min(BATCH_BYTES / OVERHEAD));
        let mut kept = Vec::new();
        let mut is_blocked = false;
        let mut bytes = 0;
        // Most calls have the timeout of the one before, so the size is rarely computed.
        let mut sized_for = None;
        let mut window = 0;
        while bytes < BATCH_BYTES
            && let Some(Call { request, .. }) = self.next_waiting()
        {
            if sized_for.replace(request.timeout) != Some(request.timeout) {
                window = self.pacing.window_for(request, &self.window);
            }
            if self.sent.len() + admitted.len() >= window {
                break;
            }
            let mut call = self.pop_waiting().expect("its timeout was just read");
            if call.request.reply.is_canceled() {
                continue;
            }
            match judge(&mut call) {
                Verdict::Send if !is_blocked => {
                    bytes += call.request.command.len() + OVERHEAD;
                    admitted.push(call);
                }
                Verdict::Send | Verdict::Block => {
                    is_blocked = true;
                    kept.push(call);
                }
                Verdict::StepAside => {
                    self.check.iter().for_each(|check| check.call_stepped_aside(call.id));
                    kept.push(call);
                }
                Verdict::Fail(error) => self.end(call, Err(error)),
            }
        }
        kept.into_iter().rev().for_each(|call| self.lane_of(&call).push_front(call));
        admitted
    }

    fn pop_waiting(&mut self) -> Option<Call> {
        let Callers { waiting, pacing, window, .. } = self;
        waiting.pop(|lane| if pacing.holds_back(lane, window) { None } else { lane.pop_front() })
    }

    /// Returns the waiting call with this number.
    pub(crate) fn waiting_mut(&mut self, number: u64) -> Option<&mut Call> {
        self.waiting.iter_mut().find_map(|lane| {
            let index = lane.calls.binary_search_by_key(&number, |call| call.number).ok()?;
            lane.calls.get_mut(index)
        })
    }

    /// Fails the waiting calls for which `error_of` returns an error. It also gets the judge of their lane.
    pub(crate) fn fail_waiting(
        &mut self,
        mut error_of: impl FnMut(&Call, &mut Overload) -> Option<StoreError>,
    ) {
        let mut waiting = std::mem::take(&mut self.waiting);
        for Lane { calls, overload, .. } in waiting.iter_mut() {
            for call in std::mem::take(calls) {
                match error_of(&call, overload) {
                    Some(error) => self.end(call, Err(error)),
                    None if call.request.reply.is_canceled() => {}
                    None => calls.push_back(call),
                }
            }
        }
        self.waiting = waiting;
    }

    /// Records that these calls are sent to the leader of `term`.
    pub(crate) fn begin_batch(&mut self, term: u64, calls: Vec<Call>, now: Duration) -> Batch {
        self.batcher.on_started(now);
        let load = self.window.load(self.sent.len());
        let last = calls.last().map(|call| (call.id, call.request.timeout));
        if calls.last().is_some_and(|call| call.request.is_bulk()) {
            self.bulk_sent_at = Some(now);
        }
        let batch = self.sent.begin_batch(term, calls, load, now);
        if let Some((id, timeout)) = last.filter(|_| self.sent.bytes() > BATCH_BYTES) {
            self.timed.push_back((id, Flight { sent_at: now, bytes: self.sent.bytes(), timeout }));
        }
        batch
    }

    /// Handles the response to a batch: the first `appended` commands were appended, and the rest waits
    /// again. `last` is the receiver's last log index, if it is the leader of the batch's term.
    pub(crate) fn on_batch_response(
        &mut self,
        batch: Batch,
        appended: usize,
        refused: Option<StoreError>,
        last: Option<u64>,
    ) {
        let Some(calls) = self.sent.on_response(batch, appended, last) else { return };
        // The reason of a refusal outlasts the responses to the batches that have overlapped with it.
        let keeps_reason = refused.is_none() && (self.is_paused || !calls.is_empty());
        self.is_paused |= last.is_none() || refused.is_some();
        if !keeps_reason {
            self.refused = refused;
        }
        self.requeue(calls);
    }

    /// Handles a batch whose response was lost. Any of its commands may have been appended.
    pub(crate) fn lost(&mut self, batch: Batch) {
        self.on_batch_response(batch, usize::MAX, None, None);
    }

    /// Completes a call, if the command with this id was submitted on this node.
    pub(crate) fn on_applied(&mut self, id: u64, reply: Box<dyn AnyReply>) {
        if !self.sent.contains(id) {
            return;
        }
        while let Some(SentCommand { call, sent_at, load, .. }) = self.sent.pop_first() {
            if call.id == id {
                self.served += 1;
                self.window.on_reply(load);
                self.last_reply_sent_at = Some(sent_at);
                self.batcher.on_reply(|| self.arrivals.as_ref().map_or(0, |arrivals| arrivals.size().0));
                return self.reply(call, reply);
            }
            self.end(call, Err(StoreError::Unknown)); // it was in a snapshot, or an operator has skipped it
        }
    }

    /// Takes the position up to which the state machine has applied the log. Returns whether that has
    /// unblocked the waiting commands.
    pub(crate) fn on_progress(&mut self, applied: Position) -> bool {
        // A new leader refuses commands until it has committed an entry of its term.
        let has_new_leader = std::mem::replace(&mut self.applied_term, applied.term) != applied.term;
        let has_resumed = has_new_leader && std::mem::take(&mut self.is_paused);
        let is_resolved = !self.sent.is_empty() && self.sent.is_passed_by(applied);
        if is_resolved {
            self.requeue_lost();
        }
        has_resumed || is_resolved
    }

    fn requeue_lost(&mut self) {
        let mut lost = Vec::new();
        while let Some(SentCommand { call, may_be_skipped, .. }) = self.sent.pop_first() {
            match may_be_skipped {
                true => self.end(call, Err(StoreError::Unknown)),
                false => lost.push(call),
            }
        }
        self.requeue(lost);
    }

    fn requeue(&mut self, calls: Vec<Call>) {
        if !calls.is_empty() {
            calls.into_iter().for_each(|call| self.lane_of(&call).push_back(call));
            for lane in self.waiting.iter_mut() {
                lane.calls.make_contiguous().sort_by_key(|call| call.number);
            }
        }
    }

    /// Fails the calls that have timed out, drops the waiting ones that were cancelled, and ends all pauses.
    ///
    /// A command that was sent is applied even if it is cancelled, so it keeps its place in the window.
    /// Otherwise callers that give up quickly could fill the Raft log with any amount of work.
    pub(crate) fn tick(&mut self, now: Duration) {
        let has_ended = |call: &Call| now >= call.request.deadline;
        for SentCommand { call, load, .. } in self.sent.remove_if(has_ended) {
            self.window.on_reply(load); // or a machine that is too slow for any reply would never be measured
            self.end(call, Err(StoreError::Unknown));
        }
        while let Some((_, flight)) = self.timed.pop_front_if(|(id, _)| !self.sent.contains(*id)) {
            self.byte_limit.on_end(flight, now);
        }
        self.release_replies(|call| call.request.waiting(now).is_late());
        let error = self.refused.clone().unwrap_or(StoreError::NoMajority);
        self.fail_waiting(|call, _| has_ended(call).then(|| error.clone()));
        self.waiting.prune(VecDeque::is_empty, now);
        let waiting = self.waiting.iter_mut().flat_map(|lane| &mut lane.calls);
        for confirmation in waiting.filter_map(|call| call.confirmation.as_mut()) {
            confirmation.pause.take_if(|pause| *pause == Pause::Tick);
        }
        self.is_paused = false;
    }

    /// A snapshot has replaced the state, so not seeing a command no longer proves that it was not applied.
    ///
    /// The commands that were sent must not be retried, unless the leader refuses them. Their callers keep
    /// waiting, because a command can still arrive after the snapshot.
    pub(crate) fn on_state_replaced(&mut self) {
        self.sent.on_state_replaced();
    }

    fn end(&self, call: Call, outcome: Outcome) {
        self.check.iter().for_each(|check| check.call_ended(call.id, outcome.as_ref().err()));
        _ = call.request.reply.send(outcome);
    }
}
