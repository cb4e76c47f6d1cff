//! Searches for a linearization of the operations on one key, using Wing and Gong's backtracking algorithm
//! with Lowe's memoization.

use super::verdict::{Action, Operation, Outcome};
use crate::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An interned value of the key. 0 means that the key is absent.
pub(super) type Value = u32;

/// A timestamp, with the history's logical clock as a tiebreaker.
type Moment = (Duration, u64);

/// An operation to be linearized.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) index: usize,
    pub(super) effect: Effect,
    called: Moment,
    /// `None` if the operation never returned. It may then take effect at any time after its invocation, or
    /// not at all.
    returned: Option<Moment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Read(Value),
    Write(Value),
    Set {
        expected: Value,
        new: Value,
    },
    /// A compare-and-set that failed because the key did not have this value.
    FailedCompare(Value),
}

impl Effect {
    /// Returns the key's value after this operation, or `None` if the operation's result is inconsistent with
    /// `value`.
    fn apply(self, value: Value) -> Option<Value> {
        match self {
            Effect::Read(found) => (found == value).then_some(value),
            Effect::Write(new) => Some(new),
            Effect::Set { expected, new } => (expected == value).then_some(new),
            Effect::FailedCompare(other) => (other != value).then_some(value),
        }
    }

    /// Returns whether the operation leaves the value unchanged. Such an operation can be linearized as soon
    /// as it is consistent, without trying alternatives.
    pub(super) fn is_read_only(self) -> bool {
        matches!(self, Effect::Read(_) | Effect::FailedCompare(_))
    }
}

/// Whether a linearization exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchResult {
    Linearizable,
    NotLinearizable,
    /// The search reached the state limit.
    Unknown,
}

/// Interns the values of a key as small integers.
struct ValueInterner<'a>(BTreeMap<Option<&'a str>, Value>);

impl<'a> ValueInterner<'a> {
    fn number(&mut self, value: &'a Option<String>) -> Value {
        self.name(value.as_deref())
    }

    fn name(&mut self, value: Option<&'a str>) -> Value {
        let next = self.0.len() as Value;
        *self.0.entry(value).or_insert(next)
    }
}

/// Converts the operations on one key for the search, dropping reads that never returned.
pub(super) fn calls(operations: &[Operation]) -> Vec<Call> {
    let mut values = ValueInterner(BTreeMap::from([(None, 0)]));
    let mut calls = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        let effect = match (&operation.action, &operation.outcome) {
            (Action::Write(value), _) => Effect::Write(values.number(value)),
            (Action::Read, Outcome::Found(found)) => Effect::Read(values.number(found)),
            (Action::Read, _) => continue,
            (Action::CompareAndSet { expected, .. }, Outcome::Compared(false)) => {
                Effect::FailedCompare(values.number(expected))
            }
            (Action::CompareAndSet { expected, new }, _) => {
                Effect::Set { expected: values.number(expected), new: values.name(Some(new)) }
            }
        };
        let returned = operation.returned.map(|at| (at, operation.steps.1));
        calls.push(Call { index, effect, called: (operation.called, operation.steps.0), returned });
    }
    calls
}

/// Searches for a linearization, and subtracts the number of explored states from the budget `states`.
pub(super) fn search(calls: &[Call], states: &mut usize) -> SearchResult {
    Search::new(calls).run(states)
}

/// The sentinel node of the list of completed operations, whose invocations and responses are sorted by time.
const COMPLETED: usize = 0;
/// The sentinel node of the list of operations that never returned, sorted by invocation time.
const PENDING: usize = 1;

struct Search<'a> {
    calls: &'a [Call],
    /// Two circular doubly linked lists of the operations that have not been linearized yet. See `node` for
    /// the indexing.
    next: Vec<usize>,
    previous: Vec<usize>,
    /// A random number for each call. Their XOR identifies the set of linearized calls (Zobrist hashing).
    hashes: Vec<u128>,
    /// The states explored so far, each a set of linearized calls and the resulting value.
    visited: BTreeSet<(u128, Value)>,
    order: Vec<Choice>,
    set: u128,
    value: Value,
    /// The number of completed operations that have not been linearized yet.
    missing: usize,
    /// The earliest response among those operations. Only a call invoked before it can be linearized next.
    bound: Option<Moment>,
    /// Whether any compare-and-set never returned. Unlike a plain write, it can also observe a value.
    has_pending_cas: bool,
}

/// An entry of the partial linearization, with what is needed to undo it.
struct Choice {
    call: usize,
    before: Value,
    /// Whether the call was linearized without trying alternatives, so that backtracking skips it.
    forced: bool,
}

/// Returns the list node for a call's invocation. The node for its response has the next index.
fn node(call: usize) -> usize {
    2 + 2 * call
}

fn is_return(node: usize) -> bool {
    node > PENDING && node % 2 == 1
}

impl<'a> Search<'a> {
    fn new(calls: &'a [Call]) -> Search<'a> {
        let mut rng = Rng::new(calls.len() as u64);
        let mut mark = || u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
        let nodes = node(calls.len());
        let mut search = Search {
            calls,
            next: (0..nodes).collect(),
            previous: (0..nodes).collect(),
            hashes: calls.iter().map(|_| mark()).collect(),
            visited: BTreeSet::new(),
            order: Vec::new(),
            set: 0,
            value: 0,
            missing: calls.iter().filter(|call| call.returned.is_some()).count(),
            bound: None,
            has_pending_cas: calls
                .iter()
                .any(|call| call.returned.is_none() && !matches!(call.effect, Effect::Write(_))),
        };
        let mut moments: Vec<(Moment, usize)> = Vec::new();
        for (call, node) in calls.iter().zip((2..).step_by(2)) {
            moments.push((call.called, node));
            moments.extend(call.returned.map(|returned| (returned, node + 1)));
        }
        moments.sort_unstable();
        moments.iter().for_each(|(_, node)| search.append(*node));
        search.bound = search.first_return();
        search
    }

    fn append(&mut self, node: usize) {
        let ring = if self.call(node).returned.is_some() { COMPLETED } else { PENDING };
        let last = self.previous[ring];
        (self.next[last], self.previous[node]) = (node, last);
        (self.next[node], self.previous[ring]) = (ring, node);
    }

    fn call(&self, node: usize) -> &'a Call {
        &self.calls[(node - 2) / 2]
    }

    fn run(mut self, states: &mut usize) -> SearchResult {
        let mut candidate = self.next[COMPLETED];
        while self.missing > 0 {
            if let Some(call) = self.read_only_choice() {
                self.take(call, self.value, true);
                candidate = self.next[COMPLETED];
                continue;
            }
            let Some(node) = self.choice(candidate) else {
                match self.backtrack() {
                    Some(call) => candidate = self.next[node(call)],
                    None => return SearchResult::NotLinearizable,
                }
                continue;
            };
            candidate = self.next[node];
            let call = (node - 2) / 2;
            let Some(value) = self.value_if_candidate(call) else { continue };
            if self.visited.insert((self.set ^ self.hashes[call], value)) {
                if *states == 0 {
                    return SearchResult::Unknown;
                }
                *states -= 1;
                self.take(call, value, false);
                candidate = self.next[COMPLETED];
            }
        }
        SearchResult::Linearizable
    }

    /// Returns the first candidate for the next call, starting at `node`. Completed operations are tried
    /// before those that never returned.
    fn choice(&self, node: usize) -> Option<usize> {
        let node = if node == COMPLETED || is_return(node) { self.next[PENDING] } else { node };
        (node > PENDING && self.bound.is_some_and(|bound| self.call(node).called < bound)).then_some(node)
    }

    fn first_return(&self) -> Option<Moment> {
        let mut node = self.next[COMPLETED];
        while node != COMPLETED && !is_return(node) {
            node = self.next[node];
        }
        (node != COMPLETED).then(|| self.call(node).returned).flatten()
    }

    /// Returns all calls that could be linearized next.
    fn choices(&self) -> impl Iterator<Item = usize> + '_ {
        let first = self.choice(self.next[COMPLETED]);
        std::iter::successors(first, |node| self.choice(self.next[*node])).map(|node| (node - 2) / 2)
    }

    /// Returns the completed calls that could be linearized next.
    fn completed_choices(&self) -> impl Iterator<Item = usize> + '_ {
        self.choices().take_while(|call| self.calls[*call].returned.is_some())
    }

    /// Returns a read-only candidate that is consistent with the current value, if there is one.
    fn read_only_choice(&self) -> Option<usize> {
        let looks = |call: &usize| {
            let effect = self.calls[*call].effect;
            effect.is_read_only() && effect.apply(self.value).is_some()
        };
        self.completed_choices().find(looks)
    }

    /// Returns the value after `call`, or `None` if the call cannot or need not be linearized next.
    ///
    /// An operation that never returned is worth linearizing only if another candidate observes its value
    /// immediately afterwards.
    fn value_if_candidate(&self, call: usize) -> Option<Value> {
        let value = self.calls[call].effect.apply(self.value)?;
        let sees = |other: usize| match self.calls[other].effect {
            Effect::Write(_) => false,
            effect => other != call && effect.apply(value).is_some(),
        };
        let is_useful = self.calls[call].returned.is_some()
            || self.completed_choices().any(sees)
            || self.has_pending_cas && self.choices().any(sees);
        is_useful.then_some(value)
    }

    fn take(&mut self, call: usize, value: Value, forced: bool) {
        self.order.push(Choice { call, before: self.value, forced });
        self.value = value;
        self.set ^= self.hashes[call];
        self.missing -= usize::from(self.calls[call].returned.is_some());
        self.unlink(node(call));
        self.unlink(node(call) + 1);
        self.bound = self.first_return();
    }

    /// Backtracks to the latest choice point and returns the call that was chosen there.
    fn backtrack(&mut self) -> Option<usize> {
        loop {
            let Choice { call, before, forced } = self.order.pop()?;
            self.relink(node(call) + 1);
            self.relink(node(call));
            self.value = before;
            self.set ^= self.hashes[call];
            self.missing += usize::from(self.calls[call].returned.is_some());
            self.bound = self.first_return();
            if !forced {
                return Some(call);
            }
        }
    }

    /// Removes a node from its list. The response node of a call that never returned links to itself, so
    /// unlinking it is a no-op.
    fn unlink(&mut self, node: usize) {
        let previous = self.previous[node];
        let next = self.next[node];
        (self.next[previous], self.previous[next]) = (next, previous);
    }

    fn relink(&mut self, node: usize) {
        let previous = self.previous[node];
        let next = self.next[node];
        (self.next[previous], self.previous[next]) = (node, node);
    }
}
