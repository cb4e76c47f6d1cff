//! Passes the output of the replica to the components of a member, in a fixed order.

use super::Server;
use super::common::Common;
use super::context::Cx;
use super::health::duties::Duty;
use super::life_cycle::phase::Fault;
use super::member::Member;
use std::time::Duration;

impl Server {
    /// See [`Member::advance`].
    pub(crate) fn advance(&mut self, cx: &mut Cx) {
        self.as_member(cx, Member::advance);
    }
}

impl Member {
    /// Processes the replica's output. Records accumulate during a write, and form the next group commit.
    ///
    /// Replication batches the writes of many callers, and under load each completed batch starts the next
    /// one. If it inherited the span of the current turn, that caller's trace would never complete.
    pub(super) fn advance(&mut self, common: &mut Common, cx: &mut Cx) -> Result<(), Fault> {
        devts::traces::untraced(|| {
            let now = cx.now();
            self.observe_commits(now);
            self.serve_lagging_followers(common, cx);
            self.send_commands(common, now, cx);
            self.process_output(common, now, cx)?;
            common.latencies.observe_commits(&self.replica, cx);
            self.review_timer(common, cx);
            self.retain_log(common, cx);
            common.host.advance(self, &mut common.machine, cx)?;
            common.reads.complete_rounds(&self.replica, cx);
            self.leadership.review_succession(&self.replica, &self.known.members, cx);
            self.publish_new_leader(common, cx);
            self.schedule_next_batch(common, cx);
            Ok(())
        })
    }

    fn observe_commits(&mut self, now: Duration) {
        let may_vote = self.may(Duty::Attest, now);
        self.replica.commit_early(may_vote);
        self.replication.observe(&self.replica, now);
    }

    fn process_output(&mut self, common: &mut Common, now: Duration, cx: &mut Cx) -> Result<(), Fault> {
        let has_batch = self.replica.has_unsent_entries() && self.is_batch_due(common, now, cx);
        let is_gathering = self.replica.has_unsent_entries() && !has_batch;
        if !is_gathering && self.persistence.is_ready_for(&self.replica) {
            let limits = common.host.log_limits(common.machine_type, &self.replica);
            self.persistence.write_if_needed(&mut self.replica, &limits, cx);
            self.trim_log(&limits, common);
        }
        self.send_output(has_batch, common, now, cx);
        if self.replica.has_effects() {
            self.perform_effects(common, cx)?;
        }
        Ok(())
    }
}
