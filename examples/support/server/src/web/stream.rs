//! `Io`: adapts a devts stream to hyper's I/O traits, and fails once its slot is closed.

use crate::connections::Slot;
use devts::rt::Stream;
use futures_io::{AsyncRead, AsyncWrite};
use hyper::rt::{Read, ReadBufCursor, Write};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

pub(super) struct Io {
    stream: Box<dyn Stream>,
    slot: Arc<Slot>,
    /// An intermediate buffer. Reading directly into hyper's uninitialised buffer would need `unsafe`.
    chunk: Box<[u8]>,
}

impl Io {
    pub(super) fn new(stream: Box<dyn Stream>, slot: Arc<Slot>) -> Io {
        Io { stream, slot, chunk: vec![0; 16 << 10].into_boxed_slice() }
    }
}

impl Read for Io {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let Io { stream, slot, chunk } = self.get_mut();
        slot.check(cx)?;
        let wanted = chunk.len().min(into.remaining());
        let count = ready!(Pin::new(stream).poll_read(cx, &mut chunk[..wanted]))?;
        into.put_slice(&chunk[..count]);
        Poll::Ready(Ok(()))
    }
}

impl Write for Io {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Io { stream, slot, .. } = self.get_mut();
        slot.check(cx)?;
        slot.after_write(Pin::new(stream).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_close(cx)
    }
}
