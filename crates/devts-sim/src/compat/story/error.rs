//! Defines the errors of the scenario parser.

use crate::fault::MachineId;
use std::fmt;
use std::time::Duration;

/// The error returned for an invalid line of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoryError {
    /// The line number, starting at 1. If a required line is missing, this is the last line of the input.
    pub line: usize,
    /// The text of the line.
    pub text: String,
    /// Why the line is invalid.
    pub reason: Reason,
}

impl fmt::Display for StoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: `{}`: {}", self.line, self.text, self.reason)
    }
}

impl std::error::Error for StoryError {}

/// The reason why a line of a scenario is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// A syntax error that can also occur in a plan, such as an unknown keyword or node.
    Words(crate::plan::Reason),
    /// The line repeats an earlier one.
    Twice {
        /// The number of the earlier line.
        first: usize,
    },
    /// The line `nodes` is missing.
    NoNodes,
    /// The line `lasts` is missing.
    NoEnd,
    /// The scenario has no expectations.
    NoExpectations,
    /// A time is after the end of the scenario.
    AfterTheEnd {
        /// The time.
        at: Duration,
        /// The duration of the scenario.
        lasts: Duration,
    },
    /// A time range is empty.
    NoMoment,
    /// The expectation refers to a node that is not running at that time.
    NotThere {
        /// The node, or `None` if no node is running.
        node: Option<MachineId>,
        /// The time.
        at: Duration,
    },
    /// The expectation refers to a kind of traffic that the scenario never generates.
    NothingSaid {
        /// The missing traffic: `emits`, `sends` or `asks`.
        verb: &'static str,
    },
    /// Two expectations contradict each other.
    Contradiction {
        /// The number of the other line.
        with: usize,
    },
}

impl From<crate::plan::Reason> for Reason {
    fn from(reason: crate::plan::Reason) -> Reason {
        Reason::Words(reason)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Words(reason) => reason.fmt(f),
            Reason::Twice { first } => write!(f, "this repeats line {first}: remove one of them"),
            Reason::NoNodes => f.write_str("the number of nodes is missing: add a line such as `nodes 3`"),
            Reason::NoEnd => f.write_str("the duration is missing: add a line such as `lasts 2m`"),
            Reason::NoExpectations => f.write_str(
                "the scenario has no expectations: add a line with `by`, `never`, `at most` or `at the end`",
            ),
            Reason::AfterTheEnd { at, lasts } => {
                write!(
                    f,
                    "{at:?} is after the end of the scenario: use an earlier time, or set `lasts` to more than {lasts:?}"
                )
            }
            Reason::NoMoment => f.write_str("this time range is empty: its end must be after its start"),
            Reason::NotThere { node: Some(node), at } => {
                write!(
                    f,
                    "this cannot be checked, since {node} is not running at {at:?}: start it earlier, or change the time"
                )
            }
            Reason::NotThere { node: None, at } => write!(
                f,
                "this cannot be checked, since no node is running at {at:?}: start one earlier, or change the time"
            ),
            Reason::NothingSaid { verb } => write!(
                f,
                "this cannot be checked, since no such node {verb} in this scenario: add a line for it"
            ),
            Reason::Contradiction { with } => {
                write!(f, "line {with} expects the opposite: remove one of them")
            }
        }
    }
}
