//! Records the operations that clients perform on a store.

use super::search::{self, SearchResult};
use super::verdict::{Action, Linearizability, Operation, Outcome, Violation};
use super::window;
use crate::shared::lock;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The default maximum number of states to explore per key. Reaching it takes a few seconds and about 50 MB.
const DEFAULT_MAX_STATES: usize = 500_000;

/// A history of client operations on a store, with their results. Clones share the same history, so each
/// client can have its own clone.
///
/// Record each operation when it is invoked and again when it returns, using the run's virtual time. If an
/// operation never returns because its client crashed or timed out, drop the value returned by `write`,
/// `read` or `compare_and_set`. The checker then assumes that the operation may have taken effect at any
/// later time, or not at all.
///
/// Keys and values are compared by their `Display` output. Writing a distinct value each time makes the check
/// both stricter and faster.
///
/// ```
/// use devts_sim::check::register::History;
/// use std::time::Duration;
///
/// let at = Duration::from_millis;
/// let history = History::new();
/// let write = history.write("n1", "x", 1, at(0));
/// write.returned(at(10));
/// let lost = history.write("n1", "x", 2, at(20));
/// drop(lost); // the client crashed, but the write may still take effect
/// history.read("n2", "x", at(30)).read(at(40), 1);
/// history.read("n2", "x", at(50)).read(at(60), 2);
/// assert!(history.check().is_linearizable());
///
/// history.read("n3", "x", at(70)).read(at(80), 1); // a stale read
/// let verdict = history.check();
/// assert!(!verdict.is_linearizable());
/// println!("{verdict}");
/// ```
#[derive(Clone, Debug, Default)]
pub struct History {
    log: Arc<Mutex<Log>>,
}

#[derive(Debug, Default)]
struct Log {
    operations: Vec<Operation>,
    /// A logical clock that orders invocations and responses with the same timestamp.
    step: u64,
}

impl History {
    /// Creates an empty history. All keys are initially absent.
    pub fn new() -> History {
        History::default()
    }

    /// Records the start of a write of `value` to `key`.
    pub fn write(
        &self,
        client: impl Display,
        key: impl Display,
        value: impl Display,
        at: Duration,
    ) -> Writing {
        Writing(self.call(client, key, Action::Write(Some(value.to_string())), at))
    }

    /// Records the start of an operation that deletes `key`.
    pub fn remove(&self, client: impl Display, key: impl Display, at: Duration) -> Writing {
        Writing(self.call(client, key, Action::Write(None), at))
    }

    /// Records the start of a read of `key`.
    pub fn read(&self, client: impl Display, key: impl Display, at: Duration) -> Reading {
        Reading(self.call(client, key, Action::Read, at))
    }

    /// Records the start of a compare-and-set, which sets `key` to `new` if its value is `expected`. Pass
    /// `None` to expect that the key is absent.
    pub fn compare_and_set<V: Display>(
        &self,
        client: impl Display,
        key: impl Display,
        expected: Option<V>,
        new: V,
        at: Duration,
    ) -> Comparing {
        let expected = expected.map(|value| value.to_string());
        Comparing(self.call(client, key, Action::CompareAndSet { expected, new: new.to_string() }, at))
    }

    /// Returns the number of recorded operations.
    pub fn len(&self) -> usize {
        self.lock().operations.len()
    }

    /// Returns `true` if no operations have been recorded.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Checks every key with the default limit. See [`check_within`](History::check_within).
    pub fn check(&self) -> Linearizability {
        self.check_within(DEFAULT_MAX_STATES)
    }

    /// Checks every key, exploring at most `states` states per key.
    ///
    /// If the limit is reached, the result is [`Undecided`](Linearizability::Undecided), which must not be
    /// treated as a pass. The number of states grows with the number of concurrent operations. Each operation
    /// that never returned but whose value was read can double it.
    ///
    /// The algorithm is Wing and Gong's search (1993) with Lowe's memoization (2017), as used by Knossos and
    /// Porcupine.
    pub fn check_within(&self, states: usize) -> Linearizability {
        let mut keys: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
        for operation in
            self.lock().operations.iter().filter(|operation| operation.outcome != Outcome::Refused)
        {
            keys.entry(operation.key.clone()).or_default().push(operation.clone());
        }
        let mut verdict = Linearizability::Linearizable;
        for (key, operations) in keys {
            let calls = search::calls(&operations);
            match search::search(&calls, &mut states.clone()) {
                SearchResult::Linearizable => {}
                SearchResult::NotLinearizable => {
                    let window = window::shortest(&calls, states);
                    let operations = window.into_iter().map(|index| operations[index].clone()).collect();
                    return Linearizability::Violated(Violation { key, operations });
                }
                SearchResult::Unknown => {
                    verdict = Linearizability::Undecided { key, operations: operations.len(), states };
                }
            }
        }
        verdict
    }

    fn call(&self, client: impl Display, key: impl Display, action: Action, at: Duration) -> Call {
        let mut log = self.lock();
        log.step += 1;
        let operation = Operation {
            client: client.to_string(),
            key: key.to_string(),
            action,
            called: at,
            returned: None,
            outcome: Outcome::Unknown,
            steps: (log.step, u64::MAX),
        };
        log.operations.push(operation);
        let index = log.operations.len() - 1;
        drop(log);
        Call { history: self.clone(), index }
    }

    fn lock(&self) -> MutexGuard<'_, Log> {
        // Poisoning can be ignored, because no method leaves the log in an inconsistent state.
        lock(&self.log)
    }
}

/// An operation that has been invoked but has not returned yet.
#[derive(Debug)]
struct Call {
    history: History,
    index: usize,
}

impl Call {
    fn complete(self, at: Duration, outcome: Outcome) {
        let mut log = self.history.lock();
        log.step += 1;
        let step = log.step;
        let operation = &mut log.operations[self.index];
        operation.returned = Some(at);
        operation.outcome = outcome;
        operation.steps.1 = step;
    }
}

/// A write in flight. Dropping it records an unknown outcome: the write may or may not have taken effect.
#[derive(Debug)]
#[must_use = "a dropped write counts as one with an unknown outcome"]
pub struct Writing(Call);

impl Writing {
    /// Records that the write succeeded.
    pub fn returned(self, at: Duration) {
        self.0.complete(at, Outcome::Done);
    }

    /// Records that the write was rejected and will never take effect.
    ///
    /// Do not call this after a timeout, where the outcome is unknown. Drop the `Writing` instead.
    pub fn refused(self, at: Duration) {
        self.0.complete(at, Outcome::Refused);
    }
}

/// A read in flight. If it is dropped, the checker ignores the read.
#[derive(Debug)]
#[must_use = "a dropped read is ignored"]
pub struct Reading(Call);

impl Reading {
    /// Records that the read returned `value`.
    pub fn read(self, at: Duration, value: impl Display) {
        self.0.complete(at, Outcome::Found(Some(value.to_string())));
    }

    /// Records that the read found no value for the key.
    pub fn read_nothing(self, at: Duration) {
        self.0.complete(at, Outcome::Found(None));
    }
}

/// A compare-and-set in flight. Dropping it records an unknown outcome: it may or may not have taken effect.
#[derive(Debug)]
#[must_use = "a dropped compare-and-set counts as one with an unknown outcome"]
pub struct Comparing(Call);

impl Comparing {
    /// Records the response. `set` is `true` if the expected value matched and was replaced.
    pub fn returned(self, at: Duration, set: bool) {
        self.0.complete(at, Outcome::Compared(set));
    }

    /// Records that the operation was rejected and will never take effect. This implies nothing about the
    /// key's value.
    pub fn refused(self, at: Duration) {
        self.0.complete(at, Outcome::Refused);
    }
}
