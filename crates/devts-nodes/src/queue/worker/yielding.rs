//! Lets a worker whose jobs keep failing leave them to other workers.
//!
//! A worker on a broken host is always free, so it would win most claims. This module keeps its [`Streak`] of
//! failures up to date, and that decides what it may claim. Like [pacing](super::pacing), it affects only who
//! claims a job and when.

use super::context::Context;
use super::diagnosis::Diagnosis;
use super::streak::{Permit, Streak};
use crate::queue::machine::Queues;
use crate::queue::machine::command::{Outcome, Report, RunLimits};
use crate::queue::machine::inspect::{Competition, Fate};
use crate::queue::report::JobId;
use devts_store::__private::network::scale_timeout;
use devts_store::StoreError;
use std::time::Duration;

/// For how long a job is offered on a local network. It exceeds the delay with which pacing lets the loser of
/// a race claim.
const OFFER: Duration = Duration::from_millis(250);

/// What an attempt shows about its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    Success,
    Failure {
        is_first_attempt: bool,
    },
    /// The handler has returned a `Retry`, or was interrupted by a stop.
    Nothing,
}

#[derive(Default)]
pub(super) struct Yielding {
    streak: Option<Streak>,
    diagnosis: Diagnosis,
}

impl Yielding {
    /// Records the end of an attempt.
    pub(super) fn ended(&mut self, context: &Context, job: JobId, outcome: &Outcome, evidence: Evidence) {
        match evidence {
            Evidence::Success => *self = Yielding::default(),
            Evidence::Failure { is_first_attempt } => {
                let is_limited = context.policy.queue.run_limits != RunLimits::default();
                let start = || Streak::new(scale_timeout(context.node(), OFFER), is_limited);
                self.streak.get_or_insert_with(start).failed(job, is_first_attempt);
                if is_first_attempt {
                    self.diagnosis.first_attempt_ended(job, outcome, context.node().now());
                }
            }
            Evidence::Nothing => {}
        }
    }

    /// Returns what the worker may claim now. It reads the local replica only during a streak.
    pub(super) async fn permit(&mut self, context: &Context, worker: u64) -> Permit {
        let node = context.node();
        let has_peers =
            || node.view().iter().any(|member| member.kind == node.kind() && member.id != node.id());
        // A draining worker claims nothing anyway.
        let Some(streak) = self.streak.as_mut().filter(|_| has_peers() && !context.is_draining()) else {
            return Permit::Any;
        };
        // A read that fails must not hold up the reports and the renewals, which travel with the claims.
        let Ok((competition, fates)) = read_replica(context, worker, self.diagnosis.followed()).await else {
            return Permit::Any;
        };
        streak.observe(competition.totals);
        if let Some(evidence) = self.diagnosis.review(&fates, streak.has_contrast(), node.now()) {
            let text = format_args!(
                "the worker leaves its jobs to other workers, because its last attempts have all failed, and \
                 {evidence}. Check what the handler needs from this host. The worker returns by itself"
            );
            context.warn("yields", text);
        }
        streak.permit(&competition, node.now())
    }

    /// Records a command of the worker that has been applied.
    pub(super) fn exchanged(&mut self, permit: Permit, reports: &[Report], now: Duration) {
        if let Some(streak) = &mut self.streak {
            streak.used(permit, now);
            streak.committed(reports);
        }
    }
}

async fn read_replica(
    context: &Context,
    worker: u64,
    followed: Vec<JobId>,
) -> Result<(Competition, Vec<Fate>), StoreError> {
    let queue = context.queue.clone();
    let limits = context.policy.queue.run_limits;
    let time = context.store.time().await?;
    let read = move |queues: &Queues| {
        let fates = followed.iter().map(|job| queues.fate(&queue, *job)).collect();
        (queues.competition(&queue, worker, limits, time), fates)
    };
    context.store.read_local(read).await
}
