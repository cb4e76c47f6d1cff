//! Reads and writes at the leader.

use super::Server;
use super::common::Common;
use super::context::Cx;
use super::member::Member;
use crate::raft::message::{ClientResponse, Refusal};
use crate::storage::proposal::Proposal;
use crate::storage::record::Position;
use crate::waiters::writers::Writer;
use devts::handlers::Reply;

impl Member {
    /// Returns whether this node may serve reads and append proposals.
    pub(super) fn serves_as_leader(&self) -> bool {
        self.replica.is_ready() && self.accepts_calls()
    }

    /// Returns the reason why this node cannot append a proposal.
    fn refusal(&self, proposal: &Proposal, common: &Common) -> Option<Refusal> {
        if !self.serves_as_leader() {
            return Some(Refusal::NotLeader);
        }
        if self.is_journal_full() {
            return Some(Refusal::StorageFull);
        }
        let of_host = common.host.backlog_refusal().filter(|_| matches!(proposal, Proposal::Command(_)));
        of_host.or_else(|| self.writers.refusal(proposal, self.replica.map()))
    }

    /// Appends a proposal, and returns its log position. `reply` gets the refusal, or else the outcome once
    /// the entry is applied.
    pub(super) fn append(
        &mut self,
        proposal: Proposal,
        reply: Option<Reply<ClientResponse>>,
        common: &Common,
    ) -> Result<Position, Refusal> {
        if let Some(refusal) = self.refusal(&proposal, common) {
            reply.into_iter().for_each(|reply| reply.send(ClientResponse::Refused(refusal)));
            return Err(refusal);
        }
        let writer = Writer::new(&proposal, reply);
        let at = self.replica.propose(proposal).expect("only a leader admits proposals");
        self.writers.add(at, writer);
        Ok(at)
    }
}

impl Server {
    /// Returns whether [`Server::propose`] would append this proposal.
    pub(crate) fn would_append(&self, proposal: &Proposal) -> bool {
        self.phase.member().is_some_and(|member| member.refusal(proposal, &self.common).is_none())
    }

    /// Appends a proposal, and returns its position in the log unless it is refused. `reply` gets the
    /// outcome.
    pub(crate) fn propose(
        &mut self,
        proposal: Proposal,
        reply: Reply<ClientResponse>,
        cx: &mut Cx,
    ) -> Option<Position> {
        let Some(member) = self.phase.member_mut() else {
            reply.send(ClientResponse::Refused(Refusal::NotLeader));
            return None;
        };
        let at = member.append(proposal, Some(reply), &self.common).ok()?;
        self.advance(cx);
        Some(at)
    }

    /// Responds with a read index, once a quorum has confirmed that this node is still the leader.
    pub(crate) fn begin_read(&mut self, reply: Reply<ClientResponse>, cx: &mut Cx) {
        let Some(member) = self.phase.member_mut().filter(|member| member.serves_as_leader()) else {
            return reply.send(ClientResponse::Refused(Refusal::NotLeader));
        };
        self.common.readers.add(&mut member.replica, reply);
        self.advance(cx);
    }

    /// Responds once this node has applied the entry at `index`.
    pub(crate) fn wait_until_applied(&mut self, index: u64, reply: Reply<()>) {
        self.common.readers.wait_for(index, reply);
        self.common.readers.applied(self.applied());
    }
}
