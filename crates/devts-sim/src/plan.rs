//! Defines fault plans, which schedule faults in virtual time, and their line-based text format.

mod left;
mod print;
pub(crate) mod read;
pub(crate) mod words;

use std::fmt;
use std::time::Duration;

use crate::fault::{Fault, FaultError, MAX_DURATION};

pub use left::Left;
pub use read::PlanError;
pub use words::Reason;

/// A fault plan: a list of faults, sorted by time.
///
/// In the text format, each line is one step. `A from B` affects both directions, while `A to B` affects only
/// traffic from A to B. `others` stands for all other machines, and `#` starts a comment.
///
/// ```
/// use std::time::Duration;
/// use devts_sim::{Fault, MachineId, Plan};
///
/// let plan = Plan::parse(
///     "at 10s  cut n1,n2 from others   # isolate a minority
///      at 15s  kill n4
///      at 16s  start n4
///      at 30s  heal",
///     5,
/// )?;
/// assert_eq!(plan.steps.len(), 4);
/// assert_eq!(plan.to_string().lines().next(), Some("at 10s cut n1,n2 from n3,n4,n5"));
///
/// let [n1, n2, n4] = [0, 1, 3].map(MachineId);
/// let same = Plan::new()
///     .at(Duration::from_secs(30), Fault::Heal)
///     .at(Duration::from_secs(15), Fault::kill(n4))
///     .at(Duration::from_secs(16), Fault::start(n4))
///     .at(Duration::from_secs(10), Fault::partition([n1, n2], [2, 3, 4].map(MachineId)));
/// assert_eq!(plan, same);
/// # Ok::<(), devts_sim::PlanError>(())
/// ```
///
/// The following example shows every kind of step:
///
/// ```
/// # devts_sim::Plan::parse("
/// at 10s   cut n1,n2 from n3,n4,n5
/// at 12s   cut n1 to n2                       # one way
/// at 13s   cut n1 from others
/// at 14s   cut ring                           # or: cut chain
/// at 20s   slow n1 to n2 latency 50ms jitter 10ms rate 125000
/// at 20s   slow n1,n2 from n3 latency 2s
/// at 30s   lose 20% n1,n2 from n3
/// at 30s   lose 20% n1 to n3
/// at 31s   reset n1 from n2
/// at 40s   kill n3
/// at 40s   power off n4
/// at 45s   start n3
/// at 50s   pause n2 for 20s
/// at 50s   starve n2 by 3s for 10s
/// at 60s   clock n2 fast 10 per mille         # or: slow 10 per mille
/// at 65s   clock n2 true
/// at 66s   wall n2 +24h                       # or: -24h
/// at 70s   disk full n3
/// at 75s   disk free n3
/// at 80s   flap n1 from n2 up 20s down 20s for 10m
/// at 1m30s mend n1 from n2
/// at 100s  heal
/// # ", 5).unwrap();
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The steps, sorted by time. Steps with the same time are applied in the order listed.
    pub steps: Vec<Step>,
}

/// A fault and the time at which it is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The virtual time since the start of the run.
    pub at: Duration,
    /// The fault.
    pub fault: Fault,
}

impl Plan {
    /// Creates an empty plan.
    pub fn new() -> Plan {
        Plan::default()
    }

    /// Adds a step. Steps with the same time are applied in the order in which they were added.
    #[must_use]
    pub fn at(mut self, at: Duration, fault: Fault) -> Plan {
        self.insert(at, fault);
        self
    }

    /// Adds several faults at the same time, for example those returned by [`Fault::ring`].
    #[must_use]
    pub fn all_at(mut self, at: Duration, faults: impl IntoIterator<Item = Fault>) -> Plan {
        for fault in faults {
            self.insert(at, fault);
        }
        self
    }

    /// Inserts a step after any existing steps with the same time.
    pub(crate) fn insert(&mut self, at: Duration, fault: Fault) {
        let place = self.steps.partition_point(|step| step.at <= at);
        self.steps.insert(place, Step { at, fault });
    }

    /// Returns the time at which the plan is complete: when its last step is applied or its last timed fault
    /// expires, whichever is later.
    pub fn ends(&self) -> Duration {
        let end = |step: &Step| step.at.saturating_add(step.fault.time());
        self.steps.iter().map(end).max().unwrap_or_default()
    }

    /// Checks that the steps are sorted by time and valid for a world with the given number of machines.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid step.
    pub fn check(&self, machines: usize) -> Result<(), StepError> {
        let mut before = Duration::ZERO;
        for (place, step) in self.steps.iter().enumerate() {
            let refused = |reason| StepError { place, text: step.to_string(), reason };
            step.fault.check(machines).map_err(|e| refused(Reason::Fault(e)))?;
            if step.at < before {
                return Err(refused(Reason::Backwards { at: step.at, before }));
            }
            if step.at > MAX_DURATION {
                return Err(refused(Reason::Fault(FaultError::TooLong { what: "the time" })));
            }
            before = step.at;
        }
        Ok(())
    }

    /// Parses a plan from text, for a world with the given number of machines.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid line, with its line number and a suggested fix.
    ///
    /// ```
    /// let error = devts_sim::Plan::parse("at 1s kill n1\nat 2s strat n1", 3).unwrap_err();
    /// let expected = "line 2: `at 2s strat n1`: `strat` is not known here: did you mean `start`?";
    /// assert_eq!(error.to_string(), expected);
    /// ```
    pub fn parse(text: &str, machines: usize) -> Result<Plan, PlanError> {
        read::plan(text, machines)
    }
}

/// The error returned by [`Plan::check`] for an invalid step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepError {
    /// The index in [`Plan::steps`].
    pub place: usize,
    /// The step in the text format.
    pub text: String,
    /// Why the step is invalid.
    pub reason: Reason,
}

impl fmt::Display for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "step {} of the plan, `{}`: {}", self.place + 1, self.text, self.reason)
    }
}

impl std::error::Error for StepError {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::MachineId;

    const N1: MachineId = MachineId(0);

    fn secs(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    #[test]
    fn steps_are_sorted_by_time_then_insertion_order() {
        let plan =
            Plan::new().at(secs(2), Fault::start(N1)).at(secs(1), Fault::kill(N1)).at(secs(1), Fault::Heal);
        assert_eq!(plan.to_string(), "at 1s kill n1\nat 1s heal\nat 2s start n1\n");
    }

    #[test]
    fn plan_duration_includes_timed_faults() {
        let plan = Plan::new().at(secs(5), Fault::pause(N1, secs(10))).at(secs(9), Fault::Heal);
        assert_eq!(plan.ends(), secs(15));
        assert_eq!(Plan::new().ends(), Duration::ZERO);
    }

    #[test]
    fn invalid_step_is_reported_with_its_index() {
        let plan = Plan::new().at(secs(1), Fault::Heal).at(secs(2), Fault::kill(MachineId(3)));
        let error = plan.check(3).unwrap_err();
        assert_eq!(
            error.to_string(),
            "step 2 of the plan, `at 2s kill n4`: there is no n4: the machines are n1 to n3"
        );
        let mut unsorted = plan;
        unsorted.steps.swap(0, 1);
        assert!(matches!(unsorted.check(4).unwrap_err().reason, Reason::Backwards { .. }));
        let late = Plan::new().at(MAX_DURATION * 2, Fault::Heal);
        assert!(late.check(1).is_err());
    }
}
