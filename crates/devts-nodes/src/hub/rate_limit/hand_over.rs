//! Hands buckets to their new owners after a change of the roster, and delays a stop until that is done.

use super::buckets::Role;
use super::events::{BucketId, HandOver, Progress, RECORDS_PER_MESSAGE, Record};
use super::state::{Host, RateLimits, then};
use devts::errors::RequestError;
use devts::membership::{GUEST, Life};
use devts::operations::StopGuard;
use devts::toolkit::log_line;
use devts::{Cluster, Context};
use futures_channel::oneshot;
use futures_util::future::join_all;
use futures_util::future::{Either, select};
use log::Level;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

/// How many buckets one step of a sweep examines. It bounds the duration of a turn.
const BUCKETS_PER_STEP: usize = 8 * RECORDS_PER_MESSAGE;
/// Overlaps the round trips of slow links, and bounds the data that checks may have to queue behind.
const STEPS_IN_FLIGHT: usize = 4;
/// The pause after a failed request. Requests are retried until the peer leaves the view.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The epoch of the roster that is being swept for.
    epoch: u64,
    /// The last bucket that has been examined. A step that fails moves it back.
    cursor: Option<BucketId>,
    steps_in_flight: usize,
    /// The stop waits until this is dropped.
    unfinished: Option<oneshot::Sender<()>>,
}

/// The buckets of one step, by their owner.
type Outgoing = BTreeMap<Life, Vec<Record>>;

/// Holds the guard until the hand-over has finished or its time is up.
async fn delay_stop(node: Cluster, _guard: StopGuard, finished: oneshot::Receiver<()>) {
    if let Either::Right(_) = select(finished, pin!(node.standby_expired())).await {
        let text = "cannot hand over all rate limit keys before the deadline of the stop, so the rest start with \
                    a full bucket. Check whether the other instances are overloaded or unreachable";
        log_line(&node, Level::Warn, "devts::hub", text);
    }
}

impl RateLimits {
    pub(crate) fn joined(&mut self, cx: &Context<impl Host>) {
        if cx.kind() == GUEST {
            return;
        }
        if let Some(guard) = cx.stand_by(Duration::MAX) {
            let (unfinished, finished) = oneshot::channel();
            self.sweep.unfinished = Some(unfinished);
            cx.spawn(delay_stop(Cluster::clone(cx), guard, finished));
        }
        let cluster = Cluster::clone(cx);
        then(cx, async move { cluster.stop_requested().await }, |limits, cx, ()| limits.roster.leave(cx));
    }

    /// Does whatever the hand-over needs next. It is idempotent, and is called after anything has changed.
    pub(crate) fn advance(&mut self, cx: &Context<impl Host>) {
        self.roster.refresh(cx);
        if !self.roster.progress.has_swept && self.sweep.steps_in_flight < STEPS_IN_FLIGHT {
            self.sweep_step(cx);
        }
        self.notify_peers(cx);
        self.serve_waiting(cx);
        if self.roster.progress.is_leaving && self.may_stop(cx) {
            self.sweep.unfinished = None;
        }
    }

    fn may_stop(&self, cluster: &Cluster) -> bool {
        // A leaving hub is in the roster only if no hub stays. One that is still joining may yet take over.
        if self.roster.contains(cluster.id()) {
            !self.roster.has_joiner || self.buckets.is_empty()
        } else {
            self.roster.progress.has_swept
        }
    }

    pub(crate) fn receive(&mut self, hand_over: HandOver, cx: &Context<impl Host>) -> Progress {
        self.roster.refresh(cx);
        if self.roster.learn(cx.origin(), Ok(hand_over.progress), cx) {
            self.buckets.import(&hand_over.records, cx.now());
        }
        // `advance` may see a newer view, and the response must name the roster that decided the acceptance.
        let progress = self.roster.progress;
        self.advance(cx);
        progress
    }

    fn notify_peers(&mut self, cx: &Context<impl Host>) {
        let progress = self.roster.progress;
        for (&life, peer) in self.roster.uninformed().filter(|(_, peer)| !peer.is_being_notified) {
            peer.is_being_notified = true;
            let request = send(Cluster::clone(cx), life, HandOver { progress, records: Vec::new() });
            then(cx, request, move |limits, cx, report| {
                if let Some(peer) = limits.roster.peers.get_mut(&life) {
                    peer.is_being_notified = false;
                    if report.is_ok() {
                        peer.acknowledged = progress.version;
                    }
                }
                limits.roster.learn(life, report, cx);
            });
        }
    }

    fn sweep_step(&mut self, cx: &Context<impl Host>) {
        let epoch = self.roster.epoch;
        if std::mem::replace(&mut self.sweep.epoch, epoch) != epoch {
            self.sweep.cursor = None;
        }
        // A peer with another roster would refuse the buckets. Its next report resumes the sweep.
        if !self.buckets.is_empty() && !self.roster.owners_agree(cx.id()) {
            return;
        }
        let start = self.sweep.cursor;
        let step: Vec<_> = self.buckets.after(start).take(BUCKETS_PER_STEP).collect();
        let outgoing = self.sort_out(&step, cx);
        self.sweep.cursor = step.last().map(|(id, _)| *id).or(start);
        if step.len() == BUCKETS_PER_STEP {
            // The next step gets a turn of its own.
            then(cx, std::future::ready(()), |_, _, ()| {});
        }
        if !outgoing.is_empty() {
            self.send_step(start, outgoing, cx);
        } else if step.len() < BUCKETS_PER_STEP && self.sweep.steps_in_flight == 0 {
            self.roster.finish_sweep();
        }
    }

    /// Sends the buckets of the step that has started after `start`.
    fn send_step(&mut self, start: Option<BucketId>, outgoing: Outgoing, cx: &Context<impl Host>) {
        let epoch = self.roster.epoch;
        let progress = self.roster.progress;
        let mut requests = Vec::new();
        for (&owner, records) in &outgoing {
            for records in records.chunks(RECORDS_PER_MESSAGE) {
                let request =
                    send(Cluster::clone(cx), owner, HandOver { progress, records: records.to_vec() });
                requests.push(async move { (owner, request.await) });
            }
        }
        self.sweep.steps_in_flight += 1;
        then(cx, join_all(requests), move |limits, cx, reports| {
            limits.sweep.steps_in_flight -= 1;
            let mut is_accepted = true;
            for (owner, report) in reports {
                is_accepted &= limits.roster.learn(owner, report, cx);
            }
            if is_accepted && limits.roster.epoch == epoch {
                outgoing.values().flatten().for_each(|record| limits.buckets.set_role(record.id, Role::Copy));
            } else {
                // This may repeat later steps too, which is harmless because merging is idempotent.
                limits.sweep.cursor = limits.sweep.cursor.min(start);
            }
        });
    }

    /// Returns the buckets that belong to other hubs, and takes back the copies whose keys have returned.
    fn sort_out(&mut self, step: &[(BucketId, Role)], cluster: &Cluster) -> Outgoing {
        let now = cluster.now();
        let mut outgoing = Outgoing::new();
        for &(id, role) in step {
            let owner = self.roster.owner(id.placement);
            match (role, owner.node == cluster.id()) {
                (Role::Copy, true) => self.buckets.set_role(id, Role::Inherited),
                (Role::Created | Role::Inherited, false) => {
                    if let Some(record) = self.buckets.export(id, now) {
                        outgoing.entry(owner).or_default().push(record);
                    }
                }
                (Role::Created | Role::Inherited, true) | (Role::Copy, false) => {}
            }
        }
        outgoing
    }
}

async fn send(cluster: Cluster, to: Life, hand_over: HandOver) -> Result<Progress, RequestError> {
    let report = cluster.request(to.node, hand_over).await;
    if report.is_err() {
        cluster.sleep(RETRY_DELAY).await;
    }
    report
}
