//! Waits for a shutdown signal.

use async_signal::{Signal, Signals};
use futures_util::StreamExt;
use std::future::Future;
use std::io;

#[cfg(unix)]
const SHUTDOWN_SIGNALS: &[Signal] = &[Signal::Int, Signal::Term];
#[cfg(not(unix))]
const SHUTDOWN_SIGNALS: &[Signal] = &[Signal::Int];

/// Returns a future that completes on Ctrl-C or, on Unix, on `SIGTERM`.
///
/// The signal handlers are registered when this function is called, not when the future is first polled.
///
/// # Errors
///
/// The future returns an error if the signals cannot be registered.
pub fn ctrl_c() -> impl Future<Output = io::Result<()>> + Send + 'static {
    let signals = Signals::new(SHUTDOWN_SIGNALS);
    async move { signals?.next().await.map_or(Ok(()), |signal| signal.map(drop)) }
}
