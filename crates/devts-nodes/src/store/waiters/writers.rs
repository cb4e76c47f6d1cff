//! The callers whose writes wait for a majority.

use crate::feed::Listeners;
use crate::store::raft::message::{Answer, Refused};
use crate::store::raft::replica::Applied;
use crate::store::storage::map::{Map, Part, Write};
use crate::store::storage::record::Position;
use devts::{Feed, Reply};
use std::collections::BTreeMap;

/// So many writes of each part of the map can wait, with so many bytes. Of commands only the bytes count, since no request waits for them.
const MAX_WAITING: Load = Load { writes: 1024, bytes: 8 << 20 };
/// So many bytes have all entries of users, and all leases, with 32 for each. The map must fit into one message, which can have 16 MiB. A machine has a
/// limit of its own: only the caller's node knows whether a command makes room.
const MAX_BYTES: [usize; 3] = [8 << 20, 7 << 20, usize::MAX];

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Writers {
    waiting: BTreeMap<Position, Writer>,
    /// Tasks of this node whose write the leader has got, and that have no place in the log yet.
    sent: BTreeMap<u64, Listeners<Answer>>,
    /// Tasks of this node whose write has this place. Most get the leader's answer before this node applies the entry.
    placed: BTreeMap<Position, Listeners<Answer>>,
    /// By the [`Part`] of the map.
    loads: [Load; 3],
}

/// Writes that wait, and their bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    writes: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Writer {
    part: Part,
    len: usize,
    reply: Option<Reply<Answer>>,
}

#[derive(Debug)]
enum Caller {
    /// A request to this node. Commands have none.
    Request(Option<Reply<Answer>>),
    /// A task of this node, which waits for the leader at the same time.
    Task(Listeners<Answer>),
}

impl Caller {
    fn answer(self, answer: Answer) {
        match self {
            Caller::Request(Some(reply)) => reply.send(answer),
            Caller::Request(None) => {}
            Caller::Task(task) => task.tell("", &answer, 0),
        }
    }
}

impl Writers {
    /// The writes of tasks count at the leader.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Why there is no room for a write, in this queue or in the map.
    pub(crate) fn refusal(&self, write: &Write, map: &Map) -> Option<Refused> {
        let part = Part::of(&write.key);
        let (load, limit) = (self.loads[part as usize], MAX_BYTES[part as usize]);
        if load.writes >= MAX_WAITING.writes && part != Part::Machine
            || load.bytes + write.len() > MAX_WAITING.bytes
        {
            return Some(Refused::Busy);
        }
        let new = write.value.as_ref().map_or(0, |_| write.len());
        let growth = new.saturating_sub(map.len_of(&write.key));
        let would_be = map.bytes_of(part) + growth;
        match would_be + load.bytes {
            most if growth == 0 || most <= limit => None,
            _ if would_be > limit => Some(Refused::Full),
            _ => Some(Refused::Busy), // the writes that wait may replace entries, too
        }
    }

    /// The write has got this place in the log.
    pub(crate) fn add(&mut self, at: Position, (part, len): (Part, usize), reply: Option<Reply<Answer>>) {
        let load = &mut self.loads[part as usize];
        (load.writes, load.bytes) = (load.writes + 1, load.bytes + len);
        self.waiting.insert(at, Writer { part, len, reply });
    }

    /// A task of this node is about to send the write with this id to the leader. It learns here what becomes of it, also if the leader fails.
    ///
    /// Forgets the tasks that no longer wait: while the disk of this node is full, it applies nothing.
    pub(crate) fn sent(&mut self, id: u64) -> Feed<Answer> {
        self.sent.retain(|_, task| task.count() > 0);
        self.placed.retain(|_, task| task.count() > 0);
        let mut task = Listeners::new(0);
        let outcome = task.listen(String::new());
        self.sent.insert(id, task);
        outcome
    }

    /// The leader has failed. Without a place nobody can tell what becomes of the write.
    pub(crate) fn lost(&mut self, id: u64) {
        self.sent.remove(&id);
    }

    /// The write has got this place. All nodes apply the same entries, but nobody here knows what those up to `applied` have done.
    pub(crate) fn placed(&mut self, id: u64, at: Position, applied: u64) {
        if let Some(task) = self.sent.remove(&id).filter(|_| at.index > applied) {
            self.placed.insert(at, task);
        }
    }

    /// Takes the next caller whose entry is not after this position.
    fn take(&mut self, until: Position) -> Option<(Position, Caller)> {
        if let Some((at, task)) = take_first(&mut self.placed, until) {
            return Some((at, Caller::Task(task)));
        }
        let (at, Writer { part, len, reply }) = take_first(&mut self.waiting, until)?;
        let load = &mut self.loads[part as usize];
        (load.writes, load.bytes) = (load.writes - 1, load.bytes - len);
        Some((at, Caller::Request(reply)))
    }

    /// Answers the caller whose entry was applied. The entries of earlier terms that still wait are void then: no later leader has them.
    pub(crate) fn answer(&mut self, applied: &Applied) {
        while let Some((at, caller)) = self.take(applied.position) {
            caller.answer(match &applied.write {
                Some((_, outcome)) if at == applied.position => Answer::Wrote(outcome.clone()),
                _ => Answer::Refused(Refused::NotLeader),
            });
        }
    }

    /// The map of another node, with the entries up to this position, has replaced the one here. So nobody here knows what became of the writes in
    /// it: their callers learn that by the end of their replies.
    pub(crate) fn forget(&mut self, until: Position) {
        while let Some((at, caller)) = self.take(until) {
            if at.index > until.index {
                caller.answer(Answer::Refused(Refused::NotLeader));
            }
        }
    }
}

fn take_first<T>(of: &mut BTreeMap<Position, T>, until: Position) -> Option<(Position, T)> {
    Some(of.first_entry().filter(|first| *first.key() <= until)?.remove_entry())
}

#[cfg(test)]
mod tests {
    use super::{Answer, Position, Refused, Writers};
    use devts::Fed;
    use futures_util::FutureExt;

    /// The disk of this node hangs, so that it applies nothing. Writes through it go on, and each ends with the answer of the leader.
    #[test]
    fn tasks_that_have_their_answer_are_forgotten() {
        let mut writers = Writers::default();
        let mut waits = writers.sent(0);
        writers.placed(0, Position { term: 1, index: 1 }, 0);
        for id in 1..2000 {
            let task = writers.sent(id);
            writers.placed(id, Position { term: 1, index: id + 1 }, 0);
            drop(task);
        }
        assert_eq!((writers.placed.len(), writers.sent.len(), writers.len()), (2, 0, 0));
        writers.forget(Position { term: 2, index: 0 });
        assert_eq!(waits.next().now_or_never(), Some(Some(Fed::Item(Answer::Refused(Refused::NotLeader)))));
    }
}
