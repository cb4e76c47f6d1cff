//! Translates the actions of the `noraft` core into journal records and packets.

use super::{MAX_APPEND, MAX_BURST, MAX_UNSENT, Replica, Round};
use crate::format::record::borrowed_append;
use crate::raft::convert::{from_config, from_core};
use crate::raft::message::{Body, Packet};
use crate::storage::excerpt::payload_len;
use crate::storage::record::{DiskId, Entry, Record, add_record};
use noraft::{Action, LogEntries, LogEntry, Message};

/// A low estimate of the size of an entry. It only limits the capacity that is reserved for a message.
const MIN_PAYLOAD: usize = 64;

impl Replica {
    /// Moves the core's pending actions to the output. This must follow every message, because the core's own
    /// queue merges the actions of consecutive messages.
    pub(super) fn drain(&mut self) {
        if self.raft.actions().is_empty() {
            return;
        }
        let mut voted = false;
        while let Some(action) = self.raft.actions_mut().next() {
            match action {
                Action::SetElectionTimeout => self.resets_timer = true,
                Action::SaveCurrentTerm | Action::SaveVotedFor => {
                    voted = true;
                    self.durability.on_state_changed();
                }
                Action::AppendLogEntries(list) => {
                    let after = list.prev_position().index.get();
                    self.durability.on_truncated(after);
                    // Persist the commit index together with the append, so that a restart can apply these
                    // entries without a leader. This record truncates the log at `after`, just as the append
                    // does.
                    if self.committed() >= after {
                        Record::Committed { until: after }.add_to(&mut self.pending.records.encoded);
                    }
                    self.record_append(&list);
                }
                Action::BroadcastMessage(message) => self.broadcast(message),
                Action::SendMessage(to, message) => self.send(to.get(), &message),
                Action::InstallSnapshot(_) => {} // `catch_up` decides, because it knows the retained log
            }
        }
        self.pending.appends.truncate(MAX_UNSENT);
        self.pending.promises.truncate(MAX_UNSENT);
        if voted {
            let vote = self.raft.voted_for().map(|id| id.get());
            Record::Vote { term: self.raft.current_term().get(), vote }
                .add_to(&mut self.pending.records.encoded);
        }
    }

    fn record_append(&mut self, list: &LogEntries) {
        let mut entries = Vec::with_capacity(list.len());
        let mut bytes = 0;
        for (at, entry) in list.iter_with_positions() {
            entries.push(to_entry(entry, || {
                let proposal = self.proposals.get(from_core(at));
                bytes += proposal.len();
                proposal
            }));
        }
        let encoded = &mut self.pending.records.encoded;
        encoded.reserve(bytes);
        add_record(&borrowed_append(list.prev_position().index.get(), &entries), encoded);
    }

    /// Sends a message to all peers. Entries that exceed [`MAX_APPEND`] continue in further messages, because
    /// a follower would reject every later broadcast after a gap. Entries beyond [`MAX_BURST`] are left
    /// to catch-up.
    fn broadcast(&mut self, mut message: Message) {
        if let Message::AppendEntriesCall { commit_index, .. } = &message {
            self.last_broadcast_commit = commit_index.get().min(self.durable_commit());
        }
        let mut bytes = 0;
        while bytes < MAX_BURST {
            self.round += 1;
            let packet = self.packet(&message);
            let entries =
                if let Body::AppendEntries { entries, .. } = &packet.body { &entries[..] } else { &[] };
            let count = entries.len();
            bytes += entries.iter().map(payload_len).sum::<usize>();
            let round = Round { term: packet.term, number: self.round };
            let copies = std::iter::repeat_n(packet, self.raft.peers().count());
            for (to, mut packet) in self.raft.peers().map(|to| to.get()).zip(copies) {
                if let Body::AppendEntries { entries, .. } = &mut packet.body
                    && self.lagging.contains_key(&to)
                {
                    *entries = Vec::new();
                }
                self.pending.push(to, packet);
            }
            let Message::AppendEntriesCall { entries: unsent, .. } = &mut message else { return };
            let Some((last_sent, _)) = unsent.iter_with_positions().take(count).last() else { return };
            self.broadcasts.record(from_core(unsent.prev_position()), round);
            *unsent = unsent.since(last_sent).expect("the position is in the list");
            if unsent.is_empty() {
                return;
            }
        }
    }

    /// Sends a message to one peer, unless it is a catch-up that the peer does not need now.
    fn send(&mut self, to: DiskId, message: &Message) {
        if let Message::AppendEntriesCall { entries, .. } = message {
            let echoed = self.responded.get(&to).copied().unwrap_or_default();
            // An append without entries is no retransmission: it makes the follower drop a conflicting entry.
            let is_in_flight = !entries.is_empty()
                && self.broadcasts.is_in_flight(from_core(entries.prev_position()), echoed);
            if is_in_flight || self.lagging.contains_key(&to) || !self.start_catch_up(to) {
                return;
            }
        }
        let packet = self.packet(message);
        self.pending.push(to, packet);
    }

    /// Returns whether another catch-up message may be sent to a follower. If so, starts a new round for it.
    ///
    /// A follower that is behind responds to every broadcast. Each response would trigger an append and each
    /// append a response, and their number would grow without bound. So only one is in flight: the follower
    /// must first echo its round, or a later round if it was lost.
    pub(super) fn start_catch_up(&mut self, to: DiskId) -> bool {
        let term = self.raft.current_term().get();
        let last = self.catch_up_rounds.get(&to).copied().unwrap_or_default();
        let is_answered = last.term < term || self.responded.get(&to).is_some_and(|echoed| *echoed >= last);
        if is_answered {
            self.round += 1;
            self.catch_up_rounds.insert(to, Round { term, number: self.round });
        }
        is_answered
    }

    pub(super) fn packet(&self, message: &Message) -> Packet {
        let term = message.term().get();
        let body = match message {
            Message::RequestVoteCall { last_position, .. } => {
                Body::RequestVote { last: from_core(*last_position) }
            }
            Message::RequestVoteReply { vote_granted, .. } => {
                Body::RequestVoteResponse { granted: *vote_granted }
            }
            Message::AppendEntriesReply { last_position, .. } => {
                let round = if self.leader_round.term == term { self.leader_round.number } else { 0 };
                Body::AppendEntriesResponse { last: from_core(*last_position), round }
            }
            Message::AppendEntriesCall { commit_index, entries, .. } => Body::AppendEntries {
                after: from_core(entries.prev_position()),
                entries: self.entries(entries, MAX_APPEND),
                commit: commit_index.get().min(self.durable_commit()),
                round: self.round,
            },
        };
        Packet { store_id: self.store_id(), from: self.me, term, body }
    }

    pub(super) fn packet_with(&self, body: Body) -> Packet {
        Packet { store_id: self.store_id(), from: self.me, term: self.term(), body }
    }

    /// Returns the entries with their payloads, up to a total of `budget` bytes but at least one entry.
    pub(super) fn entries(&self, list: &LogEntries, mut budget: usize) -> Vec<Entry> {
        let mut entries = Vec::with_capacity(list.len().min(budget / MIN_PAYLOAD + 1));
        for (at, entry) in list.iter_with_positions() {
            let entry = to_entry(entry, || self.proposals.get(from_core(at)).clone());
            let len = payload_len(&entry);
            if len > budget && !entries.is_empty() {
                break;
            }
            budget = budget.saturating_sub(len);
            entries.push(entry);
        }
        entries
    }

    /// Stores the payloads of `entries`, whose positions are in `list`.
    pub(super) fn store_payloads(&mut self, list: &LogEntries, entries: Vec<Entry>) {
        for ((at, _), entry) in list.iter_with_positions().zip(entries) {
            if let Entry::Proposal(proposal) = entry {
                self.proposals.insert(from_core(at), proposal);
            }
        }
    }
}

fn to_entry<P>(entry: LogEntry, proposal: impl FnOnce() -> P) -> Entry<P> {
    match entry {
        LogEntry::Term(term) => Entry::Term(term.get()),
        LogEntry::ClusterConfig(config) => Entry::Configuration(from_config(&config)),
        LogEntry::Command => Entry::Proposal(proposal()),
    }
}
