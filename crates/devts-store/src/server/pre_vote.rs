//! The pre-vote (the Raft thesis, section 9.6). A campaign raises the term and so deposes the leader, even if
//! it fails. A node therefore campaigns only if a quorum has responded, and no responder knows a working
//! leader. Silence is no consent, because a node that is cut off hears nothing else.
//!
//! A follower that has just had a heartbeat passes the query on to its leader. If it simply refused, the
//! election after a crash of that leader would have to wait.

use super::Server;
use super::common::Common;
use super::context::Cx;
use super::election::adapt_timeout;
use super::leader_feed::Contact;
use super::member::Member;
use crate::raft::lateness::TICK;
use crate::raft::message::{FollowerQuery, LeadershipQuery, NewerLogQuery};
use crate::raft::voters::quorum_of;
use crate::storage::record::{Configuration, DiskId, Position};
use crate::support::attempt::first;
use crate::support::sync::lock;
use devts::errors::RequestError;
use devts::handlers::Reply;
use devts::{Cluster, NodeId};
use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

/// A leader reports that it still leads if a quorum has confirmed it within this time. It is also how long a
/// pre-vote waits for a peer that its quorum does not need.
const CONFIRMED: Duration = Duration::from_millis(500);
/// A pre-vote waits this many times as long for its quorum, so that a slow link does not prevent elections.
const QUORUM_FACTOR: u32 = 6;

/// The queries of one pre-vote.
struct PreVote {
    node: Cluster,
    /// The presumed leader, which need not be a voter.
    leader: Option<NodeId>,
    /// The other voters that are running.
    voters: Vec<(DiskId, NodeId)>,
    config: Configuration,
    last: Position,
    timeout: Duration,
}

/// The responses so far.
#[derive(Default)]
struct Tally {
    /// This node, and the voters that know no working leader.
    consenting: BTreeSet<DiskId>,
    /// Whether the presumed leader has responded that it still leads.
    is_leader_confirmed: bool,
    /// Whether a voter is a working leader, or follows one.
    is_leader_known: bool,
    /// Whether a voter has a more recent log, and is able to lead.
    is_behind: bool,
}

impl Tally {
    fn has_quorum(&self, config: &Configuration) -> bool {
        let has_majority = |voters: &BTreeSet<DiskId>| {
            voters.is_empty() || voters.intersection(&self.consenting).count() >= quorum_of(voters.len())
        };
        has_majority(&config.voters) && has_majority(&config.new_voters)
    }

    fn has_leader(&self) -> bool {
        self.is_leader_confirmed || self.is_leader_known
    }
}

impl PreVote {
    async fn run(&self, me: DiskId) -> Tally {
        let tally = Mutex::new(Tally { consenting: [me].into(), ..Tally::default() });
        let voters = join_all(self.voters.iter().map(|(disk, node)| self.query_voter(*disk, *node, &tally)));
        let is_decided = || {
            let tally = lock(&tally);
            tally.has_leader() || tally.has_quorum(&self.config)
        };
        let decided = async {
            self.node.sleep(self.timeout).await;
            while !is_decided() {
                self.node.sleep(TICK).await;
            }
        };
        first(join(self.query_leader(&tally), voters).map(drop), decided).await;
        std::mem::take(&mut *lock(&tally))
    }

    async fn query_leader(&self, tally: &Mutex<Tally>) {
        let Some(leader) = self.leader else { return };
        let leads = self.node.request(leader, LeadershipQuery).timeout(QUORUM_FACTOR * self.timeout).await;
        lock(tally).is_leader_confirmed = leads == Ok(true);
    }

    async fn query_voter(&self, disk: DiskId, voter: NodeId, tally: &Mutex<Tally>) {
        let timeout = QUORUM_FACTOR * self.timeout;
        let (knows_leader, has_newer_log) = join(
            self.node.request(voter, FollowerQuery).timeout(timeout),
            self.node.request(voter, NewerLogQuery { last: self.last }).timeout(timeout),
        )
        .await;
        let mut tally = lock(tally);
        tally.is_leader_known |= knows_leader == Ok(true);
        tally.is_behind |= has_newer_log == Ok(true);
        // 0.1.3 responds only to the query about its log.
        if has_newer_log.is_ok() && matches!(knows_leader, Ok(false) | Err(RequestError::NoHandler { .. })) {
            tally.consenting.insert(disk);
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

    /// Responds to a [`NewerLogQuery`]: returns whether this node is able to lead, and has a more recent log
    /// than a candidate whose log ends at `last`.
    pub(crate) fn should_lead(&self, last: Position, now: Duration) -> bool {
        self.phase.member().is_some_and(|member| {
            !member.is_silent(now)
                && member.is_quorum_present()
                && member.replica.voters().voters.contains(&member.known.me)
                && member.replica.last() > last
        })
    }
}

impl Member {
    /// Returns the leader that this follower has heard from within the given time.
    fn recent_leader(&self, within: Duration, cx: &Cx) -> Option<NodeId> {
        let is_recent =
            |contact: Contact| contact.term == self.replica.term() && cx.now() < contact.at + within;
        self.leader(cx.id())
            .filter(|_| !self.replica.is_leader() && self.leader_contact.is_some_and(is_recent))
    }

    /// Runs a pre-vote, and campaigns if that succeeds.
    pub(super) fn start_pre_vote(&self, common: &Common, cx: &Cx) {
        let config = self.replica.voters();
        let leader = self.leader(cx.id());
        let with_node = |disk: &DiskId| Some((*disk, self.known.members.node(*disk)?));
        let pre_vote = PreVote {
            node: Cluster::clone(cx),
            leader,
            voters: config.voters.union(&config.new_voters).filter_map(with_node).collect(),
            config,
            last: self.replica.last(),
            timeout: adapt_timeout(CONFIRMED, common, cx),
        };
        let me = self.known.me;
        let term = self.replica.term();
        let heard_at = self.timer.heard_at();
        let outcome = async move { (pre_vote.run(me).await, pre_vote.config) };
        self.then(cx, outcome, move |member, common, cx, (tally, config)| {
            if tally.is_leader_confirmed && member.replica.term() == term {
                member.leader_contact = Some(Contact { term, at: cx.now() });
            }
            // If the leader has left meanwhile, the voters campaign in turn instead.
            let has_leader_left = leader.is_some() && member.leader(cx.id()).is_none();
            let is_current = member.timer.heard_at() == heard_at && !has_leader_left;
            let has_consent = !tally.has_leader() && tally.has_quorum(&config);
            if is_current && has_consent && member.timer.should_campaign(tally.is_behind) {
                member.replica.on_timeout();
                member.advance(common, cx)?;
            }
            Ok(())
        });
    }
}
