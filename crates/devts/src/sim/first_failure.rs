//! Stores the first failure of a run and wakes the task that waits for it.

use super::failure::Broken;
use crate::sync::lock;
use std::future::poll_fn;
use std::sync::Mutex;
use std::task::{Poll, Waker};
use std::time::Duration;

/// A write-once cell for the first failure and its time.
#[derive(Debug, Default)]
pub(crate) struct FirstFailure(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    first: Option<(Duration, Broken)>,
    waker: Option<Waker>,
}

impl FirstFailure {
    /// Records a failure unless one is already stored. Returns `true` if this failure was the first.
    pub(crate) fn set(&self, at: Duration, broken: Broken) -> bool {
        let mut state = lock(&self.0);
        let first = state.first.is_none();
        let waker = state.waker.take();
        state.first.get_or_insert((at, broken));
        drop(state);
        waker.into_iter().for_each(Waker::wake);
        first
    }

    pub(crate) fn get(&self) -> Option<(Duration, Broken)> {
        lock(&self.0).first.clone()
    }

    /// Waits for the first failure. Only one task may wait at a time.
    pub(crate) async fn wait(&self) -> Broken {
        poll_fn(|cx| {
            let mut state = lock(&self.0);
            if let Some((_, broken)) = &state.first {
                return Poll::Ready(broken.clone());
            }
            state.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }
}
