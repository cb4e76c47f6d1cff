//! Reads and writes at the leader.

use super::Server;
use super::context::Cx;
use crate::raft::message::{ClientResponse, Refusal};
use crate::storage::proposal::Proposal;
use crate::storage::record::Position;
use crate::waiters::writers::Writer;
use devts::handlers::Reply;

impl Server {
    /// Returns the reason why this node cannot serve the given proposal, or a read if it is `None`.
    pub(crate) fn refusal(&self, proposal: Option<&Proposal>) -> Option<Refusal> {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.is_ready()) else {
            return Some(Refusal::NotLeader);
        };
        match proposal {
            _ if !self.is_serving() => Some(Refusal::NotLeader),
            None => None,
            Some(_) if self.journal.is_full() => Some(Refusal::StorageFull),
            Some(command @ Proposal::Command(_)) => {
                self.backlog_refusal().or_else(|| self.writers.refusal(command, replica.map()))
            }
            Some(proposal) => self.writers.refusal(proposal, replica.map()),
        }
    }

    /// Appends a proposal that has passed [`Server::refusal`], and returns its log position. `reply` gets the
    /// outcome once the entry is applied.
    pub(crate) fn append(&mut self, proposal: Proposal, reply: Option<Reply<ClientResponse>>) -> Position {
        let writer = Writer::new(&proposal, reply);
        let at = self
            .replica
            .as_mut()
            .and_then(|replica| replica.propose(proposal))
            .expect("only a leader admits proposals");
        self.writers.add(at, writer);
        at
    }

    /// Appends a proposal, and returns its position in the log unless it is refused. `reply` gets the
    /// outcome.
    pub(crate) fn propose(
        &mut self,
        proposal: Proposal,
        reply: Reply<ClientResponse>,
        cx: &mut Cx,
    ) -> Option<Position> {
        if let Some(refused) = self.refusal(Some(&proposal)) {
            reply.send(ClientResponse::Refused(refused));
            return None;
        }
        let at = self.append(proposal, Some(reply));
        self.advance(cx);
        Some(at)
    }

    /// Responds with a read index, once a quorum has confirmed that this node is still the leader.
    pub(crate) fn begin_read(&mut self, reply: Reply<ClientResponse>, cx: &mut Cx) {
        let refused = self.refusal(None);
        let Some(replica) = self.replica.as_mut().filter(|_| refused.is_none()) else {
            return reply.send(ClientResponse::Refused(refused.unwrap_or(Refusal::NotLeader)));
        };
        self.readers.add(replica, reply);
        self.advance(cx);
    }

    /// Responds once this node has applied the entry at `index`.
    pub(crate) fn wait_until_applied(&mut self, index: u64, reply: Reply<()>) {
        self.readers.wait_for(index, reply);
        self.readers.applied(self.applied());
    }
}
