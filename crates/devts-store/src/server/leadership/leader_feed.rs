//! Decides which node this one reports to its program as the leader.
//!
//! Calls are routed by a weaker hint, which can name a candidate that this node has voted for, or a leader
//! that has gone silent. The feed names only a leader that is known to be active.

use super::election::adapt_timeout;
use crate::raft::timer::ELECTION;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::status::leader::{KnownLeader, Leader};
use devts::toolkit::extension;
use std::sync::Arc;
use std::time::Duration;

/// How long a follower names a silent leader. By then it has asked whether that node still leads, unless it
/// is waiting for entries.
const SILENCE: Duration = ELECTION.saturating_mul(3);

/// The server's end of the feeds, which end when it is dropped.
#[derive(Debug, Default)]
pub(in crate::server) struct LeaderFeed {
    shared: Arc<KnownLeader>,
    /// The term of the published leader, or 0 if there is none.
    term: u64,
}

impl LeaderFeed {
    pub(in crate::server) fn of(cx: &Cx) -> LeaderFeed {
        LeaderFeed { shared: extension(cx), term: 0 }
    }

    fn publish(&mut self, leader: Option<Leader>) {
        self.term = leader.as_ref().map_or(0, |leader| leader.term);
        self.shared.set(leader);
    }
}

impl Drop for LeaderFeed {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Server {
    pub(in crate::server) fn publish_leader(&mut self, cx: &Cx) {
        let leader = self.phase.member().and_then(|member| member.working_leader(&self.common, cx));
        self.common.leader_feed.publish(leader);
    }
}

impl Member {
    /// Reports an election or a handover without waiting for the next tick. This is cheap while nothing
    /// changes.
    pub(in crate::server) fn publish_new_leader(&self, common: &mut Common, cx: &Cx) {
        if common.leader_feed.term != self.replica.term() || self.leadership.has_yielded() {
            let leader = self.working_leader(common, cx);
            common.leader_feed.publish(leader);
        }
    }

    fn working_leader(&self, common: &Common, cx: &Cx) -> Option<Leader> {
        let term = self.replica.term();
        let disk = self.replica.leader().filter(|_| !self.known.is_superseded())?;
        let is_local = disk == self.known.me;
        let works = if is_local {
            let within = adapt_timeout(ELECTION, common, cx);
            self.serves_as_leader()
                && !self.leadership.has_yielded()
                && self.is_followed(common, cx.now(), within)
        } else {
            let is_recent = |at| {
                cx.now() < at + adapt_timeout(SILENCE, common, cx)
                    || self.replica.awaits_entries(&self.leadership.timer, cx.now())
            };
            self.leadership.contact_in(term).is_some_and(is_recent)
        };
        let node = self.leader(cx.id()).filter(|_| works)?;
        let member = cx.view().member(node)?.clone();
        let zone = self.known.members.zone(disk).map(String::from);
        Some(Leader { member, is_local, zone, term, disk })
    }
}
