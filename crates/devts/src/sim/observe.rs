//! Defines `Observed`, which samples a value from each running node after every turn.

use crate::sync::lock;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::sync::{Arc, Mutex};

/// The maximum number of characters of a value that a report shows.
const SHOWN: usize = 120;

/// The latest value sampled from each running node. Created by [`super::Sim::observe`].
///
/// Nodes are indexed from 0, so index 0 is `n1` in reports. A node has no value while it is down or before
/// its first turn.
///
/// ```
/// use devts::sim::{Faults, Run, Sim};
/// use std::time::Duration;
/// # struct Turns(u64);
/// # #[devts::node("turns")] impl devts::Node for Turns {}
/// devts::sim::seeds(1).check(|sim: &mut Sim<Turns>| {
///     sim.nodes(3, |_| Turns(0));
///     let turns = sim.observe(|node: &Turns| node.0);
///     sim.faults(Faults::none());
///     sim.workload(async |run: Run<Turns>| {
///         for node in run.running() {
///             node.with(|node, _| node.0 += 1).await?;
///         }
///         Ok(())
///     });
///     let second = turns.clone();
///     sim.eventually("all ran once", Duration::ZERO, move || turns.count(|turns| *turns == 1) == 3);
///     sim.eventually("n2 equals n1", Duration::ZERO, move || second.get(1) == second.get(0));
/// });
/// ```
pub struct Observed<T>(Arc<Mutex<BTreeMap<usize, T>>>);

impl<T> Clone for Observed<T> {
    fn clone(&self) -> Observed<T> {
        Observed(self.0.clone())
    }
}

impl<T: Debug> fmt::Debug for Observed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&lines(&lock(&self.0)).join(", "))
    }
}

impl<T> Observed<T> {
    pub(crate) fn new() -> Observed<T> {
        Observed(Arc::default())
    }

    pub(crate) fn set(&self, node: usize, value: T) {
        lock(&self.0).insert(node, value);
    }

    pub(crate) fn clear(&self, node: usize) {
        lock(&self.0).remove(&node);
    }

    /// Formats the values for a report, one line per node.
    pub(crate) fn lines(&self) -> Vec<String>
    where
        T: Debug,
    {
        lines(&lock(&self.0))
    }

    /// Returns the number of nodes whose value satisfies the predicate.
    pub fn count(&self, mut holds: impl FnMut(&T) -> bool) -> usize {
        lock(&self.0).values().filter(|value| holds(value)).count()
    }

    /// Returns `true` if every value satisfies the predicate.
    pub fn all(&self, holds: impl FnMut(&T) -> bool) -> bool {
        lock(&self.0).values().all(holds)
    }

    /// Returns `true` if any value satisfies the predicate.
    pub fn any(&self, holds: impl FnMut(&T) -> bool) -> bool {
        lock(&self.0).values().any(holds)
    }
}

impl<T: Clone> Observed<T> {
    /// Returns the latest value of `node`, if it has one.
    pub fn get(&self, node: usize) -> Option<T> {
        lock(&self.0).get(&node).cloned()
    }

    /// Returns the latest values, keyed by node index.
    pub fn values(&self) -> BTreeMap<usize, T> {
        lock(&self.0).clone()
    }
}

impl<T: Debug + PartialEq> Observed<T> {
    /// Checks that all nodes have the same value. An invariant can return the result directly.
    ///
    /// # Errors
    ///
    /// Returns a message that lists all values if any two of them differ.
    pub fn all_equal(&self) -> Result<(), String> {
        let values = lock(&self.0);
        let mut each = values.values();
        match each.next() {
            Some(first) if !each.all(|value| value == first) => Err(lines(&values).join(", ")),
            _ => Ok(()),
        }
    }
}

/// Formats each value as a line such as `n1 has {1, 2}`, abbreviating long values.
fn lines<T: Debug>(values: &BTreeMap<usize, T>) -> Vec<String> {
    values
        .iter()
        .map(|(node, value)| format!("n{} has {}", node + 1, abbreviate(&format!("{value:?}"))))
        .collect()
}

/// Elides the middle of a long text. The end is kept because that is usually where recent data is.
fn abbreviate(text: &str) -> String {
    let ends: Vec<usize> = text.char_indices().map(|(at, _)| at).collect();
    if ends.len() <= SHOWN {
        return text.to_string();
    }
    let head = ends[SHOWN / 2];
    let tail = ends[ends.len() - SHOWN / 2];
    format!("{} … {}", &text[..head], &text[tail..])
}

#[cfg(test)]
mod tests {
    use super::Observed;

    #[test]
    fn all_equal_lists_the_values_when_they_differ() {
        let values = Observed::new();
        assert_eq!(values.all_equal(), Ok(()));
        values.set(0, vec![1]);
        values.set(2, vec![1]);
        assert_eq!((values.all_equal(), values.count(|v| v.len() == 1)), (Ok(()), 2));
        values.set(2, vec![1, 2]);
        assert_eq!(values.all_equal(), Err("n1 has [1], n3 has [1, 2]".into()));
        values.clear(0);
        assert_eq!((values.get(0), values.get(2)), (None, Some(vec![1, 2])));
    }

    #[test]
    fn long_values_are_abbreviated() {
        let values = Observed::new();
        values.set(0, "x".repeat(1000));
        assert!(format!("{values:?}").contains("x … x") && format!("{values:?}").len() < 150);
    }
}
