//! Leader election. A node defers to a reachable peer with a more recent log, because its own disk may have
//! lost data or be an old copy.

use super::Server;
use super::context::Cx;
use crate::raft::message::{LeadershipQuery, NewerLogQuery};
use crate::raft::replica::Replica;
use crate::raft::timer::{ELECTION, HEARTBEAT};
use crate::storage::record::{Configuration, DiskId, Position};
use crate::support::logging::warn_throttled;
use crate::support::network::scale_timeout;
use devts::NodeId;
use futures_util::future::{join, join_all};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::election";

/// A leader reports that it still leads if a quorum has confirmed it within this time. It is also the timeout
/// for the queries before an election.
const CONFIRMED: Duration = Duration::from_millis(500);
/// After the leader has left the view, the voters campaign one after the other, this far apart, to avoid a
/// split vote.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(200);
/// How long a leader normally takes to commit its own demotion.
const STEP_DOWN: Duration = Duration::from_millis(50);

impl Server {
    /// Adapts the timeout of a round trip on an idle local network to this network and to the load.
    fn adapt_timeout(&self, timeout: Duration, cx: &Cx) -> Duration {
        scale_timeout(cx, timeout) + self.lateness.per_round_trip()
    }

    /// Responds to a [`LeadershipQuery`].
    pub(crate) fn still_leads(&self, cx: &Cx) -> bool {
        self.leads_quorum(cx.now(), self.adapt_timeout(CONFIRMED, cx))
    }

    pub(super) fn restart_timer(&mut self, cx: &mut Cx) {
        let is_leader = self.replica.as_ref().is_some_and(Replica::is_leader);
        let election = self.adapt_timeout(ELECTION, cx);
        let jitter = Duration::from_micros(cx.random() % election.as_micros() as u64);
        let timeout = if is_leader { HEARTBEAT } else { election + jitter + self.latency.vote_delay() };
        self.timer.set(cx.now() + timeout);
    }

    /// Handles a member that has left or failed. If it was the leader, brings the next election forward.
    pub(super) fn on_member_gone(&mut self, node: NodeId, cx: &Cx) {
        if self.leader(cx.id()) == Some(node) {
            self.campaign_without(node, Duration::ZERO, cx);
        }
        self.members.forget(node);
    }

    /// Brings the next election forward if the leader has handed its vote over. It steps down as soon as that
    /// change is committed, but remains a member, so nothing else would reveal it before the election
    /// timeout.
    pub(super) fn campaign_if_leader_is_demoted(&mut self, cx: &Cx) {
        let Some(replica) = self.replica.as_ref().filter(|replica| !replica.is_leader()) else { return };
        let demoted = replica.leader().filter(|leader| !replica.is_voter(*leader));
        if let Some(node) = demoted.and_then(|leader| self.members.node(leader)) {
            self.campaign_without(node, STEP_DOWN, cx);
        }
    }

    /// Schedules an election no later than `delay` from now, plus this node's share of the stagger.
    fn campaign_without(&mut self, leader: NodeId, delay: Duration, cx: &Cx) {
        let stagger = CAMPAIGN_STAGGER + self.lateness.per_round_trip();
        let delay = delay + stagger * self.voters_before_me(leader);
        self.timer.set(self.timer.deadline().min(cx.now() + delay));
    }

    /// Returns the number of present voters with a lower disk id than ours, not counting `except`.
    fn voters_before_me(&self, except: NodeId) -> u32 {
        let voters = self.replica.as_ref().map(Replica::voters).unwrap_or_default().voters;
        let is_present = |disk: &DiskId| self.members.node(*disk).is_some_and(|node| node != except);
        voters.range(..self.me).filter(|disk| is_present(disk)).count() as u32
    }

    /// Handles the expiry of the timer. A leader sends heartbeats.
    ///
    /// Any other node first queries its peers, similar to Raft's PreVote. It does not campaign if the leader
    /// responds that it still leads, because a pause of this node or a large message may merely have delayed
    /// the heartbeats.
    pub(crate) fn on_timeout(&mut self, cx: &mut Cx) {
        let leader = self.leader(cx.id());
        let sees_quorum = self.sees_quorum();
        let awaited_founder = self.awaited_founder();
        let timeout = self.adapt_timeout(CONFIRMED, cx);
        let may_campaign = self.replica.as_ref().is_some_and(|replica| self.may_support(replica.last()));
        let Some(replica) = self.replica.as_mut().filter(|_| !self.journal.is_full()) else { return };
        if replica.is_leader() {
            return replica.on_timeout();
        }
        if !sees_quorum {
            return;
        }
        if let Some(text) = awaited_founder {
            return warn_throttled(cx, LOG_TARGET, "founder", text);
        }
        // A node that is missing committed entries cannot win. On a slow link, the heartbeats are queued
        // behind those entries, and deposing the leader would only restart their transfer.
        if !may_campaign || (replica.is_missing_commits() && self.timer.awaits_entries(cx.now())) {
            return;
        }
        let node = cx.handle();
        let deadline = self.timer.deadline();
        let last = replica.last();
        let Configuration { voters, new_voters, .. } = replica.voters();
        let voters: Vec<NodeId> =
            voters.union(&new_voters).filter_map(|disk| self.members.node(*disk)).collect();
        let queries = async move {
            let has_newer_log =
                voters.iter().map(|to| node.request(*to, NewerLogQuery { last }).timeout(timeout));
            let leads = async {
                let Some(leader) = leader else { return false };
                node.request(leader, LeadershipQuery).timeout(timeout).await == Ok(true)
            };
            let (leads, has_newer_log) = join(leads, join_all(has_newer_log)).await;
            (leads, has_newer_log.contains(&Ok(true)))
        };
        cx.then(queries, move |server, cx, (leads, is_behind)| {
            // If the deadline has moved during the queries, a heartbeat arrived or the leader left.
            let is_silent = server.timer.deadline() == deadline;
            let Some(replica) = server.replica.as_mut().filter(|_| is_silent && !leads) else { return };
            if server.timer.should_campaign(is_behind) {
                replica.on_timeout();
                server.advance(cx);
            }
        });
    }

    /// Describes the wait for the founder, if this node may not lead yet. Only the founder has the initial
    /// state or the backup, so no other voter may lead before it has replicated entries.
    pub(super) fn awaited_founder(&self) -> Option<String> {
        let is_empty_voter = |replica: &&Replica| replica.last().index == 0 && replica.is_voter(self.me);
        let replica = self.replica.as_ref().filter(is_empty_voter)?;
        let founder = replica.founders().first().filter(|founder| **founder != self.me)?;
        Some(format!(
            "the store is waiting for its founder, {}, which has the initial state. If that node's directory is \
             lost, restart all nodes with empty directories",
            self.members.name(*founder)
        ))
    }

    /// Becomes the leader without waiting for the election timeout, if this node is a quorum by itself.
    ///
    /// The caller must have no peer in its view. With peers, the timeout gives them time to reveal that this
    /// disk is an old copy, or that the cluster has another store. The same applies to learners that have not
    /// reconnected yet.
    pub(super) fn lead_if_only_voter(&mut self) {
        let Some(replica) = self.replica.as_mut().filter(|_| !self.journal.is_full()) else { return };
        let has_learners = !replica.voters().learners.is_empty();
        if !replica.is_leader() && !has_learners && replica.is_quorum(|disk| disk == self.me) {
            replica.on_timeout();
        }
    }

    /// Keeps heartbeats and their responses flowing during a slow write. Otherwise a slow disk would cause
    /// one election after another.
    pub(crate) fn heartbeat_during_write(&mut self, cx: &mut Cx) {
        if !self.journal.is_writing() || !self.latency.is_heartbeat_due(cx.now()) {
            return;
        }
        let packets =
            self.replica.as_mut().map(|replica| replica.heartbeat_during_write()).unwrap_or_default();
        packets.into_iter().for_each(|(to, packet)| self.send(to, packet, cx));
    }

    pub(super) fn may_disk_hang(&self, now: Duration) -> bool {
        self.journal.is_writing() && self.latency.may_hang(now)
    }

    /// Returns whether this node is able to lead, and has a more recent log than a candidate whose log ends
    /// at `last`.
    pub(crate) fn should_lead(&self, last: Position, now: Duration) -> bool {
        let can_lead = |replica: &&Replica| {
            !self.journal.is_full()
                && !self.may_disk_hang(now)
                && self.sees_quorum()
                && replica.voters().voters.contains(&self.me)
        };
        self.replica.as_ref().filter(can_lead).is_some_and(|replica| replica.last() > last)
    }
}
