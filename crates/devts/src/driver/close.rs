//! Closes streams without losing the last written bytes.

use crate::node_core::Core;
use crate::sync::within;
use devts_rt::Stream;
use futures_io::{AsyncRead, AsyncWrite};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of streams that are being closed.
#[derive(Clone, Debug, Default)]
pub(super) struct Closing(Arc<AtomicUsize>);

/// Counts a stream in [`Closing`] until it is dropped.
struct ClosingStream {
    closing: Closing,
    core: Arc<Core>,
}

impl Drop for ClosingStream {
    fn drop(&mut self) {
        self.closing.0.fetch_sub(1, Ordering::AcqRel);
        self.core.driver.wake();
    }
}

impl Closing {
    pub(super) fn count(&self) -> usize {
        self.0.load(Ordering::Acquire)
    }

    /// Spawns a task that writes the remaining bytes and closes the stream.
    pub(super) fn close(&self, core: &Arc<Core>, stream: Box<dyn Stream>, rest: Vec<u8>) {
        self.0.fetch_add(1, Ordering::AcqRel);
        let closing = ClosingStream { closing: self.clone(), core: core.clone() };
        core.tasks.spawn(async move {
            let end = Box::pin(write_and_close(stream, rest));
            within(&*closing.core.runtime, closing.core.leave_timeouts().linger, end).await;
        });
    }
}

/// Writes `rest`, shuts down the write side and reads until the peer closes. Closing with unread data would
/// reset the connection and discard what was just written.
async fn write_and_close(mut stream: Box<dyn Stream>, rest: Vec<u8>) -> io::Result<()> {
    let mut rest = rest.as_slice();
    while !rest.is_empty() {
        let written = poll_fn(|cx| Pin::new(&mut stream).poll_write(cx, rest)).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        rest = &rest[written..];
    }
    poll_fn(|cx| Pin::new(&mut stream).poll_close(cx)).await?;
    let mut scratch = [0; 1024];
    while poll_fn(|cx| Pin::new(&mut stream).poll_read(cx, &mut scratch)).await? > 0 {}
    Ok(())
}
