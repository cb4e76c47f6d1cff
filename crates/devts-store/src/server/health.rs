//! Feeds the [`Judge`](crate::rules::health::Judge) of a member, and reports its verdict.

use super::common::Common;
use super::context::Cx;
use super::member::Member;
use crate::raft::quorum::quorum_of;
use crate::raft::voters::Ailing;
use crate::rules::health::{Measurements, Observation, Poll, Verdict, Writes};
use crate::storage::journal::JournalState;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use log::Level;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::stuck";

/// A node is in contact with a leader if it has heard of one, or was confirmed as one, within this time.
const CONTACT: Duration = Duration::from_secs(2);
/// A node holds back its callers if one has waited this long, which no gathering of a batch explains.
const HOLDING: Duration = Duration::from_millis(100);

const SLOW: &str = "the disk of this replica is much slower than those of its peers, so it leaves the leadership \
    to them. Check or replace the disk";

impl Member {
    /// Shows the judge the present state, and logs a change of its verdict.
    pub(super) fn review_health(&mut self, common: &Common, cx: &Cx) {
        let observation = Observation {
            applied: common.host.applied_at(Some(&self.replica)).index,
            committed: self.replica.committed(),
            has_work: self.journal_state != JournalState::Idle || self.is_machine_behind(common),
        };
        self.judge.observe(observation, cx.now());
        let before = std::mem::replace(&mut self.verdict, self.judge.verdict(cx.now()));
        if before != self.verdict {
            self.log_verdict(before, common, cx);
        }
    }

    fn log_verdict(&self, before: Verdict, common: &Common, cx: &Cx) {
        let log = |level, text: &str| log_line(cx, level, LOG_TARGET, text);
        match before {
            Verdict::Unable => log(Level::Info, "this replica is no longer stuck behind its peers"),
            Verdict::Slow if self.verdict == Verdict::Healthy => {
                log(Level::Info, "this replica may lead again")
            }
            Verdict::Slow | Verdict::Healthy => {}
        }
        // A transfer and a full disk have log lines of their own.
        let is_explained = common.machine.receiving.is_set()
            || common.host.problem(Some(&self.replica)).is_some()
            || self.is_journal_full();
        if let Some(why) = self.why_unable(common, cx).filter(|_| !is_explained) {
            log(Level::Warn, &format!("{why}. This instance cannot serve until it catches up"));
        }
        self.why_slow().inspect(|why| log(Level::Warn, why));
    }

    /// Returns what this node tells its peers. Without a leader they could not catch up with its progress,
    /// and a lost quorum must take no instance out of the load balancer.
    pub(super) fn measurements(&self, common: &Common, cx: &Cx) -> Measurements {
        let has_leader = match self.leader(cx.id()) {
            Some(_) if self.replica.is_leader() => self.leads_quorum(common, cx.now(), CONTACT),
            Some(_) => cx.now() < self.timer.heard_at() + CONTACT,
            None => false,
        };
        let own = self.judge.measurements(cx.now());
        Measurements { progress: own.progress.filter(|_| has_leader && self.accepts_calls()), ..own }
    }

    /// Returns whether the judge needs a poll, in a store that has no other reason for one.
    pub(super) fn may_be_ailing(&self, writes: Option<Writes>, now: Duration) -> bool {
        self.verdict != Verdict::Healthy
            || writes.is_some_and(Writes::may_be_slow)
            || self.judge.stands_still(now)
            || self.replica.is_missing_commits()
    }

    /// Takes the measurements of the peers that have responded to a poll, and this node's writes before it.
    ///
    /// Non-voters count only for each other, because they may all be behind one slow link. A silent peer
    /// counts as stuck, except for the leader, whose response waits behind its entries on such a link.
    pub(super) fn compare_health(
        &mut self,
        measurements_of: impl Fn(DiskId) -> Option<Measurements>,
        writes: Option<Writes>,
        common: &Common,
        cx: &Cx,
    ) {
        self.review_health(common, cx);
        let voters = self.replica.voters().voters;
        let counts = |disk: &DiskId| self.is_non_voter(self.known.me) || !self.is_non_voter(*disk);
        let compared = |disk| {
            let of_silence = (self.replica.leader() != Some(disk)).then(Measurements::default);
            Some((measurements_of(disk).or(of_silence)?, voters.contains(&disk)))
        };
        let poll = Poll {
            peers: self.present_peers().into_iter().filter(counts).filter_map(compared).collect(),
            quorum: quorum_of(voters.len()),
            writes,
            current_write: (self.journal_state == JournalState::Writing).then(|| self.latency.elapsed()),
            is_starting: !common.readiness.has_caught_up(),
            is_holding: common.machine.callers.longest_wait(cx.now()) >= HOLDING
                || common.machine.callers.is_overloaded(cx.now()),
        };
        self.judge.on_poll(&poll, cx.now());
        self.review_health(common, cx);
    }

    /// Returns the running peers that have reported a verdict against themselves.
    pub(super) fn ailing_peers(&self, now: Duration) -> Ailing {
        let with = |verdict| {
            self.present_peers().into_iter().filter(move |disk| self.verdict_of(*disk, now) == verdict)
        };
        Ailing { slow: with(Verdict::Slow).collect(), unable: with(Verdict::Unable).collect() }
    }

    pub(super) fn why_slow(&self) -> Option<&'static str> {
        (self.verdict == Verdict::Slow).then_some(SLOW)
    }

    pub(super) fn why_unable(&self, common: &Common, cx: &Cx) -> Option<String> {
        if self.verdict != Verdict::Unable {
            return None;
        }
        if !self.judge.is_behind() {
            return Some(
                "the store's replica has been far behind while its peers make progress, and has yet to keep up for a while"
                    .into(),
            );
        }
        let failure = self.transfers.failure().map(|why| format!("it cannot receive a snapshot: {why}"));
        let cause = if self.may_disk_hang(cx.now()) {
            "a write to its disk does not return"
        } else if common.machine.receiving.is_set() {
            "it is receiving a snapshot"
        } else if self.is_machine_behind(common) || self.applying.has_backlog() {
            "its state machine hangs, or has yet to catch up"
        } else {
            failure.as_deref().unwrap_or("it is waiting for its disk, or for entries from the leader")
        };
        let state = if self.judge.stands_still(cx.now()) { "stuck" } else { "far behind" };
        Some(format!("the store's replica is {state} while its peers make progress: {cause}"))
    }

    pub(super) fn is_machine_behind(&self, common: &Common) -> bool {
        common.host.applied_at(Some(&self.replica)).index < self.replica.applied()
    }
}
