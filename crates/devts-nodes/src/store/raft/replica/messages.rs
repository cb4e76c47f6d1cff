//! Turns what the Raft core asks for into records for the disk and messages with writes.

use super::{MAX_APPEND, MAX_UNSENT, Replica, Round};
use crate::store::raft::convert::{from_config, from_core};
use crate::store::raft::message::{Body, Packet};
use crate::store::storage::record::{DiskId, Entry, Record};
use noraft::{Action, LogEntries, LogEntry, Message};

impl Replica {
    /// Moves what the core asks for to the output. Its own list would mix what several messages cause.
    pub(super) fn drain(&mut self) {
        let mut voted = false;
        while let Some(action) = self.raft.actions_mut().next() {
            match action {
                Action::SetElectionTimeout => self.restarts_timer = true,
                Action::SaveCurrentTerm | Action::SaveVotedFor => voted = true,
                Action::AppendLogEntries(list) => {
                    let after = list.prev_position().index.get();
                    if self.committed() >= after {
                        Record::committed(after).add_to(&mut self.output.records);
                    }
                    let entries = self.entries(&list, usize::MAX);
                    Record::Append { after, entries }.add_to(&mut self.output.records);
                }
                Action::BroadcastMessage(message) => {
                    self.round += 1;
                    let packet = self.packet(&message);
                    let peers = self.raft.peers().map(|to| (to.get(), packet.clone()));
                    self.output.packets.extend(peers);
                }
                Action::SendMessage(to, message) => {
                    if matches!(message, Message::AppendEntriesCall { .. }) && !self.repeat(to.get()) {
                        continue;
                    }
                    let packet = self.packet(&message);
                    self.output.packets.push((to.get(), packet));
                }
                Action::InstallSnapshot(to) => _ = self.output.snapshots.insert(to.get()),
            }
        }
        self.output.packets.truncate(MAX_UNSENT);
        if voted {
            let vote = self.raft.voted_for().map(|id| id.get());
            Record::Vote { term: self.raft.current_term().get(), vote }.add_to(&mut self.output.records);
        }
        self.output.commit = self.committed();
    }

    /// Whether a follower can get what it lacks once more. Each answer would cause another message, and each message an answer: while writes go on,
    /// their number would grow without end. So the follower must have answered the last one, or a later one if that was lost.
    pub(super) fn repeat(&mut self, to: DiskId) -> bool {
        let term = self.raft.current_term().get();
        let last = self.repeated.get(&to).copied().unwrap_or_default();
        let is_answered =
            last.term < term || self.confirmed.get(&to).is_some_and(|answered| *answered >= last);
        if is_answered {
            self.round += 1;
            self.repeated.insert(to, Round { term, number: self.round });
        }
        is_answered
    }

    pub(super) fn packet(&self, message: &Message) -> Packet {
        let term = message.term().get();
        let body = match message {
            Message::RequestVoteCall { last_position, .. } => Body::Vote { last: from_core(*last_position) },
            Message::RequestVoteReply { vote_granted, .. } => Body::Voted { granted: *vote_granted },
            Message::AppendEntriesReply { last_position, .. } => {
                let round = if self.heard.term == term { self.heard.number } else { 0 };
                Body::Appended { last: from_core(*last_position), round }
            }
            Message::AppendEntriesCall { commit_index, entries, .. } => Body::Append {
                after: from_core(entries.prev_position()),
                entries: self.entries(entries, MAX_APPEND),
                commit: commit_index.get(),
                round: self.round,
            },
        };
        Packet { store_id: self.store_id(), from: self.me, term, body }
    }

    /// The entries with their writes, as many as fit.
    pub(super) fn entries(&self, list: &LogEntries, mut room: usize) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (at, entry) in list.iter_with_positions() {
            let entry = match entry {
                LogEntry::Term(term) => Entry::Term(term.get()),
                LogEntry::ClusterConfig(config) => Entry::Voters(from_config(&config)),
                LogEntry::Command => Entry::Write(self.writes.get(from_core(at)).clone()),
            };
            let len = if let Entry::Write(write) = &entry { write.len() } else { 0 };
            if len > room && !entries.is_empty() {
                break;
            }
            room = room.saturating_sub(len);
            entries.push(entry);
        }
        entries
    }

    pub(super) fn learn(&mut self, list: &LogEntries, entries: Vec<Entry>) {
        for ((at, _), entry) in list.iter_with_positions().zip(entries) {
            if let Entry::Write(write) = entry {
                self.writes.insert(from_core(at), write);
            }
        }
    }
}
