//! Defines the ways in which a run can fail, and formats the failure report.

use devts_sim::{Difference, Plan};
use std::fmt::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The reason why a run failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Broken {
    /// A [`super::Sim::always`] invariant was violated.
    Always {
        /// The name of the invariant.
        name: String,
        /// The error message that the invariant returned. Empty if it returned `false`.
        found: String,
    },
    /// A [`super::Sim::eventually`] invariant did not become true in time.
    Eventually {
        /// The name of the invariant.
        name: String,
        /// The time limit that was exceeded.
        within: Duration,
        /// The last error message that the invariant returned.
        found: String,
    },
    /// Some [`super::Sim::sometimes`] conditions were never true in any run.
    Sometimes {
        /// The names of the conditions.
        names: Vec<String>,
        /// The number of seeds that were run.
        seeds: u64,
    },
    /// Events were handled twice or out of order, or are missing without a reported gap.
    Delivery {
        /// A description of the violation.
        found: String,
    },
    /// Events were lost and reported as gaps, but the test has [`super::Gaps::Forbidden`].
    Gap {
        /// A description of the lost events.
        found: String,
    },
    /// The operations of [`super::Run::history`] are not linearizable.
    History {
        /// The conflicting operations, formatted as a table.
        found: String,
    },
    /// The workload or a node panicked.
    Panicked {
        /// The panic messages, with their source locations.
        text: String,
    },
    /// The workload returned an error.
    Workload {
        /// The error message.
        error: String,
    },
    /// A node stopped or failed to join with an error that is not transient.
    Node {
        /// The index of the node: 0 for `n1`.
        node: usize,
        /// The node's error.
        error: String,
    },
    /// The cluster did not settle after the faults.
    Unsettled {
        /// The time limit that was exceeded.
        within: Duration,
        /// What the run was still waiting for, such as a running workload or an incomplete view.
        missing: Vec<String>,
    },
    /// The simulation could not continue, because it deadlocked or a task did something that the simulator
    /// does not support. See [`super::Stuck`].
    World {
        /// A description of the problem.
        text: String,
    },
    /// Two runs with the same seed produced different traces.
    Nondeterminism(Box<Difference>),
    /// The test is set up incorrectly.
    Test {
        /// The mistake, and how to correct it.
        text: String,
    },
}

impl Broken {
    /// Returns whether both failures have the same variant and the same invariant name or panic location.
    /// Shrinking uses this to avoid drifting to a different bug.
    pub(crate) fn is_like(&self, other: &Broken) -> bool {
        let name = |broken: &Broken| match broken {
            Broken::Always { name, .. } | Broken::Eventually { name, .. } => name.clone(),
            // A panic message ends with its source location in parentheses.
            Broken::Panicked { text } => text.rsplit(" (").next().unwrap_or_default().into(),
            _ => String::new(),
        };
        std::mem::discriminant(self) == std::mem::discriminant(other) && name(self) == name(other)
    }

    /// Returns a nondeterminism failure, and the time at which the two runs diverged.
    pub(crate) fn difference(difference: Difference) -> (Duration, Broken) {
        let at = difference.first.first().or(difference.second.first()).map_or(0, |line| line.at);
        (Duration::from_nanos(at), Broken::Nondeterminism(Box::new(difference)))
    }

    /// Returns whether a different fault plan could change this result.
    pub(crate) fn depends_on_plan(&self) -> bool {
        !matches!(self, Broken::Sometimes { .. } | Broken::Test { .. } | Broken::Nondeterminism(_))
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = |f: &mut fmt::Formatter<'_>, found: &str| {
            if found.is_empty() { Ok(()) } else { write!(f, ": {found}") }
        };
        match self {
            Broken::Always { name, found: what } => {
                write!(f, "always {name:?} does not hold")?;
                found(f, what)
            }
            Broken::Eventually { name, within, found: what } => {
                write!(f, "eventually {name:?} does not hold within {within:?}")?;
                found(f, what)
            }
            Broken::Sometimes { names, seeds } => {
                write!(f, "{seeds} seeds never reached this: {}; ", names.join(", "))?;
                f.write_str("run more seeds, or make the situation more likely")
            }
            Broken::Delivery { found } => write!(f, "events are not delivered as promised: {found}"),
            Broken::Gap { found } => write!(f, "events were missed: {found}"),
            Broken::History { found } => f.write_str(found),
            Broken::Panicked { text } => write!(f, "a panic: {text}"),
            Broken::Workload { error } => write!(f, "the workload failed: {error}"),
            Broken::Node { node, error } => write!(f, "n{} stopped or could not join: {error}", node + 1),
            Broken::Unsettled { within, missing } => {
                write!(f, "the cluster did not settle within {within:?}:")?;
                missing.iter().try_for_each(|line| write!(f, "\n    {line}"))
            }
            Broken::World { text } => f.write_str(text),
            Broken::Nondeterminism(difference) => difference.fmt(f),
            Broken::Test { text } => f.write_str(text),
        }
    }
}

impl std::error::Error for Broken {}

/// A failed run, with everything needed to reproduce it.
///
/// The `Display` implementation prints the report that [`super::Seeds::check`] panics with.
#[derive(Clone, Debug)]
pub struct Failure {
    pub(crate) seed: Option<u64>,
    pub(crate) broken: Broken,
    pub(crate) at: Duration,
    pub(crate) values: Vec<String>,
    pub(crate) notes: Vec<String>,
    /// The shrunk plan, and the number of steps in the original plan.
    pub(crate) plan: Option<(Plan, usize)>,
    /// Whether a replay of the seed failed to reproduce the failure.
    pub(crate) flaky: bool,
    pub(crate) timeline: Option<PathBuf>,
    pub(crate) replay: Option<String>,
}

impl Failure {
    pub(crate) fn of_test(broken: Broken) -> Failure {
        Failure {
            seed: None,
            broken,
            at: Duration::ZERO,
            values: Vec::new(),
            notes: Vec::new(),
            plan: None,
            flaky: false,
            timeline: None,
            replay: None,
        }
    }

    /// Returns the random seed of the failed run, or `None` if the failure is not specific to one seed.
    pub fn seed(&self) -> Option<u64> {
        self.seed
    }

    /// Returns the reason for the failure.
    pub fn broken(&self) -> &Broken {
        &self.broken
    }

    /// Returns the time of the failure, in virtual time since the start of the run.
    pub fn at(&self) -> Duration {
        self.at
    }

    /// Returns the smallest fault plan found that reproduces the failure, or `None` if the plan was not
    /// shrunk.
    pub fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref().map(|(plan, _)| plan)
    }

    /// Returns the path of the SVG timeline of the run, if one was written.
    pub fn timeline(&self) -> Option<&Path> {
        self.timeline.as_deref()
    }

    /// Returns a shell command that reproduces the run.
    pub fn replay(&self) -> Option<&str> {
        self.replay.as_deref()
    }

    fn write_plan(&self, text: &mut String) -> fmt::Result {
        match &self.plan {
            Some((plan, _)) if plan.steps.is_empty() => write!(text, "\n  faults   none are needed"),
            Some((plan, original_steps)) => {
                write!(text, "\n  faults   {} of {original_steps} are enough:", plan.steps.len())?;
                plan.to_string().lines().try_for_each(|line| write!(text, "\n    {line}"))
            }
            None => Ok(()),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(seed) = self.seed else { return self.broken.fmt(f) };
        let mut text = format!("seed {seed}, at {:.3} s: {}", self.at.as_secs_f64(), self.broken);
        let lines = [("seen", &self.values), ("notes", &self.notes)];
        for (word, lines) in lines {
            for (index, line) in lines.iter().enumerate() {
                write!(text, "\n  {:<8} {line}", if index == 0 { word } else { "" })?;
            }
        }
        self.write_plan(&mut text)?;
        if self.flaky {
            write!(
                text,
                "\n  warning  a second run of this seed did not reproduce the failure: the test depends on \
                 more than the seed"
            )?;
        }
        if let Some(timeline) = &self.timeline {
            write!(text, "\n  timeline {}", timeline.display())?;
        }
        if let Some(replay) = &self.replay {
            write!(text, "\n  replay   {replay}")?;
        }
        f.write_str(&text)
    }
}

impl std::error::Error for Failure {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.broken)
    }
}
