//! Writes to the map: the leader appends them, and the sender also watches its own log for their outcome.

use crate::raft::message::{ClientResponse, Refusal};
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::map::{Namespace, Write};
use crate::storage::record::Position;
use crate::waiters::writers::Writer;
use devts::handlers::Reply;
use devts::{Feed, NodeId};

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

    /// Returns the reason why this node can append nothing but the writes of leases. A sender that knows of a
    /// split gives its callers a better error.
    pub(in crate::server) fn refusal_of_user_data(&self) -> Option<Refusal> {
        self.refusal_of_any_proposal().or(self.known.is_split().then_some(Refusal::NotLeader))
    }

    fn refusal(&self, write: &Write, sender: NodeId) -> Option<Refusal> {
        let replicas = || self.replica_count();
        let is_of_user = matches!(Namespace::of(&write.key), Namespace::Users);
        let adds_data = write.value.is_some() && is_of_user;
        let of_any_write =
            if is_of_user { self.refusal_of_user_data() } else { self.refusal_of_any_proposal() };
        of_any_write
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
        if let Some(follower) = member.known.members.disk(cx.from()) {
            member.replication.on_call(follower, at.index..=at.index, cx.now());
        }
        self.advance(cx);
        Some(at)
    }

    /// Registers a write that a local task is about to send to the leader of `term`. Returns its outcome in
    /// this node's log, or `None` if this node has no log.
    pub(crate) fn on_write_sent(&mut self, id: u64, write: Write, term: u64) -> Option<Feed<ClientResponse>> {
        Some(self.phase.member_mut()?.proposals.writers.sent(id, write, term))
    }

    /// Takes the position at which the leader has appended such a write.
    pub(crate) fn on_write_placed(&mut self, id: u64, at: Position) {
        if let Some(member) = self.phase.member_mut() {
            member.proposals.writers.placed(id, at, member.replica.applied());
        }
    }

    /// Stops waiting for the position of such a write, because no response will arrive.
    pub(crate) fn on_write_lost(&mut self, id: u64) {
        if let Some(member) = self.phase.member_mut() {
            member.proposals.writers.lost(id);
        }
    }
}
