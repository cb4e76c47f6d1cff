//! Defines the result of a linearizability check and formats counterexamples.

use std::fmt;
use std::time::Duration;

/// The kind of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Sets the key to this value, or removes it.
    Write(Option<String>),
    /// Reads the key.
    Read,
    /// Sets the key to `new` if its value is `expected`.
    CompareAndSet {
        /// The expected value, or `None` to expect that the key is absent.
        expected: Option<String>,
        /// The new value.
        new: String,
    },
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The operation never returned. It may have taken effect at any time after its invocation, or not at
    /// all.
    Unknown,
    /// The write succeeded.
    Done,
    /// The read returned this value.
    Found(Option<String>),
    /// The compare-and-set completed. The flag is `true` if the expected value matched.
    Compared(bool),
    /// The operation was rejected and had no effect.
    Refused,
}

/// A recorded client operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The client that invoked the operation.
    pub client: String,
    /// The key.
    pub key: String,
    /// The kind of operation.
    pub action: Action,
    /// The time of the invocation.
    pub called: Duration,
    /// The time of the response, or `None` if the operation never returned.
    pub returned: Option<Duration>,
    /// The result.
    pub outcome: Outcome,
    /// The logical times of the invocation and the response, which break timestamp ties.
    pub(super) steps: (u64, u64),
}

/// Whether a history is linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the check only has an effect if its result is inspected"]
pub enum Linearizability {
    /// All keys are linearizable.
    Linearizable,
    /// A key is not linearizable.
    Violated(Violation),
    /// The search reached the state limit for a key without finding a violation. This must not be treated as
    /// a pass.
    Undecided {
        /// The key.
        key: String,
        /// The number of operations on the key.
        operations: usize,
        /// The number of states explored.
        states: usize,
    },
}

/// A minimized set of operations on one key that cannot be linearized.
///
/// It is displayed as a table:
///
/// ```text
/// key "x" is not linearizable: these 3 operations, 0.000s to 0.060s, fit no order
///   0.000s..0.010s  n1  write 1  done
///   0.020s..0.030s  n2  write 2  done
///   0.050s..0.060s  n3  read     1
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key.
    pub key: String,
    /// The operations, in order of invocation.
    pub operations: Vec<Operation>,
}

impl Linearizability {
    /// Returns `true` if all keys are linearizable. Returns `false` for
    /// [`Undecided`](Linearizability::Undecided).
    pub fn is_linearizable(&self) -> bool {
        matches!(self, Linearizability::Linearizable)
    }
}

impl fmt::Display for Linearizability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Linearizability::Linearizable => f.write_str("linearizable"),
            Linearizability::Violated(violation) => violation.fmt(f),
            Linearizability::Undecided { key, operations, states } => write!(
                f,
                "key {key:?} is undecided: its {operations} operations need more than {states} states. Use fewer concurrent \
                 writes, or more keys"
            ),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = self.operations.iter().map(|operation| operation.called).min().unwrap_or_default();
        let times = self.operations.iter().map(|operation| operation.returned.unwrap_or(operation.called));
        let count = self.operations.len();
        let end = times.max().unwrap_or_default();
        write!(f, "key {:?} is not linearizable: ", self.key)?;
        match count {
            1 => write!(f, "this operation, {} to {}, is impossible", Seconds(start), Seconds(end))?,
            _ => write!(f, "these {count} operations, {} to {}, fit no order", Seconds(start), Seconds(end))?,
        }
        let rows: Vec<[String; 4]> = self.operations.iter().map(row).collect();
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let time = width(0);
        let client = width(1);
        let action = width(2);
        for row in &rows {
            write!(f, "\n  {:time$}  {:client$}  {:action$}  {}", row[0], row[1], row[2], row[3])?;
        }
        Ok(())
    }
}

fn row(operation: &Operation) -> [String; 4] {
    let end = operation.returned.map_or("?".to_owned(), |returned| Seconds(returned).to_string());
    let time = format!("{}..{end}", Seconds(operation.called));
    let action = match &operation.action {
        Action::Write(Some(value)) => format!("write {value}"),
        Action::Write(None) => "remove".to_owned(),
        Action::Read => "read".to_owned(),
        Action::CompareAndSet { expected, new } => format!("set {new} if {}", value(expected)),
    };
    let outcome = match &operation.outcome {
        Outcome::Unknown => "unknown",
        Outcome::Done => "done",
        Outcome::Found(found) => value(found),
        Outcome::Compared(true) => "done",
        Outcome::Compared(false) => "it was not",
        Outcome::Refused => "refused",
    };
    [time, operation.client.clone(), action, outcome.to_owned()]
}

fn value(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or("nothing")
}

struct Seconds(Duration);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03}s", self.0.as_secs(), self.0.subsec_millis())
    }
}
