//! Decides when a worker whose jobs keep failing leaves them to other workers.
//!
//! A worker on a broken host is always free, so it would win most claims, and on the leader all of them. Yet
//! its failures alone do not show whether the host, the jobs or their provider is at fault. It therefore
//! yields in two steps, neither of which holds up a job that no other worker would run:
//!
//! * It *offers* a job, by claiming it only once an idle worker would have done so. After any failure, that
//!   applies to a retry with no other job behind it. Once it is *suspect*, it applies to all jobs. If an offer finds no taker, the worker
//!   makes no further one for a while.
//! * A suspect worker *holds back* while other workers are running jobs and do not keep failing. It then
//!   claims single jobs, at growing intervals, to find out whether it has recovered.
//!
//! One completed job ends both. Like [pacing](super::pacing), this affects only who claims a job and when.

use super::context::Context;
use crate::queue::machine::command::{Outcome, Report, RunLimits};
use crate::queue::machine::inspect::{Competition, Totals};
use devts_store::StoreError;
use devts_store::internal::network::scale_timeout;
use std::time::Duration;

/// The number of consecutive failures that makes a worker suspect. Its own count only if they are the first
/// attempts of their jobs, so that the retries of a few bad jobs do not add up.
const SUSPECT_AFTER: u64 = 3;
/// For how long a job is offered on a local network. It exceeds the delay with which [pacing](super::pacing)
/// lets the loser of a race claim.
const OFFER: Duration = Duration::from_millis(250);
/// After an offer without a taker, a worker makes none for this many times as long.
const OFFER_PAUSE_FACTOR: u32 = 20;
/// How often a worker reads its replica during an offer.
const RECHECK: Duration = Duration::from_millis(10);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(30);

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

/// How many further jobs a worker may claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permit {
    Any,
    /// Like `Any`, because an offer has found no taker. The worker makes the next one after `pause`.
    Unwanted {
        pause: Duration,
    },
    Probe,
    /// None before this delay, after which the worker has to look again.
    Wait(Duration),
}

impl Permit {
    pub(super) fn jobs(self) -> usize {
        match self {
            Permit::Any | Permit::Unwanted { .. } => usize::MAX,
            Permit::Probe => 1,
            Permit::Wait(_) => 0,
        }
    }

    pub(super) fn delay(self) -> Duration {
        if let Permit::Wait(delay) = self { delay } else { Duration::ZERO }
    }
}

#[derive(Default)]
pub(super) struct Yielding {
    streak: Option<Streak>,
}

impl Yielding {
    /// Records the end of an attempt.
    pub(super) fn ended(&mut self, evidence: Evidence, now: Duration) {
        match evidence {
            Evidence::Success => self.streak = None,
            Evidence::Failure { is_first_attempt } => {
                let streak = self.streak.get_or_insert(Streak { began: now, ..Streak::default() });
                streak.first_attempts += u64::from(is_first_attempt);
                streak.last_failure = now;
            }
            Evidence::Nothing => {}
        }
    }

    /// Returns what the worker may claim now. It reads the local replica only during a streak.
    pub(super) async fn permit(&mut self, context: &Context, worker: u64) -> Result<Permit, StoreError> {
        let node = context.node();
        let has_peers =
            || node.view().iter().any(|member| member.kind == node.kind() && member.id != node.id());
        let Some(streak) = self.streak.as_mut().filter(|_| has_peers()) else { return Ok(Permit::Any) };
        let queue = context.queue.clone();
        let limits = context.policy.queue.run_limits;
        let time = context.store.time().await?;
        let competition =
            context.store.read_local(move |queues| queues.competition(&queue, worker, limits, time)).await?;
        if streak.observe(competition.totals) && streak.is_suspect() {
            let text = "the worker leaves its jobs to other workers, because its attempts keep failing while \
                        theirs complete. See the errors of its jobs, and check what the handler needs from this \
                        host. The worker returns by itself";
            context.warn("yields", text);
        }
        let now = node.now();
        // Under a limit, a job that is long overdue may have been waiting for this worker's last attempt.
        let longest_offer =
            if limits == RunLimits::default() { Duration::MAX } else { now - streak.last_failure };
        let offered = competition.overdue.map(|overdue| overdue.min(longest_offer));
        Ok(streak.permit(&competition, offered, scale_timeout(node, OFFER), now))
    }

    /// Records a command of the worker that has been applied.
    pub(super) fn exchanged(&mut self, permit: Permit, reports: &[Report], now: Duration) {
        let Some(streak) = &mut self.streak else { return };
        match permit {
            Permit::Unwanted { pause } => streak.next_offer = now + pause,
            Permit::Probe => streak.last_probe = now,
            Permit::Any | Permit::Wait(_) => {}
        }
        let Some(totals) = &mut streak.totals else { return };
        for report in reports {
            match report.outcome {
                Outcome::Completed => totals.completed += 1,
                Outcome::Failed { .. } | Outcome::Undecodable { .. } => totals.failures += 1,
                Outcome::Released | Outcome::Postponed { .. } => {}
            }
        }
    }
}

/// The failures of a worker since its last success.
#[derive(Default)]
struct Streak {
    first_attempts: u64,
    began: Duration,
    last_failure: Duration,
    last_probe: Duration,
    next_offer: Duration,
    /// The totals of the queue as last observed, plus the outcomes that this worker has committed since. Any
    /// further growth is due to other workers.
    totals: Option<Totals>,
    /// The failures of other workers since their last success.
    others_failures: u64,
}

impl Streak {
    fn is_suspect(&self) -> bool {
        self.first_attempts >= SUSPECT_AFTER
    }

    /// Follows the outcomes of the other workers, and returns whether one has completed a job.
    fn observe(&mut self, totals: Totals) -> bool {
        let before = self.totals.replace(totals).unwrap_or(totals);
        let has_completed = totals.completed > before.completed;
        if has_completed {
            self.others_failures = 0;
            self.next_offer = Duration::ZERO;
        } else {
            self.others_failures += totals.failures.saturating_sub(before.failures);
        }
        has_completed
    }

    /// `offered` is for how long other workers could have claimed the next job, if that is due.
    fn permit(
        &self,
        competition: &Competition,
        offered: Option<Duration>,
        offer: Duration,
        now: Duration,
    ) -> Permit {
        let do_others_work = competition.do_others_run_jobs && self.others_failures < SUSPECT_AFTER;
        if !do_others_work && now < self.next_offer {
            return Permit::Any;
        }
        // Without a due job, a command could still claim the retry of a job whose failure it reports.
        let Some(offered) = offered else { return Permit::Wait(offer) };
        if !self.is_suspect() && !competition.is_lone_retry {
            Permit::Any
        } else if offered < offer {
            // Nothing wakes the worker when a job is pushed behind the offered one.
            Permit::Wait(RECHECK.min(offer - offered))
        } else if !do_others_work {
            Permit::Unwanted { pause: offer * OFFER_PAUSE_FACTOR }
        } else if !self.is_suspect() {
            Permit::Any
        } else if now < self.next_probe() {
            // Nothing wakes the worker when the others stop working either.
            Permit::Wait(offer.min(self.next_probe() - now))
        } else {
            Permit::Probe
        }
    }

    /// The interval is as long as the worker has been failing, so it doubles with each probe that fails, and a
    /// burst of bad jobs causes only a short one.
    fn next_probe(&self) -> Duration {
        self.last_probe.max(self.last_failure) + (self.last_failure - self.began).min(MAX_PROBE_INTERVAL)
    }
}
