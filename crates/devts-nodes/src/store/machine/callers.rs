//! The callers of a node whose commands wait: for the way to the leader, and then for their place in the log.
//!
//! A command happens once. It counts only in the term for which it was sent, so it never comes once this node has applied an entry of a later one. And
//! calls between two nodes keep their order: it is in the leader's log no later than the end that the leader reports for the same batch, or for a
//! later one. A command that this node has not seen by then is sent again.

use crate::store::error::StoreError;
use crate::store::storage::record::Position;
use bytes::Bytes;
use futures_channel::oneshot::{Receiver, Sender, channel};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// So many bytes of commands can wait. Later callers try again until their time is up.
const MAX_BYTES: usize = 8 << 20;
/// A batch has so many bytes, and one more command.
const BATCH: usize = 256 << 10;

/// The reply of a command, once this node has applied it. It ends without one if the node stops.
pub(crate) type Ending<R> = Receiver<Result<R, StoreError>>;

struct Caller<R> {
    value: Bytes,
    reply: Sender<Result<R, StoreError>>,
    /// When its time is up.
    end: Duration,
    /// Once it is sent: the command is in the log up to here, or nowhere.
    latest: Option<Position>,
    /// A snapshot was installed after the command was sent, and may contain it.
    may_be_skipped: bool,
}

/// After all entries of a term, and before those of later ones.
fn end_of(term: u64) -> Position {
    Position { term: term + 1, index: 0 }
}

/// Commands on their way to the leader of a term.
pub(crate) struct Batch {
    term: u64,
    ids: Vec<u64>,
    /// Those of earlier batches of the term that have got no answer.
    unanswered: Vec<u64>,
}

/// See the module.
pub(crate) struct Callers<R> {
    /// By the ids of their commands.
    callers: BTreeMap<u64, Caller<R>>,
    bytes: usize,
    /// The commands to send. Their callers may be gone.
    queue: VecDeque<u64>,
    /// The term of the batch that is on its way. The next one of this term waits for its end.
    sends: Option<u64>,
    /// A term, and its commands that have got no answer.
    unanswered: (u64, Vec<u64>),
    /// Why the last batch was not taken as a whole. Then the next one waits for a tick.
    refused: Option<StoreError>,
    pauses: bool,
}

impl<R> Default for Callers<R> {
    fn default() -> Callers<R> {
        let (callers, queue, unanswered) = Default::default();
        Callers { callers, bytes: 0, queue, sends: None, unanswered, refused: None, pauses: false }
    }
}

impl<R> Callers<R> {
    pub(crate) fn has_room(&self) -> bool {
        self.bytes < MAX_BYTES
    }

    /// Adds a command, with the value of its entry.
    pub(crate) fn add(&mut self, id: u64, value: Bytes, end: Duration) -> Ending<R> {
        let (reply, ending) = channel();
        self.bytes += value.len();
        self.callers.insert(id, Caller { value, reply, end, latest: None, may_be_skipped: false });
        self.queue.push_back(id);
        ending
    }

    /// Ends a call, if it is one of this node.
    pub(crate) fn end(&mut self, id: u64, reply: Result<R, StoreError>) {
        if let Some(caller) = self.callers.remove(&id) {
            self.bytes -= caller.value.len();
            _ = caller.reply.send(reply);
        }
    }

    /// The next batch for the leader of this term, and its values. One without any only asks where the log ends.
    pub(crate) fn next(&mut self, term: u64) -> Option<(Batch, Vec<Bytes>)> {
        if self.pauses || self.sends == Some(term) {
            return None;
        }
        let (mut ids, mut values, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < BATCH
            && let Some(id) = self.queue.pop_front()
        {
            if let Some(caller) = self.callers.get_mut(&id) {
                caller.latest = Some(end_of(term));
                bytes += caller.value.len();
                ids.push(id);
                values.push(caller.value.clone());
            }
        }
        let (of, unanswered) = std::mem::take(&mut self.unanswered);
        let unanswered = if of == term { unanswered } else { Vec::new() };
        if ids.is_empty() && unanswered.is_empty() {
            return None;
        }
        self.sends = Some(term);
        Some((Batch { term, ids, unanswered }, values))
    }

    /// The receiver has taken the first commands of a batch, and refused the others. If it leads in that term, its log ends at this index now.
    pub(crate) fn answered(
        &mut self,
        mut batch: Batch,
        taken: usize,
        refused: Option<StoreError>,
        last: Option<u64>,
    ) {
        let term = batch.term;
        for id in batch.ids.split_off(taken.min(batch.ids.len())).into_iter().rev() {
            if let Some(caller) = self.sent(id, term) {
                caller.latest = None;
                caller.may_be_skipped = false;
                self.queue.push_front(id);
            }
        }
        let mut open = [batch.unanswered, batch.ids].concat();
        open.retain(|id| self.sent(*id, term).is_some());
        match last {
            Some(index) => open.iter().for_each(|id| self.place(*id, Position { term, index })),
            None if term >= self.unanswered.0 => self.unanswered = (term, open),
            None => {}
        }
        (self.pauses, self.refused) = (last.is_none() || refused.is_some(), refused);
        self.sends.take_if(|sends| *sends == term);
    }

    /// A batch has got no answer.
    pub(crate) fn lost(&mut self, batch: Batch) {
        self.answered(batch, usize::MAX, None, None);
    }

    /// The caller of a command that was sent for this term, and has no place yet.
    fn sent(&mut self, id: u64, term: u64) -> Option<&mut Caller<R>> {
        self.callers.get_mut(&id).filter(|caller| caller.latest == Some(end_of(term)))
    }

    fn place(&mut self, id: u64, latest: Position) {
        self.callers.entry(id).and_modify(|caller| caller.latest = Some(latest));
    }

    /// Queues the commands that will never come, since this node has applied so much, and ends the calls whose time is up.
    pub(crate) fn tick(&mut self, applied: Position, now: Duration) {
        let mut ended = Vec::new();
        for (id, caller) in &mut self.callers {
            if caller.may_be_skipped && caller.latest.is_some_and(|latest| latest <= applied) {
                ended.push((*id, StoreError::Unknown));
                continue;
            }
            if caller.latest.take_if(|latest| *latest <= applied).is_some() {
                self.queue.push_back(*id);
            }
            if now >= caller.end || caller.reply.is_canceled() {
                let refused = self.refused.clone().unwrap_or(StoreError::NoMajority);
                ended.push((*id, if caller.latest.is_some() { StoreError::Unknown } else { refused }));
            }
        }
        ended.into_iter().for_each(|(id, error)| self.end(id, Err(error)));
        self.queue.retain(|id| self.callers.contains_key(id));
        self.pauses = false;
    }

    /// A snapshot has replaced the state, so not seeing a command no longer proves that it was not applied.
    ///
    /// The commands that were sent must not be retried, unless the leader refuses them. Their callers keep waiting,
    /// because a command can still arrive after the snapshot.
    pub(super) fn skipped_entries(&mut self) {
        for caller in self.callers.values_mut() {
            caller.may_be_skipped = caller.latest.is_some();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Callers, Position, StoreError};
    use std::time::Duration;

    const END: Duration = Duration::from_secs(10);

    /// The commands that go to the leader of this term, once the node has applied so much.
    fn sent_at(callers: &mut Callers<()>, term: u64, index: u64) -> Option<(super::Batch, String)> {
        callers.tick(Position { term, index }, Duration::ZERO);
        let (batch, values) = callers.next(term)?;
        Some((batch, String::from_utf8(values.concat()).unwrap()))
    }

    #[test]
    fn a_command_without_an_answer_is_sent_again_only_after_the_end_of_the_log() {
        let mut callers = Callers::default();
        let _endings = [callers.add(1, "a".into(), END), callers.add(2, "b".into(), END)];
        let (batch, values) = sent_at(&mut callers, 1, 5).unwrap();
        assert_eq!(values, "ab");
        assert!(sent_at(&mut callers, 1, 5).is_none(), "one batch is on its way at a time");
        callers.lost(batch);
        let (batch, values) = sent_at(&mut callers, 1, 5).unwrap();
        assert_eq!(values, "");
        callers.answered(batch, 0, None, Some(8));
        callers.end(1, Ok(()));
        assert!(sent_at(&mut callers, 1, 7).is_none());
        assert_eq!(sent_at(&mut callers, 1, 8).unwrap().1, "b");
    }

    #[test]
    fn a_late_answer_for_an_earlier_term_changes_nothing() {
        let mut callers = Callers::default();
        let _ending = callers.add(1, "a".into(), END);
        let (early, _) = sent_at(&mut callers, 1, 5).unwrap();
        let (late, values) = sent_at(&mut callers, 2, 6).unwrap();
        assert_eq!(values, "a");
        callers.answered(early, 0, Some(StoreError::Busy), Some(5));
        callers.answered(late, 1, None, Some(7));
        assert!(sent_at(&mut callers, 2, 6).is_none());
    }

    #[test]
    fn snapshot_leaves_only_accepted_commands_in_doubt() {
        let mut callers = Callers::default();
        let mut accepted = callers.add(1, "a".into(), END);
        let _refused = callers.add(2, "b".into(), END);
        let (batch, _) = sent_at(&mut callers, 1, 5).unwrap();
        callers.skipped_entries();
        callers.answered(batch, 1, Some(StoreError::Busy), Some(6));
        assert_eq!(sent_at(&mut callers, 1, 6).unwrap().1, "b");
        assert_eq!(accepted.try_recv(), Ok(Some(Err(StoreError::Unknown))));
    }

    #[test]
    fn an_error_tells_whether_the_command_was_taken() {
        let mut callers = Callers::default();
        let mut endings = [callers.add(1, "a".into(), END), callers.add(2, "b".into(), END)];
        let (batch, _) = sent_at(&mut callers, 1, 5).unwrap();
        callers.answered(batch, 1, Some(StoreError::Busy), Some(6));
        callers.tick(Position { term: 1, index: 5 }, END);
        let errors = endings.each_mut().map(|ending| ending.try_recv().unwrap().unwrap().unwrap_err());
        assert_eq!((errors, callers.bytes), ([StoreError::Unknown, StoreError::Busy], 0));
    }
}
