//! Closes streams without losing the last written bytes.

use crate::node_core::Core;
use crate::sync::within;
use devts_rt::Stream;
use futures_io::{AsyncRead, AsyncWrite};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;

/// Spawns a task that writes the remaining bytes and closes the stream.
pub(super) fn close(core: &Core, stream: Box<dyn Stream>, rest: Vec<u8>) {
    let runtime = core.runtime.clone();
    let linger = core.leave_timeouts().linger;
    core.closing_streams.spawn(async move {
        within(&*runtime, linger, Box::pin(write_and_close(stream, rest))).await;
    });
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
