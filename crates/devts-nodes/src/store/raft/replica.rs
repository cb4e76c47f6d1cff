//! One replica of the log and the map: a Raft core without I/O, and the writes that belong to its entries.
//!
//! A call changes the replica in memory and adds to its [`Output`]. The owner stores the output's records, then sends its packets, then applies
//! what is committed. So a message never says more than the disk has.

use super::convert::{from_config, from_core, to_config, to_core, to_entries};
use super::message::{Body, Packet};
use crate::hash::hash_words;
use crate::store::storage::map::{Map, Write};
use crate::store::storage::record::{DiskId, Position, Record, Saved, Stored, Voters, encode};
pub(crate) use apply::Applied;
pub(crate) use damage::Conflict;
use noraft::{Log, LogIndex, Message, Node, Term};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use writes::Writes;

/// A message has entries of about so many bytes at most, and at least one.
const MAX_APPEND: usize = 1 << 20;
/// So many bytes of records can wait for the disk before a follower drops further entries.
const MAX_UNWRITTEN: usize = 8 << 20;
/// So many messages wait for that. Further ones are dropped, as a network does.
const MAX_UNSENT: usize = 4096;

/// What has to be done, in this order.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Replaces all that the disk has. It can be long, so the thread of the disk encodes it.
    state: Option<Saved>,
    /// The records to store with one commit, after that.
    records: Vec<u8>,
    pub(crate) packets: Vec<(DiskId, Packet)>,
    /// These followers need the map.
    pub(crate) snapshots: BTreeSet<DiskId>,
    /// These disks have lost what they had acknowledged, and get it again.
    pub(crate) losers: BTreeSet<DiskId>,
    /// Entries up to this index can be applied once the records are stored.
    pub(crate) commit: u64,
}

impl Output {
    /// Whether there is something to store.
    pub(crate) fn has_records(&self) -> bool {
        self.state.is_some() || !self.records.is_empty()
    }

    /// Takes the records, as a function that returns their bytes.
    pub(crate) fn take_records(&mut self) -> impl FnOnce() -> Vec<u8> + use<> {
        let (state, records) = (self.state.take(), std::mem::take(&mut self.records));
        move || {
            let Some(state) = state else { return records };
            let mut all = encode(&Record::State(state));
            all.extend_from_slice(&records);
            all
        }
    }
}

/// A leader numbers its rounds of heartbeats and its messages with entries. Answers repeat the number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Round {
    term: u64,
    number: u64,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Replica {
    me: DiskId,
    founders: BTreeSet<DiskId>,
    raft: Node,
    writes: Writes,
    map: Map,
    applied: u64,
    /// Digests of the map after the last entries, with their indexes.
    digests: VecDeque<(u64, u64)>,
    /// The disk knows that the entries up to this index are committed. The core learns that again from the leader.
    stored: u64,
    output: Output,
    /// Where the log on the disk ends while the last output is being stored.
    on_disk: Position,
    /// Where it ends after that.
    taken: Position,
    /// The time until the next election, or heartbeat of the leader, begins again.
    restarts_timer: bool,
    /// The bytes of records since the last checkpoint.
    since_checkpoint: usize,
    /// The number of the last round, or of the last message with entries.
    round: u64,
    /// The greatest that a leader has sent.
    heard: Round,
    /// The same of what followers have answered.
    confirmed: BTreeMap<DiskId, Round>,
    /// The last message that went to a follower alone, since it had answered that it lacks entries.
    repeated: BTreeMap<DiskId, Round>,
    /// The number of the last round when a follower acknowledged further entries.
    acknowledged: BTreeMap<DiskId, u64>,
    /// These followers get what their disks have lost.
    refilled: BTreeSet<DiskId>,
}

impl Replica {
    /// The first replica of a disk, with an empty map.
    #[cfg(test)]
    pub(super) fn new_store(me: DiskId, founders: BTreeSet<DiskId>) -> Replica {
        Replica::begin(me, founders, Saved::default())
    }

    /// The first replica of a disk, with an initial map.
    pub(crate) fn begin(me: DiskId, founders: BTreeSet<DiskId>, initial: Saved) -> Replica {
        let voters = Voters { voters: founders.clone(), ..Voters::default() };
        let saved = Saved { founders, voters, ..initial };
        let mut replica = Replica::restart(me, saved.clone().into(), 0);
        replica.output.state = Some(saved);
        replica
    }

    /// Continues with what the disk has. So many bytes of it follow the last checkpoint.
    pub(crate) fn restart(me: DiskId, stored: Stored, since_checkpoint: usize) -> Replica {
        let Stored { saved, committed } = stored;
        let entries = to_entries(saved.start, &saved.entries);
        let log = Log::new(to_config(&saved.voters), entries.clone());
        let vote = saved.vote.map(noraft::NodeId::new);
        let raft = Node::restart(noraft::NodeId::new(me), Term::new(saved.term), vote, log);
        let last = from_core(entries.last_position());
        let mut replica = Replica {
            me,
            founders: saved.founders,
            raft,
            writes: Writes::default(),
            map: saved.map,
            applied: saved.applied,
            digests: VecDeque::new(),
            stored: committed,
            output: Output { commit: committed, ..Output::default() },
            on_disk: last,
            taken: last,
            restarts_timer: false,
            since_checkpoint,
            round: 0,
            heard: Round::default(),
            confirmed: BTreeMap::new(),
            repeated: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            refilled: BTreeSet::new(),
        };
        replica.learn(&entries, saved.entries);
        replica
    }

    // ---- what it knows -----------------------------------------------------------------------------------------

    pub(crate) fn me(&self) -> DiskId {
        self.me
    }

    pub(crate) fn founders(&self) -> &BTreeSet<DiskId> {
        &self.founders
    }

    /// The number of the store, which each packet has.
    pub(crate) fn store_id(&self) -> u64 {
        hash_words(&self.founders.iter().copied().collect::<Vec<_>>())
    }

    pub(crate) fn map(&self) -> &Map {
        &self.map
    }

    pub(crate) fn into_map(self) -> Map {
        self.map
    }

    /// The map contains the entries up to this index.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// The position of the last entry in the map.
    pub(crate) fn applied_at(&self) -> Position {
        let term = self.raft.log().entries().get_term(LogIndex::new(self.applied));
        let term = term.expect("the log begins before the next entry").get();
        Position { term, index: self.applied }
    }

    /// Where the log ends.
    pub(crate) fn last(&self) -> Position {
        from_core(self.raft.log().last_position())
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.current_term().get()
    }

    /// Whether it has the role of the leader. Another replica may have it in a later term.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role().is_leader()
    }

    /// Whether this replica leads and has applied all entries of earlier leaders, since an entry of its own term follows them.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_leader() && self.applied_at().term == self.term()
    }

    /// The leader, as far as this replica knows.
    pub(crate) fn leader(&self) -> Option<DiskId> {
        match self.raft.role().is_candidate() {
            true => None,
            false => self.raft.voted_for().map(|id| id.get()),
        }
    }

    /// Whether a message only continues what this replica knows: it can be dropped, since the leader sends its entries again. The first one of a
    /// new leader cannot, or nobody here would know who leads.
    pub(crate) fn can_wait(&self, packet: &Packet) -> bool {
        let leader = self.leader() == Some(packet.from);
        let is_known = packet.term < self.term() || packet.term == self.term() && leader;
        is_known && matches!(packet.body, Body::Append { .. })
    }

    pub(crate) fn voters(&self) -> Voters {
        from_config(self.raft.config())
    }

    /// Whether these disks can decide anything.
    pub(crate) fn is_majority(&self, has: impl Fn(DiskId) -> bool) -> bool {
        let config = self.raft.config();
        let most = |of: &BTreeSet<noraft::NodeId>| {
            of.is_empty() || of.iter().filter(|id| has(id.get())).count() > of.len() / 2
        };
        most(&config.voters) && most(&config.new_voters)
    }

    // ---- input -------------------------------------------------------------------------------------------------

    /// Adds a write to the log. `None` if this replica does not lead.
    pub(crate) fn propose(&mut self, write: Write) -> Option<Position> {
        let at = self.raft.propose_command();
        (!at.is_invalid()).then(|| {
            self.writes.insert(from_core(at), write);
            from_core(at)
        })
    }

    /// Begins a round of heartbeats, for a read. Once a majority has [confirmed](Replica::confirmed_round) it, a map with the entries up to the
    /// returned index is as new as the read. The replica must be [ready](Replica::is_ready).
    pub(crate) fn begin_round(&mut self) -> (u64, u64) {
        self.raft.heartbeat();
        self.round += 1;
        (self.round, self.committed())
    }

    /// A leader tells the followers what is committed, without waiting for the next heartbeat.
    pub(crate) fn announce(&mut self) {
        self.raft.heartbeat();
    }

    /// The last round that a majority has answered. So no other replica led when it began.
    pub(crate) fn confirmed_round(&self) -> u64 {
        let term = self.raft.current_term().get();
        let round = |id: &noraft::NodeId| match self.confirmed.get(&id.get()) {
            _ if id.get() == self.me => u64::MAX,
            Some(round) if round.term == term => round.number,
            _ => 0,
        };
        let most = |of: &BTreeSet<noraft::NodeId>| {
            let mut rounds: Vec<u64> = of.iter().map(round).collect();
            rounds.sort_unstable();
            rounds.get(of.len().saturating_sub(1) / 2).copied().unwrap_or(u64::MAX)
        };
        let config = self.raft.config();
        most(&config.voters).min(most(&config.new_voters)).min(self.round)
    }

    /// Time is up: a leader sends heartbeats, and another replica asks for votes.
    pub(crate) fn time_is_up(&mut self) {
        self.drain();
        if !self.is_overloaded() {
            self.raft.handle_election_timeout();
            self.drain();
        }
    }

    /// Whether so much waits for the disk that no more should follow.
    fn is_overloaded(&self) -> bool {
        self.output.records.len() > MAX_UNWRITTEN || self.output.packets.len() >= MAX_UNSENT
    }

    /// Handles a message. Returns the map that one in it replaced.
    pub(crate) fn receive(&mut self, packet: Packet) -> Result<Option<Map>, Conflict> {
        self.drain();
        if self.is_overloaded() && self.can_wait(&packet) {
            self.restarts_timer = true; // the leader is there, and sends them again
            return Ok(None);
        }
        let (from, term) = (noraft::NodeId::new(packet.from), Term::new(packet.term));
        let message = match packet.body {
            Body::Vote { last } => Message::RequestVoteCall { from, term, last_position: to_core(last) },
            Body::Voted { granted } => Message::RequestVoteReply { from, term, vote_granted: granted },
            Body::Append { after, entries, commit, round } => {
                let list = to_entries(after, &entries);
                if packet.term >= self.term() {
                    self.compare(&list, packet.from)?;
                }
                if after.index <= self.last().index {
                    self.learn(&list, entries); // the log takes no others, and they would pile up while a snapshot arrives
                }
                self.heard = self.heard.max(Round { term: packet.term, number: round });
                Message::AppendEntriesCall { from, term, commit_index: LogIndex::new(commit), entries: list }
            }
            Body::Appended { last, round } => {
                let round = Round { term: packet.term, number: round };
                self.answered(packet.from, round, last);
                Message::AppendEntriesReply { from, term, last_position: to_core(last) }
            }
            Body::Snapshot { at, voters, map } => {
                self.compare(&to_entries(at, &[]), packet.from)?;
                // An entry of a leader that this one has replaced would else look as if it were newer.
                self.handle(&Message::RequestVoteReply { from, term, vote_granted: false });
                return Ok(self.install(at, &voters, map));
            }
        };
        let had = self.matched(packet.from);
        self.handle(&message);
        if self.matched(packet.from) > had {
            self.acknowledged.insert(packet.from, self.round);
            self.refilled.remove(&packet.from);
        }
        Ok(None)
    }

    fn handle(&mut self, message: &Message) {
        self.raft.handle_message(message).expect("committed entries are the same on all disks");
        self.drain();
    }

    /// Takes the map of another replica, unless this one is further. That of an earlier leader is committed, too.
    fn install(&mut self, at: Position, voters: &Voters, map: Map) -> Option<Map> {
        if at.index <= self.applied || !self.raft.handle_snapshot_installed(to_core(at), to_config(voters)) {
            return None;
        }
        let old = std::mem::replace(&mut self.map, map);
        self.applied = at.index;
        self.writes.forget(at);
        // Answers that wait here would make the leader send the map again.
        self.output = Output { state: Some(self.saved(at.index)), ..Output::default() };
        self.drain();
        Some(old)
    }

    /// Changes the voters. `false` if that cannot begin now.
    pub(crate) fn change(&mut self, voters: &Voters) -> bool {
        self.drain();
        let begun = !self.raft.propose_config(to_config(voters)).is_invalid();
        self.drain();
        begun
    }

    /// Whether the last change of voters is committed and complete.
    pub(crate) fn is_steady(&self) -> bool {
        let log = self.raft.log();
        let committed = log.get_position_and_config(self.raft.commit_index());
        !self.raft.config().is_joint_consensus()
            && committed.is_some_and(|(_, config)| config == self.raft.config())
    }

    /// The index of the last entry that this replica knows as committed.
    pub(crate) fn committed(&self) -> u64 {
        self.raft.commit_index().get().max(self.stored)
    }

    /// A follower has the entries up to this index, as far as this leader knows.
    pub(super) fn matched(&self, disk: DiskId) -> u64 {
        self.raft.follower_match_index(noraft::NodeId::new(disk)).map_or(0, LogIndex::get)
    }

    // ---- output ------------------------------------------------------------------------------------------------

    /// Whether the time until the next election or heartbeat has begun again.
    pub(crate) fn take_restart(&mut self) -> bool {
        std::mem::take(&mut self.restarts_timer)
    }

    /// Takes what has to be done.
    pub(crate) fn take_output(&mut self) -> Output {
        self.drain();
        let state = self.output.state.as_ref().map(|Saved { map, .. }| map.bytes() + map.machine.state_len());
        self.since_checkpoint += state.unwrap_or(0) + self.output.records.len();
        self.on_disk = std::mem::replace(&mut self.taken, from_core(self.raft.log().last_position()));
        std::mem::take(&mut self.output)
    }

    /// Whether there is something to store or to send.
    pub(crate) fn has_output(&self) -> bool {
        let Output { packets, snapshots, .. } = &self.output;
        !self.raft.actions().is_empty()
            || self.output.has_records()
            || !packets.is_empty()
            || !snapshots.is_empty()
            || self.committed() > self.applied
    }
}

mod apply;
mod checkpoint;
mod damage;
mod heartbeat;
mod messages;
#[cfg(test)]
mod tests;
mod writes;
