//! Writes at the leader.

use crate::raft::message::{ClientResponse, Refusal};
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::map::{Namespace, Write};
use crate::storage::record::Position;
use crate::waiters::writers::Writer;
use devts::NodeId;
use devts::handlers::Reply;

impl Member {
    /// Returns whether this node may serve reads and append proposals.
    pub(in crate::server) fn serves_as_leader(&self) -> bool {
        self.replica.is_ready() && self.accepts_calls()
    }

    /// Returns the reason why this node can append neither a write nor a command.
    pub(in crate::server) fn refusal_of_any_proposal(&self) -> Option<Refusal> {
        if !self.serves_as_leader() || self.leadership.is_yielding() {
            return Some(Refusal::NotLeader);
        }
        self.persistence.is_full().then_some(Refusal::StorageFull)
    }

    fn refusal(&self, write: &Write, sender: NodeId) -> Option<Refusal> {
        let replicas = || self.replica_count();
        let adds_data = write.value.is_some() && matches!(Namespace::of(&write.key), Namespace::Users);
        self.refusal_of_any_proposal()
            .or_else(|| {
                (adds_data && self.persistence.volume().is_store_full()).then_some(Refusal::StorageFull)
            })
            .or_else(|| self.proposals.writers.refusal(write, sender, replicas, self.replica.map()))
    }

    /// Returns the number of replicas that share this leader's capacity for uncommitted entries.
    pub(super) fn replica_count(&self) -> usize {
        self.known.members.nodes().count() + 1
    }
}

impl Server {
    /// Returns whether [`Server::propose`] would append this write.
    pub(crate) fn would_append(&self, write: &Write, sender: NodeId) -> bool {
        self.phase.member().is_some_and(|member| member.refusal(write, sender).is_none())
    }

    /// Appends a write, and returns its position in the log unless it is refused. `reply` gets the refusal,
    /// or else the outcome once the entry is applied.
    pub(crate) fn propose(
        &mut self,
        write: Write,
        reply: Reply<ClientResponse>,
        cx: &mut Cx,
    ) -> Option<Position> {
        let Some(member) = self.phase.member_mut() else {
            reply.send(ClientResponse::Refused(Refusal::NotLeader));
            return None;
        };
        if let Some(refusal) = member.refusal(&write, cx.from()) {
            reply.send(ClientResponse::Refused(refusal));
            return None;
        }
        let writer = Writer::new(&write, cx.from(), reply);
        let at = member.replica.propose(write.into()).expect("only a leader admits proposals");
        member.proposals.writers.add(at, writer);
        self.advance(cx);
        Some(at)
    }
}
