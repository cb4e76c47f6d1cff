//! A oneshot channel. If the sender is dropped, the receiver gets `None`.

use crate::sync::lock;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

struct State<T> {
    value: Option<T>,
    waker: Option<Waker>,
    /// Whether the sender has started working on the value.
    begun: bool,
    /// Whether the value has been sent, either half has been dropped, or the receiver has given up.
    over: bool,
}

type Shared<T> = Arc<Mutex<State<T>>>;

/// The sending half.
pub(crate) struct Sender<T>(Option<Shared<T>>);

/// The receiving half. Resolves to `None` if the sender is dropped.
pub(crate) struct Receiver<T>(Option<Shared<T>>);

/// Creates a oneshot channel.
pub(crate) fn oneshot<T>() -> (Sender<T>, Receiver<T>) {
    let shared = Arc::new(Mutex::new(State { value: None, waker: None, begun: false, over: false }));
    (Sender(Some(shared.clone())), Receiver(Some(shared)))
}

/// Completes the channel, with or without a value, and wakes the receiver.
fn end<T>(shared: &Shared<T>, value: Option<T>) {
    let waker = {
        let mut state = lock(shared);
        (state.value, state.over) = (value, true);
        state.waker.take()
    };
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl<T> Sender<T> {
    pub(crate) fn send(mut self, value: T) {
        if let Some(shared) = self.0.take() {
            end(&shared, Some(value));
        }
    }

    /// Marks the work as started, after which [`Receiver::give_up`] fails. Returns `false` if the receiver
    /// has already given up or been dropped.
    pub(crate) fn begin(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| {
            let mut state = lock(shared);
            state.begun = true;
            !state.over
        })
    }

    /// Returns whether the receiver has been dropped or has given up.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| lock(shared).over)
    }
}

impl<T> Receiver<T> {
    pub(crate) fn has_begun(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| lock(shared).begun)
    }

    /// Cancels the operation unless the sender has started on it. Returns whether it was cancelled.
    pub(crate) fn give_up(&self) -> bool {
        let Some(shared) = &self.0 else { return false };
        let mut state = lock(shared);
        state.over |= !state.begun;
        !state.begun
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.iter().for_each(|shared| end(shared, None));
    }
}

impl<T> Future for Receiver<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let Some(shared) = &self.0 else { return Poll::Ready(None) };
        let value = {
            let mut state = lock(shared);
            if !state.over {
                state.waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
            state.value.take()
        };
        self.0 = None; // the sender is gone, so `drop` need not lock
        Poll::Ready(value)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.0.iter().for_each(|shared| lock(shared).over = true);
    }
}

impl<T> std::fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sender")
    }
}

impl<T> std::fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Receiver")
    }
}

#[cfg(test)]
mod tests {
    use super::oneshot;
    use futures_util::FutureExt;

    #[test]
    fn value_is_delivered_unless_either_half_is_dropped() {
        let (tx, rx) = oneshot();
        tx.send(3);
        assert_eq!(rx.now_or_never(), Some(Some(3)));
        let (tx, rx) = oneshot::<u8>();
        drop(tx);
        assert_eq!(rx.now_or_never(), Some(None));
        let (tx, mut rx) = oneshot::<u8>();
        assert_eq!((&mut rx).now_or_never(), None);
        drop(rx);
        assert!(tx.is_closed());
        let [(early, given_up), (begun, waits)] = [oneshot::<u8>(), oneshot::<u8>()];
        begun.begin();
        assert_eq!([given_up.give_up(), waits.give_up()], [true, false]);
        assert_eq!([early.is_closed(), begun.is_closed()], [true, false]);
    }
}
