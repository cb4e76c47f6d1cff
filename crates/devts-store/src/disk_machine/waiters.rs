//! The tasks that wait until a disk machine has applied a command.
//!
//! They wait outside of the node, and all that need the same index share one channel. So the node's work for
//! a command depends on the indexes that it reaches, and not on how many tasks wait.

use crate::error::StoreError;
use crate::support::sync::lock;
use futures_channel::oneshot::{Receiver, Sender, channel};
use futures_util::FutureExt;
use futures_util::future::Shared;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

/// The index of the machine's last command.
type Outcome = Result<u64, StoreError>;

/// Shared by a node and its handles.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// By the index of the command that they need. Invariant: each group has a [`Wait`].
    groups: BTreeMap<u64, Group>,
    /// Whether a turn is queued that looks at the groups. It also serves those that are added until it runs.
    is_review_queued: bool,
    is_closed: bool,
}

#[derive(Debug)]
struct Group {
    sender: Sender<Outcome>,
    outcome: Shared<Receiver<Outcome>>,
}

impl Group {
    fn new() -> Group {
        let (sender, receiver) = channel();
        Group { sender, outcome: receiver.shared() }
    }
}

impl Waiters {
    /// Waits for the command at `index`, which the node may have reached already. Calls `queue_review` if the
    /// node has to check that, which it starts with [`begin_review`](Waiters::begin_review).
    pub(crate) fn wait(self: &Arc<Waiters>, index: u64, queue_review: impl FnOnce()) -> Wait {
        let mut state = lock(&self.0);
        let groups = state.groups.len();
        let outcome = state.join(index);
        let needs_review =
            state.groups.len() > groups && !std::mem::replace(&mut state.is_review_queued, true);
        drop(state);
        if needs_review {
            queue_review();
        }
        Wait { waiters: self.clone(), index, outcome: Some(outcome) }
    }

    /// Like [`wait`](Waiters::wait), in a turn that has seen that the command is still missing.
    pub(crate) fn wait_reviewed(self: &Arc<Waiters>, index: u64) -> Wait {
        Wait { waiters: self.clone(), index, outcome: Some(lock(&self.0).join(index)) }
    }

    pub(crate) fn begin_review(&self) {
        lock(&self.0).is_review_queued = false;
    }

    /// Returns the lowest index that a task waits for.
    pub(crate) fn first(&self) -> Option<u64> {
        lock(&self.0).groups.first_key_value().map(|(index, _)| *index)
    }

    /// Wakes the tasks that wait for one of these indexes, with the outcome for that index.
    pub(crate) fn complete(&self, indexes: RangeInclusive<u64>, outcome: impl Fn(u64) -> Outcome) {
        // A task that is woken can wait again at once, so none is woken before all have been removed.
        let groups = lock(&self.0).remove(indexes);
        groups.into_iter().for_each(|(index, group)| _ = group.sender.send(outcome(index)));
    }

    pub(crate) fn fail_all(&self, error: &StoreError) {
        self.complete(0..=u64::MAX, |_| Err(error.clone()));
    }

    /// Fails all present and future waits with [`StoreError::Stopped`].
    pub(crate) fn close(&self) {
        lock(&self.0).is_closed = true;
        self.fail_all(&StoreError::Stopped);
    }
}

impl State {
    fn join(&mut self, index: u64) -> Shared<Receiver<Outcome>> {
        if self.is_closed {
            return Group::new().outcome;
        }
        self.groups.entry(index).or_insert_with(Group::new).outcome.clone()
    }

    fn remove(&mut self, indexes: RangeInclusive<u64>) -> Vec<(u64, Group)> {
        let from_start = self.groups.range(indexes.start()..).map(|(index, _)| *index);
        let due = Vec::from_iter(from_start.take_while(|index| index <= indexes.end()));
        due.iter().filter_map(|index| self.groups.remove_entry(index)).collect()
    }
}

/// One task's wait. Dropping it frees all that it holds, without a turn of the node.
#[derive(Debug)]
pub(crate) struct Wait {
    waiters: Arc<Waiters>,
    index: u64,
    /// `None` once the wait has completed.
    outcome: Option<Shared<Receiver<Outcome>>>,
}

impl Future for Wait {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Wait>, cx: &mut Context<'_>) -> Poll<Outcome> {
        let outcome = ready!(self.outcome.as_mut().expect("a completed wait is not polled").poll_unpin(cx));
        self.outcome = None;
        Poll::Ready(outcome.unwrap_or(Err(StoreError::Stopped)))
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome.take() else { return };
        drop(outcome);
        let mut state = lock(&self.waiters.0);
        if state.groups.get(&self.index).is_some_and(|group| group.outcome.strong_count() == Some(1)) {
            state.groups.remove(&self.index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, FutureExt, StoreError, Waiters};

    #[test]
    fn any_number_of_waits_takes_one_turn_and_joining_a_reviewed_one_takes_none() {
        let waiters = Arc::new(Waiters::default());
        let mut turns = 0;
        let _waits = Vec::from_iter((0..1000).map(|index| waiters.wait(index, || turns += 1)));
        waiters.begin_review();
        let _joined = waiters.wait(7, || turns += 1);
        assert_eq!(turns, 1);
        let _new = waiters.wait(1000, || turns += 1);
        assert_eq!(turns, 2);
    }

    #[test]
    fn last_dropped_wait_removes_its_index() {
        let waiters = Arc::new(Waiters::default());
        let [first, second] = [7, 7].map(|index| waiters.wait_reviewed(index));
        drop(first);
        assert_eq!(waiters.first(), Some(7));
        drop(second);
        assert_eq!(waiters.first(), None);
    }

    #[test]
    fn wait_that_starts_after_the_close_fails() {
        let waiters = Arc::new(Waiters::default());
        waiters.close();
        assert_eq!(waiters.wait(7, || ()).now_or_never(), Some(Err(StoreError::Stopped)));
    }
}
