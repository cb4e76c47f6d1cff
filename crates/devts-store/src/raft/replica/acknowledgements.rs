//! Keeps the leader from counting towards a quorum with entries that it has not written yet.
//!
//! `noraft` counts the leader's whole log, and a follower can be quicker than the leader's disk. So the core
//! learns of an acknowledgement only up to the leader's durable end, and of the rest after later writes.

use super::Replica;
use crate::raft::convert::to_core;
use crate::storage::record::{DiskId, Position};
use noraft::{Message, NodeId, Term};

/// A follower's response to an append.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledgement {
    pub(super) from: DiskId,
    pub(super) term: u64,
    pub(super) last: Position,
}

impl Replica {
    /// Passes as much of an acknowledgement to the core as it may count. The core must have been drained.
    pub(super) fn count(&mut self, acknowledgement: Acknowledgement) {
        let Acknowledgement { from, term, last } = acknowledgement;
        let is_early = last.index > self.durability.end()
            && self.is_leader()
            && term == self.term()
            && self.raft.log().entries().contains(to_core(last));
        if !is_early {
            self.pass_to_core(acknowledgement);
            return self.drain();
        }
        self.early_acknowledgements.retain(|earlier| earlier.from != from);
        self.early_acknowledgements.push(acknowledgement);
        if self.matched(from) < self.durability.end()
            && let Some(durable) = self.durable_end()
        {
            self.pass_to_core(Acknowledgement { last: durable, ..acknowledgement });
            self.raft.actions_mut().send_messages.clear(); // the follower has what the core would send again
            self.drain();
        }
    }

    /// Called after each write.
    pub(super) fn count_early_acknowledgements(&mut self) {
        for acknowledgement in std::mem::take(&mut self.early_acknowledgements) {
            self.drain();
            self.count(acknowledgement);
        }
    }

    fn pass_to_core(&mut self, Acknowledgement { from, term, last }: Acknowledgement) {
        let matched_before = self.matched(from);
        let reply = Message::AppendEntriesReply {
            from: NodeId::new(from),
            term: Term::new(term),
            last_position: to_core(last),
        };
        self.raft.handle_message(&reply).expect("only an append can conflict");
        // Remember the round in which the match index advanced. A shorter log in the response to any later
        // round means that the follower has lost data.
        if self.matched(from) > matched_before {
            self.acknowledged.insert(from, self.round);
            self.under_repair.remove(&from);
        }
    }
}
