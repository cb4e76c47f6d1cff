//! Waits for a shutdown signal.

use std::future::Future;
use std::io;

/// Returns a future that completes on Ctrl-C or, on Unix, on `SIGTERM`. Must be called inside a tokio
/// runtime.
///
/// The signal handlers are registered when this function is called, not when the future is first polled.
///
/// # Errors
///
/// The future returns an error if this was called outside of a runtime, or the signals cannot be registered.
pub fn ctrl_c() -> impl Future<Output = io::Result<()>> + Send + 'static {
    let signals = crate::Tokio::current().map_err(io::Error::from).and_then(|_| ShutdownSignals::listen());
    async move { signals?.first().await }
}

#[cfg(unix)]
struct ShutdownSignals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl ShutdownSignals {
    fn listen() -> io::Result<ShutdownSignals> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(ShutdownSignals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    async fn first(mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| {
            // Poll both signals, so that either of them wakes the task.
            let interrupt = self.interrupt.poll_recv(cx);
            let terminate = self.terminate.poll_recv(cx);
            if interrupt.is_ready() { interrupt } else { terminate }
        })
        .await;
        Ok(())
    }
}

#[cfg(windows)]
struct ShutdownSignals(tokio::signal::windows::CtrlC);

#[cfg(windows)]
impl ShutdownSignals {
    fn listen() -> io::Result<ShutdownSignals> {
        tokio::signal::windows::ctrl_c().map(ShutdownSignals)
    }

    async fn first(mut self) -> io::Result<()> {
        self.0.recv().await;
        Ok(())
    }
}
