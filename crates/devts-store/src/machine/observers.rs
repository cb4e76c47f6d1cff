//! The observers of a state machine, and which of them the commands since the last notification concern.

use super::erased::AnyMachine;
use super::format::guard;
use std::collections::{BTreeMap, BTreeSet};

/// Sends a value that it derives from the state to a feed.
pub(crate) trait Observer: Send {
    fn observe(&mut self, state: &dyn AnyMachine);

    /// Reports a lag, and makes the next value count as a change.
    fn on_history_replaced(&mut self);

    /// Returns false once the feed has been dropped.
    fn is_subscribed(&self) -> bool;
}

/// The hash of the key that an observer watches, or `None` if it watches the whole state. A collision only
/// runs an observer needlessly.
pub(crate) type Scope = Option<u64>;

#[derive(Default)]
pub(super) struct Observers {
    by_scope: BTreeMap<Scope, Vec<Box<dyn Observer>>>,
    /// The scopes that have observers, and that commands have changed since the last notification.
    changed: BTreeSet<Scope>,
    has_everything_changed: bool,
    /// The number of additions until the observers without a feed are removed. It is the number that the last
    /// removal left, so the amortized cost of an addition is constant.
    additions_until_pruning: usize,
}

impl Observers {
    pub(super) fn add(&mut self, scope: Scope, observer: Box<dyn Observer>) {
        if self.additions_until_pruning == 0 {
            self.by_scope.retain(|_, observers| {
                observers.retain(|observer| observer.is_subscribed());
                !observers.is_empty()
            });
            self.additions_until_pruning = self.by_scope.values().map(Vec::len).sum();
        } else {
            self.additions_until_pruning -= 1;
        }
        self.by_scope.entry(scope).or_default().push(observer);
    }

    /// Records the hashes of the keys that a command has marked. Without any, it may have changed anything.
    pub(super) fn mark_changed(&mut self, keys: &[u64]) {
        self.has_everything_changed |= keys.is_empty();
        let scopes = keys.iter().copied().map(Some).chain([None]);
        self.changed.extend(scopes.filter(|scope| self.by_scope.contains_key(scope)));
    }

    pub(super) fn on_history_replaced(&mut self) {
        self.by_scope.values_mut().flatten().for_each(|observer| observer.on_history_replaced());
    }

    pub(super) fn mark_everything_changed(&mut self) {
        self.has_everything_changed = true;
    }

    /// Runs the observers of what has changed. An observer that panics is reported and removed.
    pub(super) fn notify(&mut self, state: &dyn AnyMachine, report_panic: impl Fn(String)) {
        if std::mem::take(&mut self.has_everything_changed) {
            self.changed = self.by_scope.keys().copied().collect();
        }
        while let Some(scope) = self.changed.pop_first() {
            let Some(observers) = self.by_scope.get_mut(&scope) else { continue };
            observers.retain_mut(|observer| {
                let observe = || {
                    observer.observe(state);
                    Ok(())
                };
                guard(observe).map_err(&report_panic).is_ok() && observer.is_subscribed()
            });
            if observers.is_empty() {
                self.by_scope.remove(&scope);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    /// Is subscribed while another clone of its `Arc` exists.
    struct Silent(Arc<()>);

    impl Observer for Silent {
        fn observe(&mut self, _: &dyn AnyMachine) {}

        fn on_history_replaced(&mut self) {}

        fn is_subscribed(&self) -> bool {
            Arc::strong_count(&self.0) > 1
        }
    }

    #[test]
    fn dropped_observers_are_removed_although_their_keys_never_change() {
        let mut observers = Observers::default();
        let feed = Arc::new(());
        observers.add(Some(0), Box::new(Silent(Arc::clone(&feed))));
        (1..100).for_each(|key| observers.add(Some(key), Box::new(Silent(Arc::default()))));
        assert!(observers.by_scope.len() <= 3 && observers.by_scope.contains_key(&Some(0)));
        drop(feed);
    }
}
