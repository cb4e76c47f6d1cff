//! Feeds the [`StuckDetector`](crate::rules::stuck::StuckDetector) of a member, and explains its verdict.

use super::common::Common;
use super::context::Cx;
use super::member::Member;
use crate::rules::lag::Lag;
use crate::storage::journal::JournalState;
use crate::support::logging::log_line;
use log::Level;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::stuck";

/// A node is in contact with a leader if it has heard of one, or was confirmed as one, within this time.
const CONTACT: Duration = Duration::from_secs(2);

impl Member {
    pub(super) fn observe_progress(&mut self, common: &Common, cx: &Cx) {
        if self.replica.is_leader() {
            self.lag = Lag::default(); // it may have no peer left whose report could end the verdict
        }
        self.lag.observe(self.replica.applied(), cx.now());
        let was_stuck = self.stuck.is_stuck();
        let has_work = self.journal_state != JournalState::Idle || self.is_machine_behind(common);
        self.stuck.observe(common.host.applied_at(Some(&self.replica)).index, has_work, cx.now());
        if was_stuck && !self.stuck.is_stuck() {
            log_line(cx, Level::Info, LOG_TARGET, "this replica is no longer stuck behind its peers");
        }
    }

    /// Returns the applied index to report to peers. Without a leader they could not catch up with it,
    /// and a lost quorum must take no instance out of the load balancer.
    pub(super) fn reported_progress(&self, common: &Common, cx: &Cx) -> Option<u64> {
        let has_leader = match self.leader(cx.id()) {
            Some(_) if self.replica.is_leader() => self.leads_quorum(common, cx.now(), CONTACT),
            Some(_) => cx.now() < self.timer.heard_at() + CONTACT,
            None => false,
        };
        self.stuck.report(cx.now()).filter(|_| has_leader && self.accepts_calls())
    }

    pub(super) fn on_progress_of_peer(&mut self, index: u64, common: &Common, cx: &Cx) {
        self.observe_progress(common, cx);
        let was_stuck = self.stuck.is_stuck();
        self.stuck.on_report(index, cx.now());
        self.lag.on_report(index, self.replica.applied(), cx.now());
        // A transfer and a full disk have log lines of their own.
        let is_explained =
            common.machine.receiving.is_set() || common.host.problem(Some(&self.replica)).is_some();
        if !was_stuck
            && !is_explained
            && !self.is_journal_full()
            && let Some(why) = self.why_stuck(common, cx)
        {
            log_line(
                cx,
                Level::Warn,
                LOG_TARGET,
                format_args!("{why}. This instance cannot serve until it catches up"),
            );
        }
    }

    pub(super) fn why_stuck(&self, common: &Common, cx: &Cx) -> Option<String> {
        if !self.stuck.is_stuck() {
            return None;
        }
        let failure = self.transfers.failure().map(|why| format!("it cannot receive a snapshot: {why}"));
        let cause = if self.may_disk_hang(cx.now()) {
            "a write to its disk does not return"
        } else if common.machine.receiving.is_set() {
            "it is receiving a snapshot"
        } else if self.is_machine_behind(common) {
            "its state machine hangs, or has yet to catch up"
        } else {
            failure.as_deref().unwrap_or("it is waiting for entries from the leader")
        };
        Some(format!("the store's replica is stuck while its peers make progress: {cause}"))
    }

    pub(super) fn is_machine_behind(&self, common: &Common) -> bool {
        common.host.applied_at(Some(&self.replica)).index < self.replica.applied()
    }
}
