//! The writes that are waiting to be committed, and their callers.

use super::loads::{Load, Loads};
use crate::raft::message::{ClientResponse, Refusal};
use crate::raft::replica::{Applied, Effect};
use crate::storage::map::{Map, Namespace, Write};
use crate::storage::record::Position;
use devts::handlers::Reply;
use devts::toolkit::FeedSender;
use devts::{Feed, NodeId};
use std::collections::{BTreeMap, VecDeque};

/// The size limits for user entries and leases, including 32 bytes of overhead per entry. Together they must
/// fit into one snapshot message of 16 MiB.
///
/// The limit of a state machine is enforced on the caller's node instead, which is the only one that knows
/// whether a command frees up space.
pub(crate) const MAX_BYTES: [usize; Namespace::COUNT] = [8 << 20, 7 << 20];

/// Matches applied log entries to the callers that are waiting for them.
#[derive(Debug, Default)]
pub(crate) struct Writers {
    /// The writes that this node has appended as the leader.
    waiting: BTreeMap<Position, Writer>,
    /// Local tasks whose write was forwarded to the leader, and whose log position is not known yet.
    sent: BTreeMap<u64, Sent>,
    /// Local tasks whose forwarded write has this position.
    placed: BTreeMap<Position, FeedSender<ClientResponse>>,
    /// The uncommitted writes in each [`Namespace`] of the map.
    write_loads: [Loads; Namespace::COUNT],
    /// The batches of commands that this node has appended as the leader, each with its last position and
    /// its sender.
    batches: VecDeque<(Position, NodeId, Load)>,
    command_loads: Loads,
    /// The term of the last applied entry.
    applied_term: u64,
}

/// A forwarded write whose log position is not known.
#[derive(Debug)]
struct Sent {
    task: FeedSender<ClientResponse>,
    /// The write and the only term in which it can be appended, while it is certain not to have been applied.
    unapplied: Option<(Write, u64)>,
}

/// An uncommitted write of this leader, and its caller.
#[derive(Debug)]
pub(crate) struct Writer {
    namespace: Namespace,
    load: Load,
    /// The key, unless the write deletes it.
    set_key: Option<String>,
    sender: NodeId,
    /// `None` once it is no longer awaited. The write stays in the Raft log, and so it still counts.
    reply: Option<Reply<ClientResponse>>,
}

impl Writer {
    pub(crate) fn new(write: &Write, sender: NodeId, reply: Reply<ClientResponse>) -> Writer {
        Writer {
            namespace: Namespace::of(&write.key),
            load: Load { writes: 1, bytes: write.len() },
            set_key: write.value.is_some().then(|| write.key.clone()),
            sender,
            reply: Some(reply),
        }
    }
}

#[derive(Debug)]
enum Caller {
    /// A request that this node received as the leader.
    Request(Option<Reply<ClientResponse>>),
    /// A local task, which is also waiting for the leader's response.
    Task(FeedSender<ClientResponse>),
}

impl Caller {
    fn respond(self, response: ClientResponse) {
        match self {
            Caller::Request(Some(reply)) => reply.send(response),
            Caller::Request(None) => {}
            Caller::Task(task) => _ = task.send(response),
        }
    }
}

impl Writers {
    /// Returns the number of uncommitted writes and commands. Forwarded ones are counted on the leader, not
    /// here.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.command_loads.total().writes
    }

    /// Returns the reason to refuse a write, if too many are in flight or the map would be too large.
    pub(crate) fn refusal(
        &self,
        write: &Write,
        sender: NodeId,
        replicas: impl FnOnce() -> usize,
        map: &Map,
    ) -> Option<Refusal> {
        let namespace = Namespace::of(&write.key);
        let loads = &self.write_loads[namespace as usize];
        let limit = MAX_BYTES[namespace as usize];
        if !loads.admits_write(sender, write.len(), replicas) {
            return Some(Refusal::Busy);
        }
        let new = write.value.as_ref().map_or(0, |_| write.len());
        let growth = new.saturating_sub(map.len_of(&write.key));
        let would_be = map.bytes_of(namespace) + growth;
        match would_be + loads.total().bytes {
            most if growth == 0 || most <= limit => None,
            _ if would_be > limit => Some(Refusal::Full),
            _ if would_be + self.pending_growth(namespace, map) <= limit => None,
            _ => Some(Refusal::Busy), // it may fit after all, if pending writes fail or shrink the map
        }
    }

    /// Returns by how much the uncommitted writes can grow a namespace at most, whichever of them succeed.
    fn pending_growth(&self, namespace: Namespace, map: &Map) -> usize {
        let growth =
            |writer: &Writer| Some(writer.load.bytes.saturating_sub(map.len_of(writer.set_key.as_ref()?)));
        self.waiting.values().filter(|writer| writer.namespace == namespace).filter_map(growth).sum()
    }

    /// Registers a write that was appended at this position.
    pub(crate) fn add(&mut self, at: Position, writer: Writer) {
        self.write_loads[writer.namespace as usize].add(writer.sender, writer.load);
        self.waiting.insert(at, writer);
    }

    /// Returns the load of the uncommitted commands, in total and for each sender.
    pub(crate) fn command_loads(&self) -> &Loads {
        &self.command_loads
    }

    /// Registers a batch of commands that ends at the position `last`.
    pub(crate) fn add_commands(&mut self, sender: NodeId, last: Position, count: usize, bytes: usize) {
        if count > 0 {
            let load = Load { writes: count, bytes };
            self.command_loads.add(sender, load);
            self.batches.push_back((last, sender, load));
        }
    }

    /// Removes the batches of commands that end at or before `until`.
    fn release_commands(&mut self, until: Position) {
        let count = self.batches.partition_point(|(last, ..)| *last <= until);
        self.batches.drain(..count).for_each(|(_, sender, load)| self.command_loads.subtract(sender, load));
    }

    /// Registers a write that a local task is about to forward. The returned feed yields its outcome from the
    /// local log, even if the leader fails. The write is valid only in `term`.
    pub(crate) fn sent(&mut self, id: u64, write: Write, term: u64) -> Feed<ClientResponse> {
        self.prune_tasks();
        let task = FeedSender::new(1);
        let outcome = task.subscribe_unattached();
        self.sent.insert(id, Sent { task, unapplied: Some((write, term)) });
        outcome
    }

    /// Releases the callers that have stopped waiting. They would otherwise stay while nothing is applied,
    /// and a request would keep its place among the open requests of its sender.
    pub(crate) fn tick(&mut self) {
        self.prune_tasks();
        for writer in self.waiting.values_mut() {
            writer.reply.take_if(|reply| !reply.is_awaited());
        }
    }

    fn prune_tasks(&mut self) {
        self.sent.retain(|_, sent| sent.task.subscribers() > 0);
        self.placed.retain(|_, task| task.subscribers() > 0);
    }

    /// Gives up on a forwarded write whose position is still unknown. Its outcome cannot be determined.
    pub(crate) fn lost(&mut self, id: u64) {
        self.sent.remove(&id);
    }

    /// Records the position of a forwarded write. If that index has already been applied, its outcome is no
    /// longer available here.
    pub(crate) fn placed(&mut self, id: u64, at: Position, applied: u64) {
        if let Some(Sent { task, .. }) = self.sent.remove(&id).filter(|_| at.index > applied) {
            self.placed.insert(at, task);
        }
    }

    /// Removes the next caller whose position is at or before `until`.
    fn take(&mut self, until: Position) -> Option<(Position, Caller)> {
        if let Some((at, task)) = take_first(&mut self.placed, until) {
            return Some((at, Caller::Task(task)));
        }
        let (at, writer) = take_first(&mut self.waiting, until)?;
        self.write_loads[writer.namespace as usize].subtract(writer.sender, writer.load);
        Some((at, Caller::Request(writer.reply)))
    }

    /// Responds to the caller of an applied entry.
    ///
    /// Callers that still wait at an earlier position are refused, and may retry. Their entries are from an
    /// earlier term and were overwritten, so they can never be committed.
    ///
    /// Returns the sender of the entry, if it is a write that this node has appended.
    pub(crate) fn respond(&mut self, applied: &Applied) -> Option<NodeId> {
        let sender = self.waiting.get(&applied.position).map(|writer| writer.sender);
        self.release_commands(applied.position);
        // A command changes nothing for the forwarded writes, unless it is the first entry of a later term.
        let starts_term =
            std::mem::replace(&mut self.applied_term, applied.position.term) != applied.position.term;
        if starts_term || matches!(applied.effect, Effect::Write(..)) {
            self.refuse_lost_writes(applied);
        }
        while let Some((at, caller)) = self.take(applied.position) {
            caller.respond(match &applied.effect {
                Effect::Write(_, outcome) if at == applied.position => ClientResponse::Write(outcome.clone()),
                _ => ClientResponse::Refused(Refusal::NotLeader),
            });
        }
        sender
    }

    /// Refuses the forwarded writes whose term has ended without them, so that their callers retry.
    ///
    /// Log entries have no ids, so an equal write may be that of another caller. It leaves the outcome open.
    fn refuse_lost_writes(&mut self, applied: &Applied) {
        self.sent.retain(|_, sent| {
            let Some((write, term)) = &sent.unapplied else { return true };
            if applied.position.term > *term {
                sent.task.send(ClientResponse::Refused(Refusal::NotLeader));
                return false;
            }
            if matches!(&applied.effect, Effect::Write(other, _) if other == write) {
                sent.unapplied = None;
            }
            true
        });
    }

    /// Releases the callers up to `until`, after a snapshot was installed at that position.
    ///
    /// A write at an index that the snapshot covers has an unknown outcome, which its caller sees as a
    /// dropped reply. A write from an earlier term at a later index can never be committed, so it is refused.
    pub(crate) fn forget(&mut self, until: Position) {
        self.release_commands(until);
        self.sent.values_mut().for_each(|sent| sent.unapplied = None);
        while let Some((at, caller)) = self.take(until) {
            if at.index > until.index {
                caller.respond(ClientResponse::Refused(Refusal::NotLeader));
            }
        }
    }
}

fn take_first<T>(map: &mut BTreeMap<Position, T>, until: Position) -> Option<(Position, T)> {
    Some(map.first_entry().filter(|first| *first.key() <= until)?.remove_entry())
}

#[cfg(test)]
mod tests {
    use super::{ClientResponse, Position, Refusal, Write, Writers};
    use crate::storage::map::Precondition;
    use devts::FeedItem;
    use futures_util::FutureExt;

    /// This node applies nothing because its disk hangs, but forwarded writes still complete through the
    /// leader's responses.
    #[test]
    fn completed_forwarded_writes_are_pruned() {
        let write = Write { key: "key".into(), value: None, precondition: Precondition::Always };
        let mut writers = Writers::default();
        let mut waits = writers.sent(0, write.clone(), 1);
        writers.placed(0, Position { term: 1, index: 1 }, 0);
        for id in 1..2000 {
            let task = writers.sent(id, write.clone(), 1);
            writers.placed(id, Position { term: 1, index: id + 1 }, 0);
            drop(task);
        }
        assert_eq!((writers.placed.len(), writers.sent.len(), writers.len()), (2, 0, 0));
        writers.forget(Position { term: 2, index: 0 });
        assert_eq!(
            waits.next().now_or_never(),
            Some(Some(FeedItem::Item(ClientResponse::Refused(Refusal::NotLeader))))
        );
    }
}
