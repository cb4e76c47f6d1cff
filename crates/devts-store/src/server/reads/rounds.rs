//! The leader's part of a read: it names a read index once a quorum has confirmed that it still leads.

use super::Reads;
use super::unconfirmed::IndexRequest;
use crate::error::StoreError;
use crate::raft::message::{Attestation, ClientResponse, Echo, Ping, Refusal};
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::health::duties::Duty;
use crate::server::member::Member;
use devts::handlers::Reply;
use std::collections::VecDeque;
use std::time::Duration;

/// Who has requested a read index.
pub(super) enum Requester {
    ThisNode(IndexRequest),
    Peer(Reply<ClientResponse>),
}

struct Waiter {
    term: u64,
    round: u64,
    index: u64,
    requester: Requester,
}

impl Waiter {
    /// An index that was only announced may never be reached, and not every requester would ask again.
    fn is_complete(&self, confirmed_round: u64, committed: u64) -> bool {
        self.round <= confirmed_round && self.index <= committed
    }
}

#[derive(Default)]
pub(super) struct Rounds {
    /// In the order of their rounds. Each node limits its own requests.
    waiters: VecDeque<Waiter>,
    /// The last round that a quorum has confirmed, and when it did.
    confirmed: u64,
    confirmed_at: Duration,
}

impl Rounds {
    /// Drops the requests that have timed out.
    pub(super) fn tick(&mut self) {
        self.waiters.retain(|waiter| match &waiter.requester {
            Requester::ThisNode(_) => true,
            Requester::Peer(reply) => reply.is_awaited(),
        });
    }
}

impl Reads {
    /// Returns when a quorum last confirmed that this node is the leader.
    pub(in crate::server) fn confirmed_at(&self) -> Duration {
        self.rounds.confirmed_at
    }

    /// Responds to the requests whose round is confirmed and whose index is committed, and refuses those from
    /// a term in which this node no longer leads.
    pub(in crate::server) fn complete_rounds(&mut self, replica: &Replica, cx: &Cx) {
        let confirmed = replica.confirmed_round();
        if std::mem::replace(&mut self.rounds.confirmed, confirmed) != confirmed {
            self.rounds.confirmed_at = cx.now();
        }
        while let Some(waiter) = self.rounds.waiters.front() {
            let still_leads = replica.is_leader() && waiter.term == replica.term();
            if still_leads && !waiter.is_complete(confirmed, replica.durable_commit()) {
                break;
            }
            let Some(Waiter { index, requester, .. }) = self.rounds.waiters.pop_front() else { break };
            self.respond(requester, still_leads.then_some(index), cx);
        }
    }

    /// Refuses the requests that a replica which was closed can no longer confirm.
    pub(in crate::server) fn abandon_rounds(&mut self, cx: &Cx) {
        for waiter in std::mem::take(&mut self.rounds.waiters) {
            self.respond(waiter.requester, None, cx);
        }
    }

    /// `index` is `None` if this node does not lead.
    fn respond(&mut self, requester: Requester, index: Option<u64>, cx: &Cx) {
        match requester {
            Requester::ThisNode(request) => {
                self.on_response(request, index.ok_or(StoreError::NoMajority), cx.now());
            }
            Requester::Peer(reply) => {
                reply.send(index.map_or(ClientResponse::Refused(Refusal::NotLeader), ClientResponse::Read));
            }
        }
    }
}

impl Server {
    /// Handles the request of a peer for a read index.
    pub(crate) fn on_read_request(
        &mut self,
        follower: Option<Attestation>,
        reply: Reply<ClientResponse>,
        cx: &mut Cx,
    ) {
        let Some(member) = self.phase.member_mut().filter(|member| member.serves_as_leader()) else {
            return reply.send(ClientResponse::Refused(Refusal::NotLeader));
        };
        let now = cx.now();
        let index = member.replica.read_index();
        let peer = member.known.members.disk(cx.from());
        peer.inspect(|peer| member.replication.on_call(*peer, index..=index, now));
        // Only a peer that knows notices repeats its request if the entry at the index is lost.
        let can_take_index = index <= member.replica.durable_commit()
            || peer.is_some_and(|peer| member.replication.takes_notices(peer));
        // A silent leader could not send the commit index.
        if follower.is_some_and(|follower| member.replica.is_confirmed_by(follower))
            && can_take_index
            && member.may(Duty::Replicate, now)
        {
            member.send_output(false, &mut self.common, now, cx);
            reply.send(ClientResponse::Read(index));
        } else {
            self.begin_round(Requester::Peer(reply), cx);
        }
    }

    pub(super) fn begin_round(&mut self, requester: Requester, cx: &mut Cx) {
        let Some(member) = self.phase.member_mut().filter(|member| member.serves_as_leader()) else {
            return self.common.reads.respond(requester, None, cx);
        };
        let round = member.ping_voters(cx).unwrap_or_else(|| member.replica.begin_round());
        member.send_output(false, &mut self.common, cx.now(), cx);
        let reads = &mut self.common.reads;
        let replica = &member.replica;
        let waiter = Waiter { term: replica.term(), round, index: replica.read_index(), requester };
        reads.rounds.waiters.push_back(waiter);
        reads.complete_rounds(replica, cx); // a single voter needs no echo
    }

    pub(crate) fn on_ping(&mut self, ping: Ping, cx: &mut Cx) {
        let member = self.phase.member().filter(|member| member.may(Duty::Attest, cx.now()));
        if let Some(echo) = member.and_then(|member| member.replica.echo(ping)) {
            _ = cx.send(cx.from(), echo);
        }
    }

    pub(crate) fn on_echo(&mut self, echo: Echo, cx: &mut Cx) {
        let Some(member) = self.phase.member_mut() else { return };
        member.replica.on_echo(echo);
        self.common.reads.complete_rounds(&member.replica, cx);
        self.serve_reads(cx);
    }
}

impl Member {
    /// Starts a round and returns its number, or returns `None` if that takes a heartbeat. A voter that
    /// abstains responds only to those, which make it adopt the term that it has forgotten.
    fn ping_voters(&mut self, cx: &mut Cx) -> Option<u64> {
        let now = cx.now();
        let members = &self.known.members;
        let needs_heartbeat = |disk| members.node(disk).is_some() && self.abstains(disk, now);
        if !self.may(Duty::Replicate, now) || self.replica.other_voters().any(needs_heartbeat) {
            return None;
        }
        let ping = self.replica.ping()?;
        for node in self.replica.other_voters().filter_map(|disk| members.node(disk)) {
            _ = cx.send(node, ping);
        }
        Some(ping.round)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Reads, Requester, Waiter};

    #[test]
    fn confirmed_round_waits_for_the_commit_of_its_index() {
        let requester = Requester::ThisNode(Reads::default().unconfirmed.begin_request(1, Duration::ZERO));
        let waiter = Waiter { term: 1, round: 5, index: 9, requester };
        assert_eq!(
            [(5, 9), (5, 8), (4, 9)].map(|(round, index)| waiter.is_complete(round, index)),
            [true, false, false]
        );
    }
}
