//! A list of wakers for futures that wait on the same condition, with at most one entry per future.

use std::task::Waker;

/// The waiting futures. They are all woken together, and each rechecks its condition.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    next: u64,
    /// Sorted by key, so the longest-waiting future is woken first.
    list: Vec<(u64, Waker)>,
}

impl Waiters {
    /// Registers a waker, replacing the previous one of the future that `key` identifies.
    pub(crate) fn register(&mut self, key: &mut Option<u64>, waker: &Waker) {
        let key = *key.get_or_insert_with(|| {
            self.next += 1;
            self.next
        });
        match self.position(key) {
            Ok(position) => self.list[position].1.clone_from(waker),
            Err(position) => self.list.insert(position, (key, waker.clone())),
        }
    }

    /// Returns the highest key so far. A future that registers for the first time gets a higher one.
    pub(crate) fn last_key(&self) -> u64 {
        self.next
    }

    /// Removes the waker of a dropped future.
    pub(crate) fn remove(&mut self, key: u64) {
        if let Ok(position) = self.position(key) {
            self.list.remove(position);
        }
    }

    fn position(&self, key: u64) -> Result<usize, usize> {
        self.list.binary_search_by_key(&key, |(other, _)| *other)
    }

    /// Takes all wakers, so that they can be woken after the lock is released.
    #[must_use = "the wakers must be woken"]
    pub(crate) fn take(&mut self) -> Woken {
        Woken(std::mem::take(&mut self.list))
    }
}

/// Wakers that were taken under a lock and must be woken after releasing it.
#[derive(Debug, Default)]
pub(crate) struct Woken(Vec<(u64, Waker)>);

impl Woken {
    pub(crate) fn wake(self) {
        self.0.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

#[cfg(test)]
mod tests {
    use super::Waiters;
    use std::task::Waker;

    #[test]
    fn repeated_polls_register_one_waker() {
        let mut waiters = Waiters::default();
        let mut a = None;
        let mut b = None;
        waiters.register(&mut a, Waker::noop());
        waiters.register(&mut a, Waker::noop());
        waiters.register(&mut b, Waker::noop());
        assert_eq!(waiters.list.len(), 2);
        waiters.remove(a.unwrap());
        assert_eq!(waiters.take().0.len(), 1);
        waiters.register(&mut b, Waker::noop());
        assert_eq!(waiters.list.len(), 1);
    }
}
