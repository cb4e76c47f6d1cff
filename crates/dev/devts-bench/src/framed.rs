//! Implements length-prefixed postcard framing for the baseline. Like tuned hand-written code, it buffers
//! many events per read and write.

use crate::Result;
use devts_rt::Stream;
use futures_util::{AsyncReadExt, AsyncWrite};
use serde::{Serialize, de::DeserializeOwned};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// The size of the write buffer. With 64 KiB, 4 KiB events would cost a third more.
const WRITE: usize = 256 << 10;
/// The size of the read buffer.
const READ: usize = 512 << 10;
/// The size of the length prefix.
const PREFIX: usize = 4;

/// Encodes events into a buffer, and flushes the buffer when it is full.
#[derive(Debug)]
pub(crate) struct Writer {
    buffer: Vec<u8>,
    end: usize,
    /// The number of bytes that each stream has accepted.
    written: Vec<usize>,
}

impl Writer {
    pub(crate) fn new() -> Writer {
        Writer { buffer: vec![0; WRITE], end: 0, written: Vec::new() }
    }

    #[inline]
    pub(crate) async fn put<T: Serialize>(&mut self, streams: &mut [Box<dyn Stream>], value: &T) -> Result {
        while !self.encode(value)? {
            self.flush(streams).await?;
        }
        Ok(())
    }

    /// Encodes a value. Returns `false` if it does not fit into the rest of the buffer.
    #[inline]
    fn encode<T: Serialize>(&mut self, value: &T) -> Result<bool> {
        let Some((prefix, body)) = self.buffer[self.end..].split_at_mut_checked(PREFIX) else {
            return Ok(false);
        };
        match postcard::to_slice(value, body) {
            Ok(body) => {
                prefix.copy_from_slice(&u32::try_from(body.len())?.to_le_bytes());
                self.end += PREFIX + body.len();
                Ok(true)
            }
            Err(postcard::SerializerError::PushError(_)) => {
                if self.end == 0 {
                    self.buffer.resize(2 * self.buffer.len(), 0);
                }
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Writes the buffer to all streams in parallel, and waits for the slowest.
    pub(crate) async fn flush(&mut self, streams: &mut [Box<dyn Stream>]) -> Result {
        let Writer { buffer, end, written } = self;
        written.clear();
        written.resize(streams.len(), 0);
        poll_fn(|cx| {
            let mut all = true;
            for (stream, written) in streams.iter_mut().zip(&mut *written) {
                all &= poll_write_all(stream, &buffer[..*end], written, cx)?.is_ready();
            }
            if all { Poll::Ready(io::Result::Ok(())) } else { Poll::Pending }
        })
        .await?;
        *end = 0;
        Ok(())
    }
}

/// Writes as much as the stream accepts, and returns `Ready` once all bytes are written.
fn poll_write_all(
    stream: &mut Box<dyn Stream>,
    bytes: &[u8],
    written: &mut usize,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while *written < bytes.len() {
        match ready!(Pin::new(&mut *stream).poll_write(cx, &bytes[*written..]))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            more => *written += more,
        }
    }
    Poll::Ready(Ok(()))
}

/// Reads a stream into a buffer and decodes values from it.
#[derive(Debug)]
pub(crate) struct Reader {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl Reader {
    pub(crate) fn new() -> Reader {
        Reader { buffer: vec![0; READ], start: 0, end: 0 }
    }

    /// Returns the next value, or `None` at the end of the stream.
    #[inline]
    pub(crate) async fn next<T: DeserializeOwned>(
        &mut self,
        stream: &mut Box<dyn Stream>,
    ) -> Result<Option<T>> {
        loop {
            if let Some(value) = self.decode()? {
                return Ok(Some(value));
            }
            if !self.fill(stream).await? {
                return Ok(None);
            }
        }
    }

    /// Returns whether a complete value is already buffered.
    #[inline]
    pub(crate) fn has_next(&self) -> bool {
        self.body().is_some()
    }

    #[inline]
    fn decode<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        let Some(body) = self.body() else { return Ok(None) };
        let len = body.len();
        let value = postcard::from_bytes(body)?;
        self.start += PREFIX + len;
        Ok(Some(value))
    }

    #[inline]
    fn body(&self) -> Option<&[u8]> {
        let (prefix, rest) = self.buffer[self.start..self.end].split_first_chunk::<PREFIX>()?;
        rest.get(..u32::from_le_bytes(*prefix) as usize)
    }

    async fn fill(&mut self, stream: &mut Box<dyn Stream>) -> Result<bool> {
        self.buffer.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        let read = stream.read(&mut self.buffer[self.end..]).await?;
        self.end += read;
        Ok(read > 0)
    }
}
