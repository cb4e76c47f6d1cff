//! Tracks this node's commands from submission until they are applied, and resends them without ever applying
//! one twice.
//!
//! A command is resent only after this node has applied the Raft log past the last position that the command
//! could have. Two invariants bound that position:
//!
//! * A command is valid only in the term for which it was sent. So it cannot follow an entry of a later term.
//! * Calls between two nodes are delivered in order. So if the command is in the leader's log at all, it is
//!   at or before the last index that the leader reports for the same batch or any later one.

use crate::error::StoreError;
use crate::storage::record::Position;
use bytes::Bytes;
use devts::NodeId;
use futures_channel::oneshot::{Receiver, Sender, channel};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The maximum size of all pending commands. Further callers retry until their deadline.
const MAX_BYTES: usize = 8 << 20;
/// The target size of a batch. The last command may exceed it.
const BATCH: usize = 256 << 10;

/// Receives the reply once this node has applied the command. It is closed without a reply if the node stops.
pub(crate) type ReplyReceiver<R> = Receiver<Result<R, StoreError>>;

struct Caller<R> {
    value: Bytes,
    reply: Sender<Result<R, StoreError>>,
    /// The deadline of the call.
    deadline: Duration,
    /// The last log position that the command can have. `None` while the command is not in flight.
    last_possible: Option<Position>,
    /// A snapshot was installed after the command was sent, and may contain it.
    may_be_skipped: bool,
    /// A node that has appeared since the command was admitted, and may not know it.
    newcomer: Option<NodeId>,
}

/// Returns a position that sorts after all entries of `term`, and before all entries of later terms.
fn end_of(term: u64) -> Position {
    Position { term: term + 1, index: 0 }
}

/// A batch of commands that is in flight to the leader of a term.
pub(crate) struct Batch {
    term: u64,
    ids: Vec<u64>,
    /// Commands from earlier batches of this term whose response was lost. The response to this batch bounds
    /// their position too.
    unanswered: Vec<u64>,
}

/// The pending commands of this node.
pub(crate) struct Callers<R> {
    /// The callers, by command id.
    callers: BTreeMap<u64, Caller<R>>,
    bytes: usize,
    /// The ids of the commands to send. Some of their callers may have timed out.
    queue: VecDeque<u64>,
    /// The term of the batch in flight. Only one batch per term is in flight at a time.
    in_flight_term: Option<u64>,
    /// A term, and the commands sent in it whose response was lost.
    unanswered: (u64, Vec<u64>),
    /// Why the leader refused part of the last batch.
    refused: Option<StoreError>,
    /// Whether the next batch has to wait for a tick, because the last one was refused or lost.
    is_paused: bool,
}

impl<R> Default for Callers<R> {
    fn default() -> Callers<R> {
        Callers {
            callers: BTreeMap::new(),
            bytes: 0,
            queue: VecDeque::new(),
            in_flight_term: None,
            unanswered: (0, Vec::new()),
            refused: None,
            is_paused: false,
        }
    }
}

impl<R> Callers<R> {
    pub(crate) fn has_capacity(&self) -> bool {
        self.bytes < MAX_BYTES
    }

    /// Queues a command. `value` is the payload of its log entry.
    pub(crate) fn add(&mut self, id: u64, value: Bytes, deadline: Duration) -> ReplyReceiver<R> {
        let (reply, receiver) = channel();
        self.bytes += value.len();
        self.callers.insert(
            id,
            Caller { value, reply, deadline, last_possible: None, may_be_skipped: false, newcomer: None },
        );
        self.queue.push_back(id);
        receiver
    }

    /// Completes a call, if the command with this id was submitted on this node.
    pub(crate) fn end(&mut self, id: u64, reply: Result<R, StoreError>) {
        if let Some(caller) = self.callers.remove(&id) {
            self.bytes -= caller.value.len();
            _ = caller.reply.send(reply);
        }
    }

    /// Revokes the admission of all commands. Instead of being sent or resent, they fail with `Unresponsive`,
    /// and their callers submit them again.
    pub(crate) fn on_newcomer(&mut self, node: NodeId) {
        self.callers.values_mut().for_each(|caller| caller.newcomer = Some(node));
    }

    /// Returns the next batch for the leader of this term, and its payloads. An empty batch only queries the
    /// leader's last index.
    pub(crate) fn next(&mut self, term: u64) -> Option<(Batch, Vec<Bytes>)> {
        if self.is_paused || self.in_flight_term == Some(term) {
            return None;
        }
        let mut ids = Vec::new();
        let mut values = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH
            && let Some(id) = self.queue.pop_front()
        {
            let Some(caller) = self.callers.get_mut(&id) else { continue };
            if let Some(node) = caller.newcomer {
                self.end(id, Err(StoreError::Unresponsive { node }));
            } else {
                caller.last_possible = Some(end_of(term));
                bytes += caller.value.len();
                ids.push(id);
                values.push(caller.value.clone());
            }
        }
        let (unanswered_term, unanswered) = std::mem::take(&mut self.unanswered);
        let unanswered = if unanswered_term == term { unanswered } else { Vec::new() };
        if ids.is_empty() && unanswered.is_empty() {
            return None;
        }
        self.in_flight_term = Some(term);
        Some((Batch { term, ids, unanswered }, values))
    }

    /// Handles the response to a batch: the first `appended` commands were appended, and the rest is queued
    /// again. `last` is the receiver's last log index, if it is the leader of the batch's term.
    pub(crate) fn on_batch_response(
        &mut self,
        mut batch: Batch,
        appended: usize,
        refused: Option<StoreError>,
        last: Option<u64>,
    ) {
        let term = batch.term;
        for id in batch.ids.split_off(appended.min(batch.ids.len())).into_iter().rev() {
            if let Some(caller) = self.sent(id, term) {
                caller.last_possible = None;
                caller.may_be_skipped = false;
                self.queue.push_front(id);
            }
        }
        let mut open = [batch.unanswered, batch.ids].concat();
        open.retain(|id| self.sent(*id, term).is_some());
        match last {
            Some(index) => open.iter().for_each(|id| self.set_last_possible(*id, Position { term, index })),
            None if term >= self.unanswered.0 => self.unanswered = (term, open),
            None => {}
        }
        self.is_paused = last.is_none() || refused.is_some();
        self.refused = refused;
        self.in_flight_term.take_if(|in_flight_term| *in_flight_term == term);
    }

    /// Handles a batch whose response was lost. Any of its commands may have been appended.
    pub(crate) fn lost(&mut self, batch: Batch) {
        self.on_batch_response(batch, usize::MAX, None, None);
    }

    /// Returns the caller of a command that was sent in this term and has no tighter bound on its position
    /// yet.
    fn sent(&mut self, id: u64, term: u64) -> Option<&mut Caller<R>> {
        self.callers.get_mut(&id).filter(|caller| caller.last_possible == Some(end_of(term)))
    }

    fn set_last_possible(&mut self, id: u64, last_possible: Position) {
        self.callers.entry(id).and_modify(|caller| caller.last_possible = Some(last_possible));
    }

    /// Requeues the commands that can no longer appear after `applied`, and fails the calls that have timed
    /// out or were cancelled.
    pub(crate) fn tick(&mut self, applied: Position, now: Duration) {
        let mut ended = Vec::new();
        for (id, caller) in &mut self.callers {
            if caller.may_be_skipped
                && caller.last_possible.is_some_and(|last_possible| last_possible <= applied)
            {
                ended.push((*id, StoreError::Unknown));
                continue;
            }
            if caller.last_possible.take_if(|last_possible| *last_possible <= applied).is_some() {
                self.queue.push_back(*id);
            }
            if now >= caller.deadline || caller.reply.is_canceled() {
                let refused = self.refused.clone().unwrap_or(StoreError::NoMajority);
                ended.push((*id, if caller.last_possible.is_some() { StoreError::Unknown } else { refused }));
            }
        }
        ended.into_iter().for_each(|(id, error)| self.end(id, Err(error)));
        self.queue.retain(|id| self.callers.contains_key(id));
        self.is_paused = false;
    }

    /// Fails all calls as their deadlines would.
    pub(crate) fn expire_all(&mut self) {
        self.tick(Position::default(), Duration::MAX);
    }

    /// A snapshot has replaced the state, so not seeing a command no longer proves that it was not applied.
    ///
    /// The commands that were sent must not be retried, unless the leader refuses them. Their callers keep
    /// waiting, because a command can still arrive after the snapshot.
    pub(crate) fn on_state_replaced(&mut self) {
        for caller in self.callers.values_mut() {
            caller.may_be_skipped = caller.last_possible.is_some();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Callers, Position, StoreError};
    use std::time::Duration;

    const DEADLINE: Duration = Duration::from_secs(10);

    /// Advances the applied position, and returns the next batch with its concatenated payloads.
    fn sent_at(callers: &mut Callers<()>, term: u64, index: u64) -> Option<(super::Batch, String)> {
        callers.tick(Position { term, index }, Duration::ZERO);
        let (batch, values) = callers.next(term)?;
        Some((batch, String::from_utf8(values.concat()).unwrap()))
    }

    #[test]
    fn unacknowledged_command_is_resent_only_after_the_leaders_last_index_is_applied() {
        let mut callers = Callers::default();
        let _receivers = [callers.add(1, "a".into(), DEADLINE), callers.add(2, "b".into(), DEADLINE)];
        let (batch, values) = sent_at(&mut callers, 1, 5).unwrap();
        assert_eq!(values, "ab");
        assert!(sent_at(&mut callers, 1, 5).is_none(), "only one batch may be in flight");
        callers.lost(batch);
        let (batch, values) = sent_at(&mut callers, 1, 5).unwrap();
        assert_eq!(values, "");
        callers.on_batch_response(batch, 0, None, Some(8));
        callers.end(1, Ok(()));
        assert!(sent_at(&mut callers, 1, 7).is_none());
        assert_eq!(sent_at(&mut callers, 1, 8).unwrap().1, "b");
    }

    #[test]
    fn late_response_from_an_earlier_term_is_ignored() {
        let mut callers = Callers::default();
        let _receiver = callers.add(1, "a".into(), DEADLINE);
        let (early, _) = sent_at(&mut callers, 1, 5).unwrap();
        let (late, values) = sent_at(&mut callers, 2, 6).unwrap();
        assert_eq!(values, "a");
        callers.on_batch_response(early, 0, Some(StoreError::Busy), Some(5));
        callers.on_batch_response(late, 1, None, Some(7));
        assert!(sent_at(&mut callers, 2, 6).is_none());
    }

    #[test]
    fn snapshot_leaves_only_accepted_commands_in_doubt() {
        let mut callers = Callers::default();
        let mut accepted = callers.add(1, "a".into(), DEADLINE);
        let _refused = callers.add(2, "b".into(), DEADLINE);
        let (batch, _) = sent_at(&mut callers, 1, 5).unwrap();
        callers.on_state_replaced();
        callers.on_batch_response(batch, 1, Some(StoreError::Busy), Some(6));
        assert_eq!(sent_at(&mut callers, 1, 6).unwrap().1, "b");
        assert_eq!(accepted.try_recv(), Ok(Some(Err(StoreError::Unknown))));
    }

    #[test]
    fn timeout_is_unknown_only_for_commands_that_the_leader_accepted() {
        let mut callers = Callers::default();
        let mut receivers = [callers.add(1, "a".into(), DEADLINE), callers.add(2, "b".into(), DEADLINE)];
        let (batch, _) = sent_at(&mut callers, 1, 5).unwrap();
        callers.on_batch_response(batch, 1, Some(StoreError::Busy), Some(6));
        callers.tick(Position { term: 1, index: 5 }, DEADLINE);
        let errors = receivers.each_mut().map(|receiver| receiver.try_recv().unwrap().unwrap().unwrap_err());
        assert_eq!((errors, callers.bytes), ([StoreError::Unknown, StoreError::Busy], 0));
    }
}
