//! `Streak`: the failures of a worker since its last success, and what it may claim because of them.
//!
//! Its failures alone do not show whether the host, the jobs or their provider is at fault. The worker
//! therefore yields in two steps, and neither holds up for long a job that no other worker would run:
//!
//! * It *offers* a job, by claiming it only once an idle worker would have done so. After any failure, that
//!   applies to a retry with no other job behind it. Once the worker is *suspect*, it applies to all jobs.
//!   After an offer without a taker, it makes none for a time that doubles.
//! * A suspect worker *holds back* while other workers are running jobs and do not keep failing. It then
//!   claims single jobs as *probes*, at an interval that doubles whenever the others have completed a job.

use crate::queue::machine::command::{Outcome, Report};
use crate::queue::machine::inspect::{Competition, Totals};
use crate::queue::report::JobId;
use devts::toolkit::Backoff;
use std::time::Duration;

/// The number of failed first attempts that makes a worker suspect. Other workers *keep failing* after as
/// many failures of any attempts.
const SUSPECT_AFTER: u64 = 3;
/// The number of different jobs that make it suspect even as retries. Those of a few bad jobs do not add up.
const SUSPECT_AFTER_JOBS: usize = 16;
/// How often a worker reads its replica during an offer, because a push behind the offered job does not wake
/// it.
const RECHECK: Duration = Duration::from_millis(10);
const MAX_OFFER_PAUSE: Duration = Duration::from_secs(16);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// How many further jobs a worker may claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permit {
    Any,
    /// Like `Any`, because an offer has found no taker.
    OfferExpired,
    Probe,
    /// None before this delay, after which the worker has to look again.
    Wait(Duration),
}

impl Permit {
    pub(super) fn jobs(self) -> usize {
        match self {
            Permit::Any | Permit::OfferExpired => usize::MAX,
            Permit::Probe => 1,
            Permit::Wait(_) => 0,
        }
    }

    pub(super) fn delay(self) -> Duration {
        if let Permit::Wait(delay) = self { delay } else { Duration::ZERO }
    }
}

/// What the totals of the queue show of the other workers.
#[derive(Default)]
struct Others {
    /// The totals as last observed, plus the outcomes that this worker has committed since.
    totals: Option<Totals>,
    /// Their failures since their last success.
    failures: u64,
    has_completed_since_probe: bool,
}

/// Whether this worker has failed where the others succeed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contrast {
    None,
    /// This worker has failed, and the others have not kept failing since.
    Possible,
    /// Then another one has completed a job.
    Seen,
}

pub(super) struct Streak {
    /// For how long a job is offered.
    offer: Duration,
    /// Whether the queue limits its running jobs.
    is_limited: bool,
    first_attempts: u64,
    /// Up to [`SUSPECT_AFTER_JOBS`] different ones.
    jobs: Vec<JobId>,
    others: Others,
    contrast: Contrast,
    offering_since: Option<Duration>,
    offer_pauses: Backoff,
    next_offer: Duration,
    probe_interval: Duration,
    longer_probe_intervals: Backoff,
    next_probe: Duration,
}

impl Streak {
    pub(super) fn new(offer: Duration, is_limited: bool) -> Streak {
        Streak {
            offer,
            is_limited,
            first_attempts: 0,
            jobs: Vec::new(),
            others: Others::default(),
            contrast: Contrast::None,
            offering_since: None,
            offer_pauses: Backoff::new(2 * offer, MAX_OFFER_PAUSE),
            next_offer: Duration::ZERO,
            probe_interval: offer,
            longer_probe_intervals: Backoff::new(2 * offer, MAX_PROBE_INTERVAL),
            next_probe: Duration::ZERO,
        }
    }

    pub(super) fn failed(&mut self, job: JobId, is_first_attempt: bool) {
        self.first_attempts += u64::from(is_first_attempt);
        if self.jobs.len() < SUSPECT_AFTER_JOBS && !self.jobs.contains(&job) {
            self.jobs.push(job);
        }
        self.contrast = Contrast::Possible;
    }

    fn is_suspect(&self) -> bool {
        self.first_attempts >= SUSPECT_AFTER || self.jobs.len() == SUSPECT_AFTER_JOBS
    }

    /// Records the reports of this worker that have been applied, so that they are not taken for another's.
    pub(super) fn committed(&mut self, reports: &[Report]) {
        let Some(totals) = &mut self.others.totals else { return };
        for report in reports {
            match report.outcome {
                Outcome::Completed => totals.completed += 1,
                Outcome::Failed { .. } | Outcome::Undecodable { .. } => totals.failures += 1,
                Outcome::Released | Outcome::Postponed { .. } => {}
            }
        }
    }

    /// Follows the outcomes of the other workers.
    pub(super) fn observe(&mut self, totals: Totals) {
        let before = self.others.totals.replace(totals).unwrap_or(totals);
        self.others.failures += totals.failures.saturating_sub(before.failures);
        if self.others.failures >= SUSPECT_AFTER {
            self.contrast = Contrast::None;
        }
        if totals.completed > before.completed {
            self.others.failures = 0;
            self.others.has_completed_since_probe = true;
            self.offer_pauses.reset();
            self.next_offer = Duration::ZERO;
            if self.contrast == Contrast::Possible {
                self.contrast = Contrast::Seen;
            }
        }
    }

    /// Returns whether a suspect worker has failed where the others succeed.
    pub(super) fn has_contrast(&self) -> bool {
        self.is_suspect() && self.contrast == Contrast::Seen
    }

    pub(super) fn permit(&mut self, competition: &Competition, now: Duration) -> Permit {
        let do_others_work = competition.do_others_run_jobs && self.others.failures < SUSPECT_AFTER;
        if !do_others_work && now < self.next_offer {
            return Permit::Any;
        }
        let Some(overdue) = competition.overdue else {
            self.offering_since = None;
            // A command could still claim the retry of a job whose failure it reports.
            return Permit::Wait(RECHECK);
        };
        if !self.is_suspect() && !competition.is_lone_retry {
            return Permit::Any;
        }
        // Under a limit, a job that is long overdue may have been waiting for this worker's last attempt.
        let offered = if self.is_limited {
            overdue.min(now - *self.offering_since.get_or_insert(now))
        } else {
            overdue
        };
        if offered < self.offer {
            Permit::Wait(RECHECK.min(self.offer - offered))
        } else if !do_others_work {
            Permit::OfferExpired
        } else if !self.is_suspect() {
            Permit::Any
        } else if now < self.next_probe {
            // Nothing wakes the worker when the others stop working.
            Permit::Wait(self.offer.min(self.next_probe - now))
        } else {
            Permit::Probe
        }
    }

    /// Records that the worker has sent a command with this permit.
    pub(super) fn used(&mut self, permit: Permit, now: Duration) {
        match permit {
            Permit::Wait(_) => return,
            Permit::Any => {}
            Permit::OfferExpired => self.next_offer = now + self.offer_pauses.next_delay(),
            Permit::Probe => {
                self.next_probe = now + self.probe_interval;
                // Workers that are only busy are no evidence, and a few bad jobs must not block this one.
                if std::mem::take(&mut self.others.has_completed_since_probe) {
                    self.probe_interval = self.longer_probe_intervals.next_delay();
                }
            }
        }
        self.offering_since = None;
    }
}
