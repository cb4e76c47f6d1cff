//! The requests for a read index that wait at the leader, until a round of heartbeats has confirmed that it
//! still leads.

use crate::raft::message::{ClientResponse, Refusal};
use crate::raft::replica::Replica;
use devts::handlers::Reply;
use std::collections::VecDeque;
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// The requests for a read index, in the order of their heartbeat rounds.
    unconfirmed: VecDeque<Reader>,
    /// The last heartbeat round that a quorum has confirmed, and when it did.
    confirmed_round: u64,
    confirmed_at: Duration,
}

#[derive(Debug)]
struct Reader {
    term: u64,
    round: u64,
    index: u64,
    reply: Reply<ClientResponse>,
}

impl Readers {
    /// Returns when a quorum last confirmed that this node is the leader.
    pub(crate) fn confirmed_at(&self) -> Duration {
        self.confirmed_at
    }

    /// Starts a heartbeat round for a read. The replica must be a ready leader.
    pub(crate) fn add(&mut self, replica: &mut Replica, reply: Reply<ClientResponse>) {
        self.unconfirmed.retain(|reader| reader.reply.is_awaited());
        let (round, index) = replica.begin_round();
        self.unconfirmed.push_back(Reader { term: replica.term(), round, index, reply });
    }

    /// Responds to the reads whose round is confirmed, and refuses those from a term in which this node no
    /// longer leads.
    pub(crate) fn respond(&mut self, replica: &Replica, now: Duration) {
        let confirmed = replica.confirmed_round();
        if self.confirmed_round != confirmed {
            self.confirmed_round = confirmed;
            self.confirmed_at = now;
        }
        while let Some(reader) = self.unconfirmed.front() {
            let is_void = !replica.is_leader() || reader.term != replica.term();
            if !is_void && reader.round > confirmed {
                break;
            }
            let Some(Reader { index, reply, .. }) = self.unconfirmed.pop_front() else { break };
            reply.send(if is_void {
                ClientResponse::Refused(Refusal::NotLeader)
            } else {
                ClientResponse::Read(index)
            });
        }
    }

    /// Drops the replies to the reads that a replica which was closed can no longer confirm.
    pub(crate) fn abandon_unconfirmed(&mut self) {
        self.unconfirmed.clear();
    }
}
