//! One replica of the Raft log and the map, without I/O. It wraps the `noraft` core, and stores the payloads
//! of its entries.
//!
//! Every input changes the replica in memory and adds to its [`output`], which the caller performs.
//!
//! On top of `noraft`, the replica numbers the leader's messages with *rounds*, which followers echo. A round
//! proves that a response was sent after a given moment. That confirms leadership for reads, limits
//! retransmissions, and distinguishes a follower that has lost data from a delayed response.

use super::convert::{from_core, to_config, to_core, to_entries};
use super::message::{Body, Packet};
use crate::storage::map::Map;
use crate::storage::progress::Progress;
use crate::storage::proposal::Proposal;
use crate::storage::record::{Configuration, DiskId, DurableState, Position, RecoveredState};
use crate::support::hash::hash_words;
use acknowledgements::Acknowledgement;
pub(crate) use apply::{Applied, Effect, apply_stored};
use broadcasts::Broadcasts;
pub(crate) use damage::Conflict;
use devts_proto::sorted::SortedMap;
use durability::Durability;
use lagging::Lagging;
use noraft::{Log, LogIndex, Message, Node, Term};
pub(crate) use output::Packets;
use output::Pending;
use proposals::PendingProposals;
use std::collections::{BTreeSet, VecDeque};

/// The maximum payload size of an `AppendEntries`, unless the follower is lagging. A message always carries
/// at least one entry, however large.
const MAX_APPEND: usize = 1 << 20;
/// The size of the entries that a follower is sent at once. A link drops calls beyond 4 MiB that are
/// unacknowledged, and entries that count as in flight are not retransmitted before the next heartbeat.
const MAX_BURST: usize = 3 << 20;
/// The maximum size of the records that wait for the disk. Beyond it, a follower drops incoming entries.
const MAX_UNWRITTEN: usize = 8 << 20;
/// The maximum number of waiting appends, and of other packets. Further ones are dropped, which Raft
/// tolerates like any message loss.
const MAX_UNSENT: usize = 4096;

/// A sequence number for a leader's heartbeats, appends and pings, which followers echo. It is only
/// meaningful within its term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Round {
    term: u64,
    number: u64,
}

/// The Raft state of one disk: its log, its vote and its map.
#[derive(Debug)]
pub(crate) struct Replica {
    me: DiskId,
    founders: BTreeSet<DiskId>,
    store_id: u64,
    raft: Node,
    proposals: PendingProposals,
    map: Map,
    applied: u64,
    /// The digests of the map after the most recent entries, with their indexes, newest first.
    digests: VecDeque<(u64, u64)>,
    /// The commit index from the journal or from a notice. `noraft` learns its own only from appends.
    known_commit: u64,
    /// The furthest position in an early [notice](notices) that this replica has sent or received.
    announced: Position,
    pending: Pending,
    durability: Durability,
    /// The packets that leave when the write in progress has completed.
    promises_of_write: Packets,
    /// The end of the log when packets were last taken.
    sent_until: u64,
    /// The size of the proposals after it.
    unsent_bytes: usize,
    /// The commit index in the last effects that were taken.
    released_commit: u64,
    /// The latest acknowledgement of each follower that is ahead of this leader's disk.
    early_acknowledgements: Vec<Acknowledgement>,
    /// The index of the last snapshot that was installed, which is applied before it is durable.
    installed: u64,
    /// Whether the election timer, or the leader's heartbeat timer, has to be reset.
    resets_timer: bool,
    /// The bytes of records since the last checkpoint.
    since_checkpoint: usize,
    /// The last round that this replica has started as the leader.
    round: u64,
    /// The highest round received from a leader.
    leader_round: Round,
    /// The commit index in the latest append of a current leader.
    leader_commit: u64,
    /// A leader's term, and its commit index at the time when this follower's log first reached it.
    caught_up_at: Position,
    /// The highest round that each follower has echoed in the response to an append.
    responded: SortedMap<DiskId, Round>,
    /// The highest round that each follower has echoed in any way. It says nothing about its log.
    echoed: SortedMap<DiskId, Round>,
    broadcasts: Broadcasts,
    /// The commit index in the last broadcast.
    last_broadcast_commit: u64,
    /// The round of the last catch-up message to each follower.
    catch_up_rounds: SortedMap<DiskId, Round>,
    /// For each follower, the current round at the time its match index last advanced.
    acknowledged: SortedMap<DiskId, u64>,
    /// The followers that are being repaired after losing acknowledged entries.
    under_repair: BTreeSet<DiskId>,
    lagging: SortedMap<DiskId, Lagging>,
    /// An upper estimate for the size of the applied entries that the retained log is missing.
    unretained: usize,
}

impl Replica {
    /// Creates the replica for a blank disk, with an empty map.
    #[cfg(test)]
    pub(crate) fn new_store(me: DiskId, founders: BTreeSet<DiskId>) -> Replica {
        Replica::bootstrap(me, founders, DurableState::default())
    }

    /// Creates the replica for a blank disk, with an initial map. Its first output persists that state.
    pub(crate) fn bootstrap(me: DiskId, founders: BTreeSet<DiskId>, initial: DurableState) -> Replica {
        let voters = Configuration { voters: founders.clone(), ..Configuration::default() };
        let saved = DurableState { founders, voters, ..initial };
        let mut replica = Replica::restart(me, saved.clone().into(), 0);
        replica.pending.records.state = Some(saved);
        replica.durability.on_state_changed();
        replica
    }

    /// Restores a replica from its journal. `since_checkpoint` is the size of the records after the last
    /// checkpoint.
    pub(crate) fn restart(me: DiskId, stored: RecoveredState, since_checkpoint: usize) -> Replica {
        let RecoveredState { saved, committed } = stored;
        let entries = to_entries(saved.start, &saved.entries);
        let log = Log::new(to_config(&saved.voters), entries.clone());
        let vote = saved.vote.map(noraft::NodeId::new);
        let raft = Node::restart(noraft::NodeId::new(me), Term::new(saved.term), vote, log);
        let last = from_core(entries.last_position());
        let mut replica = Replica {
            me,
            store_id: hash_words(&Vec::from_iter(saved.founders.iter().copied())),
            founders: saved.founders,
            raft,
            proposals: PendingProposals::default(),
            map: saved.map,
            applied: saved.applied,
            digests: VecDeque::new(),
            known_commit: committed,
            announced: Position::default(),
            pending: Pending { has_progress: true, ..Pending::default() },
            durability: Durability::new(last.index),
            promises_of_write: Packets::new(),
            sent_until: 0,
            unsent_bytes: 0,
            released_commit: committed,
            early_acknowledgements: Vec::new(),
            installed: 0,
            resets_timer: false,
            since_checkpoint,
            round: 0,
            leader_round: Round::default(),
            leader_commit: 0,
            caught_up_at: Position::default(),
            responded: SortedMap::new(),
            echoed: SortedMap::new(),
            broadcasts: Broadcasts::default(),
            last_broadcast_commit: 0,
            catch_up_rounds: SortedMap::new(),
            acknowledged: SortedMap::new(),
            under_repair: BTreeSet::new(),
            lagging: SortedMap::new(),
            unretained: 0,
        };
        replica.store_payloads(&entries, saved.entries);
        replica.unretained = replica.proposals.bytes();
        replica
    }

    // ---- accessors ----

    pub(crate) fn me(&self) -> DiskId {
        self.me
    }

    pub(crate) fn founders(&self) -> &BTreeSet<DiskId> {
        &self.founders
    }

    /// Returns the disk that had the initial state of the store.
    pub(crate) fn founder(&self) -> DiskId {
        self.founders.first().copied().unwrap_or_default()
    }

    /// Returns the id of the store. Every packet carries it, so that two stores in one cluster ignore each
    /// other's Raft messages.
    pub(crate) fn store_id(&self) -> u64 {
        self.store_id
    }

    pub(crate) fn map(&self) -> &Map {
        &self.map
    }

    pub(crate) fn into_map(self) -> Map {
        self.map
    }

    /// Returns the index of the last applied entry.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the position of the last applied entry.
    pub(crate) fn applied_at(&self) -> Position {
        self.position_at(self.applied)
    }

    /// Returns the position of an entry that has not been trimmed.
    fn position_at(&self, index: u64) -> Position {
        let term = self.raft.log().entries().get_term(LogIndex::new(index));
        Position { term: term.expect("the log is never trimmed past the applied index").get(), index }
    }

    /// Returns the position of the last entry in the log.
    pub(crate) fn last(&self) -> Position {
        from_core(self.raft.log().last_position())
    }

    /// Returns whether the log has the entry at this position, or starts after it.
    #[cfg(test)]
    pub(super) fn holds(&self, at: Position) -> bool {
        at.index < self.log_start() || self.raft.log().entries().contains(to_core(at))
    }

    /// Whether this node knows the leader and has applied an entry of its term, and with it all earlier
    /// commits.
    pub(crate) fn is_current(&self) -> bool {
        self.term() > 0 && self.leader().is_some() && self.applied_at().term == self.term()
    }

    /// Returns whether a state machine at `applied` has caught up with the leader of this term.
    ///
    /// An entry of the term implies all earlier commits, but a restarted follower may have missed any number
    /// of later ones. Its target stays fixed, because under load a machine never has the latest commit.
    pub(crate) fn has_caught_up(&self, applied: Position) -> bool {
        let is_at_target = self.caught_up_at.term == self.term() && applied.index >= self.caught_up_at.index;
        self.is_current() && applied.term == self.term() && (self.is_leader() || is_at_target)
    }

    /// Returns whether a leader has committed entries beyond the end of this follower's log.
    pub(crate) fn is_missing_commits(&self) -> bool {
        !self.is_leader() && self.last().index < self.leader_commit
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.current_term().get()
    }

    /// Returns whether this replica believes that it is the leader. It may already have been deposed in a
    /// later term.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role().is_leader()
    }

    /// Returns whether this replica is the leader and has applied an entry of its own term.
    ///
    /// Until then its commit index may be behind that of the previous leader, so it must not serve reads.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_leader() && self.applied_at().term == self.term()
    }

    /// Returns the presumed leader: the node that this replica follows or has voted for. This is only a hint
    /// for routing.
    pub(crate) fn leader(&self) -> Option<DiskId> {
        match self.raft.role().is_candidate() {
            true => None,
            false => self.raft.voted_for().map(|id| id.get()),
        }
    }

    /// Returns whether a packet may be dropped under load.
    ///
    /// The leader retransmits appends, so they can be dropped. The first append of a new leader cannot,
    /// because it is how this replica learns who leads.
    pub(crate) fn is_droppable(&self, packet: &Packet) -> bool {
        let leader = self.leader() == Some(packet.from);
        let is_known = packet.term < self.term() || packet.term == self.term() && leader;
        is_known && matches!(packet.body, Body::AppendEntries { .. })
    }

    // ---- input ----

    /// Appends a proposal to the log. Returns `None` if this replica is not the leader.
    pub(crate) fn propose(&mut self, proposal: Proposal) -> Option<Position> {
        let at = self.raft.propose_command();
        (!at.is_invalid()).then(|| {
            self.unsent_bytes += proposal.len();
            self.proposals.insert(from_core(at), proposal);
            from_core(at)
        })
    }

    /// Broadcasts the commit index now instead of with the next heartbeat, unless an append has carried it.
    pub(crate) fn broadcast_commit(&mut self) {
        if self.last_broadcast_commit < self.durable_commit() {
            self.raft.heartbeat();
        }
    }

    /// Handles the expiry of the timer: a leader sends heartbeats, and any other replica starts an election.
    pub(crate) fn on_timeout(&mut self) {
        self.drain();
        if self.is_leader() || !self.is_overloaded() {
            self.leader_commit = 0; // a candidate has stopped waiting for these entries
            self.raft.handle_election_timeout();
            self.drain();
        }
    }

    /// Returns whether too much output is waiting for the disk. This bounds memory while a disk hangs.
    fn is_overloaded(&self) -> bool {
        let Pending { records, appends, promises, .. } = &self.pending;
        records.encoded.len() > MAX_UNWRITTEN || appends.len() + promises.len() >= MAX_UNSENT
    }

    /// Handles a Raft message. If it installs a snapshot, returns the map that was replaced.
    ///
    /// Fails if the sender's log conflicts with an entry that is committed here.
    pub(crate) fn receive(&mut self, packet: Packet) -> Result<Option<Map>, Conflict> {
        self.drain();
        if self.is_overloaded() && self.is_droppable(&packet) {
            self.resets_timer = true; // the leader is alive, and will retransmit the entries
            return Ok(None);
        }
        let from = noraft::NodeId::new(packet.from);
        let term = Term::new(packet.term);
        let message = match packet.body {
            Body::RequestVote { last } if self.ignores_candidate(packet.from, last) => return Ok(None),
            Body::RequestVote { last } => {
                Message::RequestVoteCall { from, term, last_position: to_core(self.log_end_for_core(last)) }
            }
            Body::RequestVoteResponse { granted } => {
                Message::RequestVoteReply { from, term, vote_granted: granted }
            }
            Body::AppendEntries { after, entries, commit, round } => {
                let list = to_entries(after, &entries);
                // A deposed leader can legitimately have entries that were overwritten since. A current
                // leader must have every committed entry.
                if packet.term >= self.term() {
                    self.check_committed(&list, packet.from)?;
                    self.leader_commit = commit;
                }
                if after.index <= self.last().index {
                    // `noraft` rejects entries after a gap. Their payloads would pile up during a snapshot
                    // transfer.
                    self.store_payloads(&list, entries);
                }
                self.leader_round = self.leader_round.max(Round { term: packet.term, number: round });
                Message::AppendEntriesCall { from, term, commit_index: LogIndex::new(commit), entries: list }
            }
            Body::AppendEntriesResponse { last, round } => {
                let round = Round { term: packet.term, number: round };
                self.on_append_response(packet.from, round, last);
                self.count(Acknowledgement { from: packet.from, term: packet.term, last });
                return Ok(None);
            }
            Body::InstallSnapshot { at, voters, map } => {
                self.check_committed(&to_entries(at, &[]), packet.from)?;
                self.adopt_term(packet.term, packet.from); // `noraft` rejects a snapshot from an unknown term
                return Ok(self.install(at, &voters, map));
            }
        };
        self.handle(&message);
        if let Message::AppendEntriesCall { commit_index, .. } = message
            && packet.term > self.caught_up_at.term
            && commit_index.get() <= self.committed()
        {
            self.caught_up_at = Position { term: packet.term, index: commit_index.get() };
        }
        Ok(None)
    }

    /// Moves on to `term` if that is later, through a message from `peer` that has no other effect.
    pub(crate) fn adopt_term(&mut self, term: u64, peer: DiskId) {
        let from = noraft::NodeId::new(peer);
        self.handle(&Message::RequestVoteReply { from, term: Term::new(term), vote_granted: false });
    }

    fn handle(&mut self, message: &Message) {
        self.raft.handle_message(message).expect("committed entries are the same on all disks");
        self.durability.on_truncated(self.last().index); // the core drops conflicting entries without an action
        self.drain();
    }

    /// Installs a snapshot unless this replica has already applied that far, and returns the replaced map. A
    /// snapshot from a deposed leader is safe too, since it contains only committed entries.
    fn install(&mut self, at: Position, voters: &Configuration, map: Map) -> Option<Map> {
        let committed = self.committed();
        if at.index <= self.applied || !self.raft.handle_snapshot_installed(to_core(at), to_config(voters)) {
            return None;
        }
        let old = std::mem::replace(&mut self.map, map);
        self.applied = at.index;
        self.installed = at.index;
        self.proposals.forget(at);
        // The new state supersedes the pending records. The pending responses are dropped as well: they
        // report the old, short log, and would make the leader send the snapshot again.
        self.pending = Pending::default();
        self.pending.records.state = Some(self.saved(at.index));
        self.durability.on_state_changed();
        self.durability.on_truncated(committed);
        self.drain();
        Some(old)
    }

    /// Returns the highest index that is committed, provided that the pending records get written.
    pub(crate) fn committed(&self) -> u64 {
        self.raft.commit_index().get().max(self.known_commit)
    }

    /// Returns the term, and the committed part of the log. They may not be durable yet.
    pub(crate) fn progress(&self) -> Progress {
        Progress { term: self.term(), index: self.committed().min(self.last().index).max(self.applied) }
    }

    /// Returns a follower's match index, or 0 if this replica is not the leader.
    pub(crate) fn matched(&self, disk: DiskId) -> u64 {
        self.raft.follower_match_index(noraft::NodeId::new(disk)).map_or(0, LogIndex::get)
    }

    /// Returns whether the timer has to be reset, and clears that flag.
    pub(crate) fn take_timer_reset(&mut self) -> bool {
        std::mem::take(&mut self.resets_timer)
    }
}

mod acknowledgements;
mod apply;
mod broadcasts;
mod checkpoint;
mod configuration;
mod damage;
mod durability;
mod handover;
mod lagging;
mod messages;
mod notices;
mod output;
mod pace;
mod proposals;
mod rounds;
#[cfg(test)]
mod tests;
