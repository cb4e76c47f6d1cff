//! [`ByteStream`], which adapts a channel to the I/O traits of both runtimes.

use super::{Channel, ChannelError};
use crate::message::bytes::Bytes;
use futures_io::{AsyncRead, AsyncWrite};
use serde::{Serialize, Serializer};
use std::fmt;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// The most bytes that one write takes.
const MAX_WRITE: usize = 64 << 10;

impl Channel<Bytes, Bytes> {
    /// Turns this end into a stream of bytes, for `copy`, compression and other code that expects `AsyncRead`
    /// or `AsyncWrite`. The other end may be a [`ByteStream`] too, or remain a channel.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
    /// # #[event("upload")] struct Upload;
    /// use devts::{Cluster, NodeId, Result};
    /// use futures_util::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, copy};
    ///
    /// async fn upload(node: &Cluster, to: NodeId, file: impl AsyncRead) -> Result<String> {
    ///     let mut stream = node.open(to, Upload).await?.into_byte_stream();
    ///     copy(file, &mut stream).await?;
    ///     stream.close().await?;
    ///     let mut receipt = String::new();
    ///     stream.read_to_string(&mut receipt).await?;
    ///     Ok(receipt)
    /// }
    /// ```
    pub fn into_byte_stream(self) -> ByteStream {
        ByteStream { channel: self, unread: bytes::Bytes::new(), failure: None, writer: None }
    }
}

/// One end of a channel as a stream of bytes. Created by [`Channel::into_byte_stream`].
///
/// It implements `AsyncRead` and `AsyncWrite` of `futures-io`, which smol uses, and those of tokio with the
/// feature `tokio`. Each write is one message, so wrap the stream in a `BufWriter` for many small writes.
///
/// **End your writes with `close`,** which tokio calls `shutdown`. Only then does the reader see the end of
/// the stream. If the writer is dropped instead, the reader gets all bytes and then `ConnectionReset`, so
/// that it cannot mistake an interrupted transfer for a complete one.
///
/// Neither `flush` nor `close` waits for the reader. To know that the bytes have arrived, read a response.
/// Each [`io::Error`] contains a [`ChannelError`]. Use the stream in a task: in a handler, a write fails
/// instead of waiting once the window is full.
pub struct ByteStream {
    channel: Channel<Bytes, Bytes>,
    /// The rest of the last message.
    unread: bytes::Bytes,
    /// A read that has failed keeps failing. Skipping an undecodable message would leave a hole in the
    /// stream.
    failure: Option<ChannelError>,
    /// The key of the writer's waker, which is freed with the channel.
    writer: Option<u64>,
}

impl ByteStream {
    /// Takes up to `max` bytes, or none at the end of the stream.
    fn poll_take(&mut self, cx: &mut Context<'_>, max: usize) -> Poll<io::Result<bytes::Bytes>> {
        while self.unread.is_empty() && max > 0 {
            if let Some(error) = &self.failure {
                return Poll::Ready(Err(io_error(error.clone())));
            }
            match ready!(self.channel.poll_recv(cx)) {
                Ok(Some(message)) => self.unread = message.into(),
                Ok(None) => break,
                Err(error) => self.failure = Some(error),
            }
        }
        Poll::Ready(Ok(self.unread.split_to(self.unread.len().min(max))))
    }
}

/// Has the encoding of [`Bytes`], so that a write goes to the outbox without an intermediate copy.
struct BorrowedBytes<'a>(&'a [u8]);

impl Serialize for BorrowedBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

fn io_error(error: ChannelError) -> io::Error {
    let kind = match error {
        ChannelError::PeerGone { .. } => ErrorKind::ConnectionReset,
        ChannelError::NoHandler { .. } | ChannelError::Busy { .. } => ErrorKind::ConnectionRefused,
        ChannelError::Stopped => ErrorKind::ConnectionAborted,
        ChannelError::Closed => ErrorKind::BrokenPipe,
        ChannelError::Decode { .. } => ErrorKind::InvalidData,
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

impl AsyncRead for ByteStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut [u8]) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.poll_take(cx, out.len()))?;
        out[..bytes.len()].copy_from_slice(&bytes);
        Poll::Ready(Ok(bytes.len()))
    }
}

impl AsyncWrite for ByteStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let ByteStream { channel, writer, .. } = &mut *self;
        ready!(channel.end.poll_capacity((writer, cx.waker()))).map_err(io_error)?;
        // Half of the limit leaves space for the length prefix.
        let len = bytes.len().min(MAX_WRITE).min(channel.end.core.config.engine.max_message.div_ceil(2));
        channel.queue(&BorrowedBytes(&bytes[..len])).map_err(io_error)?;
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.channel.end.core.driver.release();
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.channel.end.close().map_err(io_error))
    }
}

#[cfg(feature = "tokio")]
impl tokio::io::AsyncRead for ByteStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut tokio::io::ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_take(cx, out.remaining()).map_ok(|bytes| out.put_slice(&bytes))
    }
}

#[cfg(feature = "tokio")]
impl tokio::io::AsyncWrite for ByteStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(self, cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(self, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_close(self, cx)
    }
}

impl fmt::Debug for ByteStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ByteStream {{ peer: {} }}", self.channel.peer())
    }
}
