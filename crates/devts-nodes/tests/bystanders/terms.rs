//! What the calls of healthy instances are entitled to beside an ailment.
//!
//! In the *onset*, which is its first seconds, they may wait for an election or for the failure detector.
//! After that, they must do as well as if the sick instance had been killed.

use super::exceptions::{Allowance, allowances};
use super::plan::Plan;
use super::trouble::{Ailment, GRACE};
use super::ways::Way;
use devts_fixtures::SECOND;
use std::time::Duration;

/// The time to remove an unresponsive member, or to elect a leader, and a margin.
const FIRST_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Terms {
    /// For how long the onset lasts.
    pub(super) grace: Duration,
    /// How long a successful call may take in the onset.
    pub(super) first_wait: Duration,
    /// For how long after the start of the ailment a call may start and fail.
    pub(super) first_failures: Option<Duration>,
    /// The percentage of the later calls that may fail.
    pub(super) failures: u32,
    /// By how much a call may be slower than beside an instance that was killed.
    pub(super) delay: Duration,
}

/// If several rows apply to a pair, the most lenient one counts.
fn raise<T: Copy + Ord>(term: &mut T, value: T) {
    *term = value.max(*term);
}

impl Terms {
    pub(super) fn of(plan: &Plan, way: Way) -> Terms {
        let mut terms = Terms {
            grace: GRACE,
            first_wait: FIRST_WAIT,
            first_failures: None,
            failures: 1,
            delay: Duration::ZERO,
        };
        let step = plan.ailment().map_or(Duration::ZERO, Ailment::delay);
        for allowance in allowances(way, plan.kind, plan.leader == plan.origin) {
            match allowance {
                Allowance::Excluded => unreachable!("the workload has no such calls"),
                Allowance::Grace(seconds) => raise(&mut terms.grace, SECOND * seconds),
                Allowance::FirstWait(seconds) => raise(&mut terms.first_wait, SECOND * seconds),
                Allowance::FirstFailures(seconds) => raise(&mut terms.first_failures, Some(SECOND * seconds)),
                Allowance::Failures(percent) => raise(&mut terms.failures, percent),
                Allowance::Slower(seconds) => raise(&mut terms.delay, SECOND * seconds),
                Allowance::Delays(count) => raise(&mut terms.delay, step * count),
            }
        }
        terms
    }
}
