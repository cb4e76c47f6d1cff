//! When a node starts an election. A [pre-vote](super::pre_vote) precedes its campaign.

use crate::raft::campaign::Obstacle;
use crate::raft::timer::{ELECTION, HEARTBEAT};
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::health::duties::Duty;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::logging::{log_line, warn_throttled};
use crate::support::network::scale_timeout;
use devts::NodeId;
use log::Level;
use std::time::Duration;

/// After the leader has left the view, the voters campaign one after the other, this far apart, to avoid a
/// split vote.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(200);
/// How long a leader normally takes to commit its own demotion.
const STEP_DOWN: Duration = Duration::from_millis(50);

/// Adapts the timeout of a round trip on an idle local network to this network and to the load.
pub(super) fn adapt_timeout(timeout: Duration, common: &Common, cx: &Cx) -> Duration {
    scale_timeout(cx, timeout) + common.lateness.per_round_trip()
}

impl Member {
    /// Like [`Member::leads_quorum`], but also holds while the followers cannot confirm this leader because
    /// its heartbeats are queued behind large appends.
    pub(super) fn is_followed(&self, common: &Common, now: Duration, within: Duration) -> bool {
        let is_working = self.may(Duty::Replicate, now);
        let extra = if is_working {
            self.leadership.transit.time_after(self.replica.responded_round())
        } else {
            Duration::ZERO
        };
        self.leads_quorum(common, now, within + extra)
    }

    pub(in crate::server) fn log_new_leader(&mut self, cx: &Cx) {
        let term = self.replica.term();
        // After a restart, the replica only remembers its vote.
        let is_certain = self.replica.is_leader() || self.leadership.contact_in(term).is_some();
        let Some(leader) = self.replica.leader().filter(|_| is_certain && term != self.known.logged_term)
        else {
            return;
        };
        self.known.logged_term = term;
        let name = self.known.name(leader);
        log_line(cx, Level::Info, format_args!("{name} is the leader in term {term}"));
    }

    /// Restarts the timer if the Raft core has asked for that.
    pub(in crate::server) fn review_timer(&mut self, common: &Common, cx: &mut Cx) {
        if self.replica.take_timer_reset() {
            self.leadership.timer.note_heard(cx.now());
            self.restart_timer(common, cx);
        }
    }

    pub(in crate::server) fn restart_timer(&mut self, common: &Common, cx: &mut Cx) {
        let election = adapt_timeout(ELECTION, common, cx);
        let jitter = Duration::from_micros(cx.random() % election.as_micros() as u64);
        let timeout = if self.replica.is_leader() {
            HEARTBEAT
        } else {
            election + jitter + self.persistence.vote_delay()
        };
        self.leadership.timer.set(cx.now() + timeout);
    }

    /// Brings the next election forward if the node that has left or failed was the leader, and returns
    /// whether it was.
    pub(in crate::server) fn campaign_if_leader_is_gone(
        &mut self,
        node: NodeId,
        common: &Common,
        cx: &Cx,
    ) -> bool {
        // The view changes before this notification, so a tick may already have forgotten the node's `Hello`.
        let was_leader =
            self.replica.leader().and_then(|leader| self.known.members.last_node(leader)) == Some(node);
        if was_leader {
            self.leadership.contact = None; // the next process with that disk does not lead
            self.campaign_without(node, Duration::ZERO, common, cx);
        }
        was_leader
    }

    /// Brings the next election forward if the leader has handed its vote over. It steps down as soon as that
    /// change is committed, but remains a member, so nothing else would reveal it before the election
    /// timeout.
    pub(in crate::server) fn campaign_if_leader_is_demoted(&mut self, common: &Common, cx: &Cx) {
        let replica = &self.replica;
        let demoted = replica.leader().filter(|leader| !replica.is_leader() && !replica.is_voter(*leader));
        if let Some(node) = demoted.and_then(|leader| self.known.members.node(leader)) {
            self.campaign_without(node, STEP_DOWN, common, cx);
        }
    }

    /// Schedules an election no later than `delay` from now, plus this node's share of the stagger.
    fn campaign_without(&mut self, leader: NodeId, delay: Duration, common: &Common, cx: &Cx) {
        let stagger = CAMPAIGN_STAGGER + common.lateness.per_round_trip();
        let delay = delay + stagger * self.voters_before_me(leader);
        self.leadership.campaign_by(cx.now() + delay);
    }

    /// Returns the number of present voters with a lower disk id than ours, not counting `except`.
    fn voters_before_me(&self, except: NodeId) -> u32 {
        let is_present = |disk: &DiskId| self.known.members.node(*disk).is_some_and(|node| node != except);
        self.replica.voters().voters.range(..self.known.me).filter(|disk| is_present(disk)).count() as u32
    }

    /// Acts on the timer if it has expired: a leader sends heartbeats, and any other node considers a
    /// campaign.
    pub(in crate::server) fn check_timer(&mut self, common: &Common, cx: &mut Cx) {
        if cx.now() < self.leadership.timer.deadline() {
            return;
        }
        self.restart_timer(common, cx);
        if !self.may(Duty::Lead, cx.now()) {
            return;
        }
        if self.replica.is_leader() {
            return self.replica.on_timeout();
        }
        match self.replica.obstacle(|disk| self.is_voter_present(disk), &self.leadership.timer, cx.now()) {
            None if self.may_campaign() => self.start_pre_vote(common, cx),
            Some(Obstacle::Founder) => warn_throttled(cx, "founder", self.wait_for_founder()),
            None | Some(Obstacle::NoQuorum | Obstacle::MissingEntries) => {}
        }
    }

    /// Describes the wait for the founder, if this node may not lead yet.
    pub(in crate::server) fn awaited_founder(&self) -> Option<String> {
        self.replica.awaits_founder().then(|| self.wait_for_founder())
    }

    fn wait_for_founder(&self) -> String {
        format!(
            "the store is waiting for its founder, {}, which has the initial state. If that node's directory is \
             lost, restart all nodes with empty directories",
            self.known.members.name(self.replica.founder())
        )
    }

    /// Becomes the leader without waiting for the election timeout, if this node is a quorum by itself.
    ///
    /// The caller must have no peer in its view. With peers, the timeout gives them time to reveal that this
    /// disk is an old copy, or that the cluster has another store. The same applies to learners that have not
    /// reconnected yet.
    pub(in crate::server) fn lead_if_only_voter(&mut self, now: Duration) {
        let replica = &self.replica;
        let is_alone =
            replica.voters().learners.is_empty() && replica.is_quorum(|disk| disk == self.known.me);
        if is_alone && !replica.is_leader() && self.may(Duty::Lead, now) {
            self.replica.on_timeout();
        }
    }
}
