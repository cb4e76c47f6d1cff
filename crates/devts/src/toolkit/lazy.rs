//! The common part of the futures that send several requests.

use crate::api::request::RequestError;
use devts_rt::BoxFuture;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};

type Running<T> = BoxFuture<Result<T, RequestError>>;

/// An operation whose settings can change until it is first polled.
pub(super) struct Lazy<S, E, T> {
    pub(super) settings: S,
    event: Option<E>,
    /// The mutex is never locked. It only makes the future `Sync`.
    running: Mutex<Option<Running<T>>>,
}

/// The event is never pinned.
impl<S, E, T> Unpin for Lazy<S, E, T> {}

impl<S: Clone, E, T> Lazy<S, E, T> {
    pub(super) fn new(settings: S, event: E) -> Lazy<S, E, T> {
        Lazy { settings, event: Some(event), running: Mutex::default() }
    }

    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        start: fn(S, E) -> Running<T>,
    ) -> Poll<Result<T, RequestError>> {
        let running = self.running.get_mut().unwrap_or_else(PoisonError::into_inner);
        let start = || start(self.settings.clone(), self.event.take().expect("only the first poll starts"));
        running.get_or_insert_with(start).as_mut().poll(cx)
    }
}
