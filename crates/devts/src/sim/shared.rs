//! Defines `Shared`, a value that a workload writes and an invariant reads.

use crate::sync::lock;
use std::fmt;
use std::sync::{Arc, Mutex};

/// A mutable value shared between workloads and invariants. Clones refer to the same value.
///
/// Create it inside the scenario closure, so that each run has its own. The lock guard is never exposed, so
/// it cannot be held across an `.await`.
///
/// ```
/// use devts::sim::Shared;
/// use std::collections::BTreeSet;
///
/// let acknowledged = Shared::<BTreeSet<u64>>::default();
/// let writer = acknowledged.clone();
/// writer.with(|values| values.insert(7));
/// assert!(acknowledged.with(|values| values.contains(&7)));
/// assert_eq!(acknowledged.get().len(), 1);
/// ```
#[derive(Default)]
pub struct Shared<T>(Arc<Mutex<T>>);

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Shared<T> {
        Shared(self.0.clone())
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        lock(&self.0).fmt(f)
    }
}

impl<T> Shared<T> {
    /// Creates a shared value.
    pub fn new(value: T) -> Shared<T> {
        Shared(Arc::new(Mutex::new(value)))
    }

    /// Calls the closure with exclusive access to the value.
    pub fn with<R>(&self, act: impl FnOnce(&mut T) -> R) -> R {
        act(&mut lock(&self.0))
    }

    /// Returns a clone of the value.
    pub fn get(&self) -> T
    where
        T: Clone,
    {
        lock(&self.0).clone()
    }

    /// Replaces the value.
    pub fn set(&self, value: T) {
        *lock(&self.0) = value;
    }
}
