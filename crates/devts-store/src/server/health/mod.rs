//! The health of a member: feeds its [`Monitor`](crate::rules::health::Monitor), and logs its state.
//!
//! [`duties`] says what a replica may do in that state. [`readiness`] reports the result to the load
//! balancer, and [`availability`] to the operator.

pub(super) mod availability;
pub(super) mod disk_errors;
pub(super) mod duties;
pub(super) mod readiness;

use super::common::Common;
use super::context::Cx;
use super::member::Member;
use crate::raft::quorum::quorum_of;
use crate::raft::voters::Unwell;
use crate::rules::health::{Measurements, Observation, POLL_TTL, Peer, Poll};
use crate::server::peers::consistency::COMPARE_INTERVAL;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use devts::__private::health::{HANGS_AFTER, State, UNWELL_AFTER, only_reports};
use log::Level;
use std::time::Duration;

/// A node is in contact with a leader if it has heard of one, or was confirmed as one, within this time.
const CONTACT: Duration = Duration::from_secs(2);

const _: () = assert!(2 * COMPARE_INTERVAL.as_millis() < POLL_TTL.as_millis());

const SLOW: &str = "the disk of this replica is much slower than those of its peers, so it leaves the leadership \
    to them. Check or replace the disk";

const ON_PROBATION: &str =
    "the store's replica was behind, and returns once it has kept up for a few seconds";

impl Member {
    /// Shows the monitor the present state, paces the callers, and logs a change.
    pub(super) fn review_health(&mut self, common: &mut Common, cx: &Cx) {
        let now = cx.now();
        let callers = &common.machine.callers;
        let observation = Observation {
            applied: common.host.applied_at(Some(&self.replica)).index,
            committed: self.replica.committed().max(self.replica.applied()),
            served: callers.served(),
            write: self.persistence.current_write(),
            are_callers_waiting: callers.longest_wait(now) >= UNWELL_AFTER || callers.is_overloaded(now),
            has_bulk_writer: callers.bulk_sent_at().is_some_and(|at| now < at + POLL_TTL),
            is_starting: !common.readiness.has_caught_up(),
            only_reports: only_reports(cx),
        };
        let before = self.health.diagnosis();
        self.health.observe(observation, now);
        common.machine.callers.set_pacing(self.health.pacing(now));
        if self.health.diagnosis() != before {
            self.log_health(before, common, cx);
        }
    }

    fn log_health(&self, before: State, common: &Common, cx: &Cx) {
        let log = |level, text: &str| log_line(cx, level, text);
        let state = self.health.diagnosis();
        if before >= State::Behind && state < State::Behind {
            log(Level::Info, "this replica is no longer behind its peers");
        } else if state == State::Well {
            log(Level::Info, "this replica may lead again");
        }
        // A transfer and a full disk have log lines of their own.
        let is_explained = common.machine.receiving.is_set()
            || common.host.problem(Some(&self.replica)).is_some()
            || self.persistence.is_full();
        let Some(why) = self.why_unwell(common, cx).filter(|_| !is_explained) else { return };
        let consequence = match state {
            _ if self.health.state() != state => ". Nothing follows, because `DEVTS_HEALTH` is `report`",
            State::Well | State::Slow => "",
            State::Behind => ". This instance cannot serve until it catches up",
            State::Failed => ". It gives up the leadership, and its vote to a spare",
        };
        log(Level::Warn, &(why + consequence));
    }

    /// Returns what this node tells its peers. Without a leader they could not catch up with its progress,
    /// and a lost quorum must take no instance out of the load balancer.
    pub(super) fn measurements(&self, common: &Common, cx: &Cx) -> Measurements {
        let has_leader = match self.leader(cx.id()) {
            Some(_) if self.replica.is_leader() => self.leads_quorum(common, cx.now(), CONTACT),
            Some(_) => cx.now() < self.leadership.heard_at() + CONTACT,
            None => false,
        };
        let own = self.health.measurements(cx.now());
        Measurements { progress: own.progress.filter(|_| has_leader && self.accepts_calls()), ..own }
    }

    /// Non-voters count only for each other, because they may all be behind one slow link.
    pub(super) fn is_compared_with(&self, peer: DiskId) -> bool {
        self.is_non_voter(self.known.me) || !self.is_non_voter(peer)
    }

    /// Takes the measurements of the peers that have responded to a poll.
    ///
    /// A silent peer counts as one that does not serve, except for the leader, whose response waits behind
    /// its entries on a thin link.
    pub(super) fn compare_health(
        &mut self,
        measurements_of: impl Fn(DiskId) -> Option<Measurements>,
        requested: Duration,
        common: &mut Common,
        cx: &Cx,
    ) {
        self.review_health(common, cx);
        let voters = self.replica.voters().voters;
        let counts = |disk: &DiskId| self.is_compared_with(*disk);
        let compared = |disk| {
            let of_silence = (self.replica.leader() != Some(disk)).then(Measurements::default);
            Some(Peer {
                measurements: measurements_of(disk).or(of_silence)?,
                votes: voters.contains(&disk),
                is_well: self.state_of(disk, cx) == State::Well,
            })
        };
        let poll = Poll {
            peers: self.present_peers().into_iter().filter(counts).filter_map(compared).collect(),
            quorum: quorum_of(voters.len()),
            requested,
        };
        self.health.on_poll(&poll, cx.now());
        self.review_health(common, cx);
    }

    /// Returns the running peers that are known not to be well.
    pub(super) fn unwell_peers(&self, cx: &Cx) -> Unwell {
        let from = |state| {
            self.present_peers().into_iter().filter(move |disk| self.state_of(*disk, cx) >= state).collect()
        };
        Unwell { all: from(State::Slow), failed: from(State::Failed) }
    }

    /// Returns what this replica has been waiting for, if that takes so long that its calls fail.
    pub(super) fn hang(&self, common: &Common, now: Duration) -> Option<&'static str> {
        if self.persistence.current_write() >= HANGS_AFTER {
            Some("a write to the store's disk does not return")
        } else {
            let lags = self.is_machine_behind(common) && self.health.lag(now) >= HANGS_AFTER;
            lags.then_some("the store's state machine hangs, or has a long backlog")
        }
    }

    /// Describes the state of this replica, even if it does not act on it.
    pub(super) fn why_unwell(&self, common: &Common, cx: &Cx) -> Option<String> {
        let state = match self.health.diagnosis() {
            State::Well => return None,
            State::Slow => return Some(SLOW.into()),
            _ if self.health.is_on_probation() => return Some(ON_PROBATION.into()),
            State::Behind => "is behind",
            State::Failed => "has failed",
        };
        let failure = self.transfers.failure().map(|why| format!("it cannot receive a snapshot: {why}"));
        let cause = if self.persistence.may_hang(cx.now()) {
            "a write to its disk does not return"
        } else if self.health.is_slow() {
            "its disk is much slower than theirs"
        } else if common.machine.receiving.is_set() {
            "it is receiving a snapshot"
        } else if self.is_machine_behind(common) || self.applying.has_backlog() {
            "its state machine hangs, or has yet to catch up"
        } else {
            failure.as_deref().unwrap_or("it is waiting for its disk, or for entries from the leader")
        };
        Some(format!("the store's replica {state} while its peers make progress: {cause}"))
    }

    pub(super) fn is_machine_behind(&self, common: &Common) -> bool {
        common.host.applied_at(Some(&self.replica)).index < self.replica.applied()
    }
}
