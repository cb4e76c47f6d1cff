//! Hands an app's state to its turns: exclusively, or as clones to a bounded number of concurrent turns.

use crate::sync::lock;
use std::fmt;
use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

/// A shared value that turns take from and return to: either the state itself, or the number of free permits.
///
/// It stores a single waker, because only the dispatch task ever waits on it.
#[derive(Debug)]
pub(crate) struct Slot<T> {
    inside: Mutex<(T, Option<Waker>)>,
}

impl<T> Slot<T> {
    fn new(inside: T) -> Arc<Slot<T>> {
        Arc::new(Slot { inside: Mutex::new((inside, None)) })
    }

    /// Waits until `take` returns `Some`.
    async fn take<R>(&self, mut take: impl FnMut(&mut T) -> Option<R>) -> R {
        poll_fn(|cx| {
            let mut inside = lock(&self.inside);
            match take(&mut inside.0) {
                Some(taken) => Poll::Ready(taken),
                None => {
                    inside.1 = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    fn put(&self, put: impl FnOnce(&mut T)) {
        let waker = {
            let mut inside = lock(&self.inside);
            put(&mut inside.0);
            inside.1.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The source from which turns get the app's state.
pub(crate) enum StateSlot<S> {
    Exclusive(Arc<Slot<Option<S>>>),
    Concurrent { state: S, clone: fn(&S) -> S, left: Arc<Slot<usize>>, turns: usize },
}

impl<S> StateSlot<S> {
    pub(crate) fn exclusive(state: S) -> StateSlot<S> {
        StateSlot::Exclusive(Slot::new(Some(state)))
    }

    pub(crate) fn concurrent(self, turns: usize) -> StateSlot<S>
    where
        S: Clone,
    {
        let state = match self {
            StateSlot::Exclusive(place) => lock(&place.inside).0.take().expect("no turn has run yet"),
            StateSlot::Concurrent { state, .. } => state,
        };
        let turns = turns.max(1);
        StateSlot::Concurrent { state, clone: S::clone, left: Slot::new(turns), turns }
    }

    /// Waits until all concurrent turns have finished.
    pub(crate) async fn wait_for_turns(&mut self) {
        if let StateSlot::Concurrent { left, turns, .. } = self {
            left.take(|left| (*left == *turns).then_some(())).await;
        }
    }

    /// Waits until the next turn may run, and returns its state. A concurrent turn also gets a permit.
    pub(crate) async fn take(&mut self) -> (State<S>, Option<Permit>) {
        match self {
            StateSlot::Exclusive(place) => {
                let state = place.take(Option::take).await;
                (State { state: Some(state), slot: Some(place.clone()) }, None)
            }
            StateSlot::Concurrent { state, clone, left, .. } => {
                left.take(|left| left.checked_sub(1).map(|less| *left = less)).await;
                let state = State { state: Some(clone(state)), slot: None };
                (state, Some(Permit(left.clone())))
            }
        }
    }
}

/// A semaphore permit for one concurrent turn, released on drop.
pub(crate) struct Permit(Arc<Slot<usize>>);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.put(|left| *left += 1);
    }
}

/// A guard that gives a handler access to the app's state.
///
/// Unless the app is [`concurrent`](crate::closures::App::concurrent), access is exclusive, and the next turn
/// cannot start until the guard is dropped.
pub struct State<S> {
    state: Option<S>,
    slot: Option<Arc<Slot<Option<S>>>>,
}

impl<S> Deref for State<S> {
    type Target = S;

    fn deref(&self) -> &S {
        self.state.as_ref().expect("the state is only taken on drop")
    }
}

impl<S> DerefMut for State<S> {
    fn deref_mut(&mut self) -> &mut S {
        self.state.as_mut().expect("the state is only taken on drop")
    }
}

impl<S> Drop for State<S> {
    fn drop(&mut self) {
        if let Some(slot) = &self.slot {
            slot.put(|place| *place = self.state.take());
        }
    }
}

impl<S: fmt::Debug> fmt::Debug for State<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::StateSlot;
    use futures_util::FutureExt;

    #[test]
    fn exclusive_state_is_held_by_one_turn_at_a_time() {
        let mut state_slot = StateSlot::exclusive(1);
        let (mut state, permit) = state_slot.take().now_or_never().unwrap();
        assert!(permit.is_none() && state_slot.take().now_or_never().is_none());
        *state += 1;
        drop(state);
        assert_eq!(*state_slot.take().now_or_never().unwrap().0, 2);
    }

    #[test]
    fn concurrent_turns_are_limited_by_permits() {
        let mut state_slot = StateSlot::exclusive(1).concurrent(2);
        let first = state_slot.take().now_or_never().unwrap();
        let second = state_slot.take().now_or_never().unwrap();
        assert!(state_slot.take().now_or_never().is_none());
        drop(first);
        assert!(state_slot.take().now_or_never().is_some());
        assert!(state_slot.wait_for_turns().now_or_never().is_none());
        drop(second);
        assert!(state_slot.wait_for_turns().now_or_never().is_some());
    }
}
