//! The pre-vote (the Raft thesis, section 9.6). A campaign raises the term and so deposes the leader, even if
//! it fails. A node therefore campaigns only if a quorum has responded, and no responder knows a working
//! leader. This module sends the queries, and [`Tally`] decides.
//!
//! A follower that has just had a heartbeat passes the query on to its leader. If it simply refused, the
//! election after a crash of that leader would have to wait.

use super::election::adapt_timeout;
use crate::raft::campaign::{Opinion, Tally};
use crate::raft::message::{FollowerQuery, LeadershipQuery, NewerLogQuery};
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::health::duties::Duty;
use crate::server::member::Member;
use crate::storage::record::{DiskId, Position};
use crate::support::attempt::first;
use devts::handlers::Reply;
use devts::{Cluster, NodeId};
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use std::time::Duration;

/// A leader reports that it still leads if a quorum has confirmed it within this time. It is also how long a
/// pre-vote waits for a peer that its quorum does not need.
const CONFIRMED: Duration = Duration::from_millis(500);
/// A pre-vote waits this many times as long for its quorum, so that a slow link does not prevent elections.
const QUORUM_FACTOR: u32 = 6;

/// A node that a pre-vote queries.
#[derive(Clone, Copy)]
enum Peer {
    /// The presumed leader, which need not be a voter.
    Leader(NodeId),
    Voter(DiskId, NodeId),
}

enum Response {
    Leader { still_leads: bool },
    Voter(DiskId, Opinion),
}

/// The queries of one pre-vote.
struct PreVote {
    node: Cluster,
    peers: Vec<Peer>,
    last: Position,
    timeout: Duration,
}

impl PreVote {
    /// Waits for all responses until the timeout, and then only for as many as decide the pre-vote.
    async fn run(self, mut tally: Tally) -> Tally {
        let mut responses = FuturesUnordered::from_iter(self.peers.iter().map(|peer| self.query(*peer)));
        let all_responses = async {
            while let Some(response) = responses.next().await {
                response.add_to(&mut tally);
            }
        };
        first(all_responses, self.node.sleep(self.timeout)).await;
        while !tally.is_decided()
            && let Some(response) = responses.next().await
        {
            response.add_to(&mut tally);
        }
        tally
    }

    async fn query(&self, peer: Peer) -> Response {
        let timeout = QUORUM_FACTOR * self.timeout;
        match peer {
            Peer::Leader(leader) => {
                let response = self.node.request(leader, LeadershipQuery).timeout(timeout).await;
                Response::Leader { still_leads: response == Ok(true) }
            }
            Peer::Voter(disk, voter) => {
                let (follows, has_newer_log) = join(
                    self.node.request(voter, FollowerQuery).timeout(timeout),
                    self.node.request(voter, NewerLogQuery { last: self.last }).timeout(timeout),
                )
                .await;
                Response::Voter(
                    disk,
                    Opinion { knows_leader: follows.ok(), knows_better_candidate: has_newer_log.ok() },
                )
            }
        }
    }
}

impl Response {
    fn add_to(self, tally: &mut Tally) {
        match self {
            Response::Leader { still_leads } => tally.is_leader_confirmed = still_leads,
            Response::Voter(disk, opinion) => tally.count(disk, opinion),
        }
    }
}

impl Server {
    /// Responds to a [`LeadershipQuery`].
    pub(crate) fn still_leads(&self, cx: &Cx) -> bool {
        let within = adapt_timeout(CONFIRMED, &self.common, cx);
        self.phase.member().is_some_and(|member| member.is_followed(&self.common, cx.now(), within))
    }

    /// Responds to a [`FollowerQuery`].
    pub(crate) fn on_follower_query(&self, reply: Reply<bool>, cx: &Cx) {
        let within = adapt_timeout(CONFIRMED, &self.common, cx);
        let Some(leader) = self.phase.member().and_then(|member| member.recent_leader(within, cx)) else {
            return reply.send(self.still_leads(cx));
        };
        let node = cx.handle();
        cx.spawn(async move {
            reply.send(node.request(leader, LeadershipQuery).timeout(within).await == Ok(true))
        });
    }

    /// Responds to a [`NewerLogQuery`].
    pub(crate) fn knows_better_candidate(&self, last: Position, now: Duration) -> bool {
        self.phase.member().is_some_and(|member| {
            member.may(Duty::Replicate, now)
                && member.replica.knows_better_candidate(last, |disk| member.is_voter_present(disk))
        })
    }
}

impl Member {
    /// Returns the leader that this follower has heard from within the given time.
    fn recent_leader(&self, within: Duration, cx: &Cx) -> Option<NodeId> {
        let contact = self.leadership.contact_in(self.replica.term());
        self.leader(cx.id())
            .filter(|_| !self.replica.is_leader() && contact.is_some_and(|at| cx.now() < at + within))
    }

    /// Runs a pre-vote, and campaigns if that succeeds.
    pub(super) fn start_pre_vote(&self, common: &Common, cx: &Cx) {
        let leader = self.leader(cx.id());
        let voter = |disk| Some(Peer::Voter(disk, self.known.members.node(disk)?));
        let voters = self.replica.other_voters().filter_map(voter);
        let pre_vote = PreVote {
            node: Cluster::clone(cx),
            peers: leader.map(Peer::Leader).into_iter().chain(voters).collect(),
            last: self.replica.last(),
            timeout: adapt_timeout(CONFIRMED, common, cx),
        };
        let term = self.replica.term();
        let heard_at = self.leadership.heard_at();
        self.then(cx, pre_vote.run(Tally::new(&self.replica)), move |member, common, cx, tally: Tally| {
            if tally.is_leader_confirmed && member.replica.term() == term {
                member.leadership.on_contact(term, cx.now());
            }
            // If the leader has left meanwhile, the voters campaign in turn instead. Its removal ends the
            // pre-votes of all voters at once, and before the notification that makes `member` forget it.
            let has_leader_left = leader
                .is_some_and(|leader| cx.view().member(leader).is_none() || member.leader(cx.id()).is_none());
            let is_current = member.leadership.heard_at() == heard_at && !has_leader_left;
            if is_current && tally.permits_campaign(&mut member.leadership.timer) {
                member.replica.on_timeout();
                member.advance(common, cx)?;
            }
            Ok(())
        });
    }
}
