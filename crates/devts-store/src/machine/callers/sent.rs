//! The commands that were sent to a leader and are not applied yet. Decides when one may be sent again, so
//! that none is applied twice or out of order.
//!
//! A command is resent only after this node has applied the Raft log past the last position that the command
//! could have. Two invariants bound that position:
//!
//! * A command is valid only in the term for which it was sent. So it cannot follow an entry of a later term.
//! * Calls between two nodes are delivered in order. So if the command is in the leader's log at all, it is
//!   at or before the last index that the leader reports for the same batch, or for one that was sent after
//!   that request had ended.
//!
//! A further batch is appended only if the leader of its term has appended all earlier commands. Either this
//! node knows that, or the batch names the command that it must follow. The applied commands are then a
//! prefix of the sent ones, and the rest can be resent in order. A call that times out no longer holds back
//! later ones: by the same invariants, its command precedes them or is lost.

use super::call::Call;
use super::window::Load;
use crate::batching::MAX_IN_FLIGHT;
use crate::storage::record::Position;
use std::collections::VecDeque;
use std::hash::{BuildHasherDefault, Hasher};
use std::ops::Range;
use std::time::Duration;

pub(super) struct SentCommand {
    pub(super) call: Call,
    pub(super) sent_at: Duration,
    pub(super) load: Load,
    /// A sequence number over all batches. A command that is resent gets a new one.
    slot: u64,
    /// A snapshot was installed after the command was sent, and may contain it.
    pub(super) may_be_skipped: bool,
}

/// A batch that is in flight to a leader.
pub(crate) struct Batch {
    /// The id of the command that this batch must follow, if the leader may not have appended that.
    pub(crate) after: Option<u64>,
    /// See [`Sent::series`].
    series: u64,
    slots: Range<u64>,
}

/// What is known about the commands in the leader's log.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Knowledge {
    #[default]
    Appended,
    /// A response was lost. An empty batch has to query the leader's last index.
    Unanswered,
    /// That index is known, and applying the log up to it will show which commands the leader has.
    Bounded,
}

/// What may be sent to the leader of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sendable {
    Nothing,
    EmptyBatch,
    Commands,
    /// Commands that follow a batch which is still in flight.
    NextCommands,
}

#[derive(Default)]
pub(super) struct Sent {
    /// In the order in which they were sent. All were sent for `term`.
    commands: VecDeque<SentCommand>,
    #[expect(clippy::disallowed_types, reason = "the hasher is not random, and the set is never iterated")]
    ids: std::collections::HashSet<u64, BuildHasherDefault<IdHasher>>,
    next_slot: u64,
    bytes: usize,
    term: u64,
    /// The last log position that a command can have, unless its batch is in flight.
    bound: Position,
    knowledge: Knowledge,
    /// Changes with `term`, so that a late response of an earlier leader is ignored.
    series: u64,
    /// The number of batches of this series that wait for their response. Those can arrive in any order.
    in_flight: usize,
    /// The id of the last command that was sent. `None` after a refusal or a loss, which no batch may
    /// overlap.
    last_id: Option<u64>,
}

/// Ids are random numbers that this node has drawn, so each can be its own hash.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |high, byte| high << 8 | u64::from(*byte));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Returns a position that sorts after all entries of `term`, and before all entries of later terms.
fn end_of(term: u64) -> Position {
    Position { term: term + 1, index: 0 }
}

impl Sent {
    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn sendable(&self, term: u64) -> Sendable {
        if term == self.term && self.in_flight > 0 {
            let may_follow = self.last_id.is_some() && self.in_flight < MAX_IN_FLIGHT;
            return if may_follow { Sendable::NextCommands } else { Sendable::Nothing };
        }
        match self.knowledge {
            _ if self.is_empty() => Sendable::Commands,
            _ if term != self.term => Sendable::Nothing,
            Knowledge::Appended => Sendable::Commands,
            Knowledge::Unanswered => Sendable::EmptyBatch,
            Knowledge::Bounded => Sendable::Nothing,
        }
    }

    /// Records a batch that [`sendable`](Sent::sendable) allows. `load` is that of the earlier commands.
    pub(super) fn begin_batch(
        &mut self,
        term: u64,
        calls: Vec<Call>,
        mut load: Load,
        now: Duration,
    ) -> Batch {
        if self.is_empty() {
            self.knowledge = Knowledge::Appended;
            self.bound = Position::default();
        }
        if std::mem::replace(&mut self.term, term) != term {
            self.series += 1;
            self.in_flight = 0;
        }
        let after = self.last_id.filter(|_| self.in_flight > 0);
        self.last_id = calls.last().map(|call| call.id);
        self.in_flight += 1;
        let slots = self.next_slot..self.next_slot + calls.len() as u64;
        self.next_slot = slots.end;
        self.ids.extend(calls.iter().map(|call| call.id));
        self.bytes += calls.iter().map(|call| call.request.command.len()).sum::<usize>();
        let command = |(call, slot)| SentCommand {
            call,
            sent_at: now,
            load: load.add_command(),
            slot,
            may_be_skipped: false,
        };
        self.commands.extend(calls.into_iter().zip(slots.clone()).map(command));
        Batch { after, series: self.series, slots }
    }

    /// Handles the response to a batch, of whose commands at most the first `appended` are in the log. `last`
    /// is the receiver's last log index, if it is the leader of the batch's term.
    ///
    /// Returns the calls that were refused, or `None` if a batch has been sent for another term since.
    pub(super) fn on_response(
        &mut self,
        batch: Batch,
        appended: usize,
        last: Option<u64>,
    ) -> Option<Vec<Call>> {
        if batch.series != self.series {
            return None;
        }
        self.in_flight -= 1;
        let first_refused = batch.slots.start.saturating_add(appended as u64).min(batch.slots.end);
        match last.map(|index| Position { term: self.term, index }) {
            Some(last) if batch.slots.is_empty() => {
                self.bound = last;
                self.knowledge = Knowledge::Bounded;
            }
            Some(last) => self.bound = self.bound.max(last),
            None if first_refused == batch.slots.start => {}
            None => {
                self.bound = end_of(self.term);
                self.knowledge = Knowledge::Unanswered;
            }
        }
        if last.is_none() || first_refused < batch.slots.end {
            self.last_id = None;
        }
        let place_of = |slot| self.commands.partition_point(|command| command.slot < slot);
        let refused = place_of(first_refused)..place_of(batch.slots.end);
        let refused = Vec::from_iter(self.commands.drain(refused));
        Some(refused.into_iter().map(|command| self.forget(command).call).collect())
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.ids.contains(&id)
    }

    pub(super) fn pop_first(&mut self) -> Option<SentCommand> {
        self.commands.pop_front().map(|command| self.forget(command))
    }

    /// Returns whether none of the commands can appear after this position.
    pub(super) fn is_passed_by(&self, applied: Position) -> bool {
        applied >= if self.in_flight > 0 { end_of(self.term) } else { self.bound }
    }

    /// Removes the calls for which `has_ended` returns true.
    pub(super) fn remove_if(&mut self, has_ended: impl Fn(&Call) -> bool) -> Vec<SentCommand> {
        if !self.commands.iter().any(|command| has_ended(&command.call)) {
            return Vec::new();
        }
        let (ended, kept) = self.commands.drain(..).partition(|command| has_ended(&command.call));
        self.commands = kept;
        VecDeque::into_iter(ended).map(|command| self.forget(command)).collect()
    }

    pub(super) fn on_state_replaced(&mut self) {
        self.commands.iter_mut().for_each(|command| command.may_be_skipped = true);
    }

    fn forget(&mut self, command: SentCommand) -> SentCommand {
        self.ids.remove(&command.call.id);
        self.bytes -= command.call.request.command.len();
        command
    }
}
