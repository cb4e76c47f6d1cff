//! Keeps the cluster record in step with this node: records the node's kind, saves each change, and reports a
//! node that waits for its data.

use super::Driver;
use crate::message::record::{Holding, RecordRequest, RecordResponse};
use crate::node_core::Core;
use crate::node_core::founding::REPORT_INTERVAL;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::sync::on_disk;
use devts_proto::Instant;
use devts_proto::cluster_record::{ClusterId, IdState, KindState};
use log::Level;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const LOG_TARGET: &str = "devts::cluster";
/// How long `join` waits for a donor before it returns without data. Instances that restart together need a
/// moment to meet.
const DONOR_TIME: Duration = Duration::from_secs(1);
/// How long donors may refuse before that is logged. At a first start, they do so until one of them is ready.
const REFUSAL_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct RecordUpkeep {
    /// Whether the record or the node's data has changed since the last review.
    pub(super) needs_review: bool,
    /// Set while a task saves the record.
    is_saving: Arc<AtomicBool>,
    logged_id: ClusterId,
    wait: Option<Wait>,
}

/// The wait of a node that has no data.
#[derive(Debug)]
struct Wait {
    since: Instant,
    /// When the node last had neither a donor nor the permission to start empty.
    blocked_at: Instant,
    /// The last reason that was logged, and when.
    reported: Option<(String, Instant)>,
    /// When the waiting callers were last checked for a timeout.
    callers_checked_at: Instant,
}

impl RecordUpkeep {
    pub(super) fn is_saving(&self) -> bool {
        self.is_saving.load(Relaxed)
    }
}

impl Driver {
    /// Records what this node knows, and publishes the record. The other tasks see it before any item that
    /// follows from the same input.
    #[cold]
    pub(super) fn review_record(&mut self, now: Instant) {
        self.record.needs_review = false;
        self.engine.review_upgrade(now);
        self.publish_record();
        let founding = &self.core.founding;
        let record = self.engine.cluster_record();
        let state = match (founding.holding(), record.state_of(&self.core.kind)) {
            _ if !self.joined => None, // a record would give the data that is to be taken over an id of its own
            (Holding::Data, None | Some(KindState::Requested)) => Some(KindState::Founded),
            (Holding::Blank, None | Some(KindState::Retired))
                if self.may_request_kind() && !founding.must_create_cluster(record) =>
            {
                Some(KindState::Requested)
            }
            _ => None,
        };
        if let Some(state) = state {
            self.engine.record_kinds(&[(&self.core.kind, state)]);
            self.publish_record();
        }
        if self.core.founding.file.needs_saving() && !self.record.is_saving.swap(true, Relaxed) {
            self.core.tasks.spawn(save(self.core.clone(), self.record.is_saving.clone()));
        }
    }

    fn may_request_kind(&self) -> bool {
        self.core.may_found() && !self.engine.may_have_unrecorded_peer()
    }

    fn publish_record(&mut self) {
        let record = self.engine.cluster_record();
        if *self.core.founding.file.latest() == *record {
            return;
        }
        self.core.founding.file.set_latest(record.clone());
        if self.core.founding.holding() == Holding::Blank {
            self.items.push_back(Item::ReviewWait);
        }
        let id = record.id;
        let is_new = std::mem::replace(&mut self.record.logged_id, id) != id;
        if is_new && id.state >= IdState::Agreed && self.core.founding.settings.is_first_node {
            self.core.log_line(Level::Info, LOG_TARGET, format_args!("the cluster has the id {id}"));
        }
    }

    /// Creates the cluster, if this node is about to found the first kind. The `missing` kinds have had data.
    pub(super) fn create_cluster(&mut self, now: Instant, missing: &[String]) {
        if self.core.founding.must_create_cluster(self.engine.cluster_record()) {
            let kinds = Vec::from_iter(missing.iter().map(|kind| (kind.as_str(), KindState::Founded)));
            self.engine.create_cluster(now, &kinds);
        }
    }

    /// Lets all nodes of this kind start empty, if this node may. The record may have changed since dispatch
    /// has read it.
    pub(super) fn request_kind(&mut self, now: Instant) {
        self.publish_record();
        let state = self.core.kind_state();
        if !self.may_request_kind() || state == Some(KindState::Restoring) {
            return;
        }
        self.create_cluster(now, &[]);
        if !self.core.founding.must_create_cluster(self.engine.cluster_record()) {
            self.engine.record_kinds(&[(&self.core.kind, KindState::Requested)]);
        }
        // A peer that has data, but is not ready yet, reverts the request. The two must not keep doing that.
        if state == Some(KindState::Founded) {
            self.core.founding.end_request();
        }
    }

    pub(super) fn serve_record_request(
        &mut self,
        now: Instant,
        request: &RecordRequest,
    ) -> Result<RecordResponse, String> {
        let kinds = request.kinds.iter().map(|(kind, state)| {
            let state = KindState::from_number(*state).filter(|_| (1..=255).contains(&kind.len()));
            Ok((kind.as_str(), state.ok_or("the request has an invalid kind or state")?))
        });
        let kinds = kinds.collect::<Result<Vec<_>, &str>>()?;
        let exists = self.engine.cluster_record().exists();
        let is_applied = if request.creates { self.engine.create_cluster(now, &kinds) } else { exists };
        if exists && !request.creates {
            self.engine.record_kinds(&kinds);
        }
        self.publish_record();
        let holding = self.core.founding.holding();
        let obstacle = self.core.why_not_founding().filter(|_| holding == Holding::Blank);
        Ok(RecordResponse {
            is_applied,
            holding,
            is_saved: !self.core.founding.file.needs_saving(),
            obstacle,
        })
    }

    /// Runs once a second. If the node waits for its data, this lets `join` return, so that the program can
    /// start its other nodes and respond to probes.
    pub(super) fn watch_wait_for_data(&mut self, now: Instant) {
        let core = &self.core;
        if core.founding.has_state.is_set() || (!core.founding.is_waiting() && self.record.wait.is_none()) {
            self.record.wait = None;
            return;
        }
        self.items.push_back(Item::ReviewWait);
        let wait = self.record.wait.get_or_insert(Wait {
            since: now,
            blocked_at: now,
            reported: None,
            callers_checked_at: now,
        });
        let interval = core.config.join_timeout / 2;
        let is_receiving = core.awaited.moved().is_some_and(|moved| core.runtime.now() < moved + interval)
            && core.awaited.get().is_some_and(|arriving| arriving.received > 0);
        if now >= wait.callers_checked_at + interval && !is_receiving {
            wait.callers_checked_at = now;
            let woken = core.outbox().expire_callers_without_data();
            woken.wake();
        }
        let due_at = if core.founding.is_waiting() {
            wait.blocked_at = now;
            wait.since + DONOR_TIME
        } else {
            wait.blocked_at + REFUSAL_TIME
        };
        let Some(reason) = core.why_waiting().filter(|_| now >= due_at) else { return };
        let is_known = |(known, at): &(String, Instant)| *known == reason && now < *at + REPORT_INTERVAL;
        if !wait.reported.as_ref().is_some_and(is_known) && core.claim_log_line(&reason) {
            core.log_line(Level::Warn, LOG_TARGET, format_args!("`{}` is waiting: {reason}", core.kind));
            wait.reported = Some((reason, now));
        }
        core.join_early();
    }
}

/// After an error, the driver's next periodic review retries.
async fn save(core: Arc<Core>, is_saving: Arc<AtomicBool>) {
    let file = core.founding.file.clone();
    let has_data = file.latest().kinds_with_data().next().is_some();
    let saved = on_disk(core.runtime.clone(), move || file.save()).await;
    is_saving.store(false, Relaxed);
    match saved {
        Ok(()) => {
            if has_data && let Some(has_cluster) = core.runtime.transport().has_simulated_cluster() {
                has_cluster.store(true, Relaxed);
            }
            core.command(Command::ReviewRecord);
        }
        Err(error) => {
            let text = format!("cannot save the record of the cluster, retrying: {error}");
            core.log_problem(Level::Warn, LOG_TARGET, "cluster record", text);
        }
    }
    core.driver.wake(); // a stopping driver waits for this write
}
