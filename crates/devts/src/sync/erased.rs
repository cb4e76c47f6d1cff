//! [`ErasedFuture`], which keeps the code of a future in the crate that defines it.

use std::fmt;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};

/// A boxed future that is `Send`, `Sync`, `Unpin` and unwind safe.
///
/// The body of an `async fn` is compiled in every crate that polls it, together with everything that it
/// awaits. A function that returns this type is compiled only in its own crate, if it is not generic and is
/// marked `#[inline(never)]`.
///
/// Awaiting a plain `Pin<Box<dyn Future + Send>>` would make the future of a public function `!Sync`. The
/// mutex prevents that, and is never locked.
pub struct ErasedFuture<'a, T>(Mutex<Pin<Box<dyn Future<Output = T> + Send + 'a>>>);

impl<'a, T> ErasedFuture<'a, T> {
    /// Boxes the future.
    pub fn new(future: impl Future<Output = T> + Send + 'a) -> ErasedFuture<'a, T> {
        ErasedFuture(Mutex::new(Box::pin(future)))
    }
}

impl<T> Future for ErasedFuture<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut().poll(cx)
    }
}

impl<T> fmt::Debug for ErasedFuture<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ErasedFuture")
    }
}
