//! A transport that counts the bytes that nodes write. It reads the headers of their unencrypted frames,
//! which `docs/internals/wire.md` specifies, to tell gossip from the rest.

use devts_rt::{Accepted, BoxFuture, Listener, Stream, Transport};
use futures_util::io::{AsyncRead, AsyncWrite};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

/// The frames of the membership protocol: Members, Reports, Digest and Info.
const GOSSIP: [u8; 4] = [5, 22, 23, 196];
/// The bytes of the field with a frame's length. The frame's type follows it.
const LENGTH_BYTES: usize = 4;

/// The bytes that were written during some time.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) gossip: u64,
    pub(super) other: u64,
}

/// The counters that all connections of a cluster share.
#[derive(Debug, Default)]
pub(super) struct Meter {
    gossip: AtomicU64,
    other: AtomicU64,
}

impl Meter {
    /// Returns the bytes since the last call.
    pub(super) fn take(&self) -> Sent {
        Sent { gossip: self.gossip.swap(0, Relaxed), other: self.other.swap(0, Relaxed) }
    }
}

/// A transport or a listener whose connections are counted.
#[derive(Debug)]
pub(super) struct Metered<T> {
    inner: T,
    meter: Arc<Meter>,
}

impl<T> Metered<T> {
    pub(super) fn new(inner: T, meter: Arc<Meter>) -> Metered<T> {
        Metered { inner, meter }
    }
}

impl Transport for Metered<Arc<dyn Transport>> {
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        let listening = self.inner.listen(address);
        let meter = self.meter.clone();
        Box::pin(async move { Ok(Box::new(Metered::new(listening.await?, meter)) as Box<dyn Listener>) })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let connecting = self.inner.connect(address);
        let meter = self.meter.clone();
        Box::pin(async move { Ok(count_writes(connecting.await?, meter)) })
    }

    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(name)
    }
}

impl Listener for Metered<Box<dyn Listener>> {
    fn address(&self) -> SocketAddr {
        self.inner.address()
    }

    fn accept(&self) -> Pin<Box<dyn Future<Output = io::Result<Accepted>> + Send + '_>> {
        Box::pin(async {
            let (stream, from) = self.inner.accept().await?;
            Ok((count_writes(stream, self.meter.clone()), from))
        })
    }
}

fn count_writes(stream: Box<dyn Stream>, meter: Arc<Meter>) -> Box<dyn Stream> {
    Box::new(Connection { stream, meter, frames: Frames::default() })
}

#[derive(Debug)]
struct Connection {
    stream: Box<dyn Stream>,
    meter: Arc<Meter>,
    frames: Frames,
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let Connection { stream, meter, frames } = &mut *self;
        let written = ready!(Pin::new(stream).poll_write(cx, buf))?;
        frames.count(&buf[..written], meter);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

/// Finds the frames in a stream, however its writes are split.
#[derive(Debug, Default)]
struct Frames {
    /// The bytes of a frame that is not complete yet.
    incomplete: Vec<u8>,
}

impl Frames {
    fn count(&mut self, written: &[u8], meter: &Meter) {
        self.incomplete.extend_from_slice(written);
        let mut rest = &self.incomplete[..];
        while let Some(length) = rest.first_chunk::<LENGTH_BYTES>()
            && let Some((frame, after)) =
                rest.split_at_checked(LENGTH_BYTES + u32::from_le_bytes(*length) as usize)
        {
            let counter = if GOSSIP.contains(&frame[LENGTH_BYTES]) { &meter.gossip } else { &meter.other };
            counter.fetch_add(frame.len() as u64, Relaxed);
            rest = after;
        }
        self.incomplete = rest.to_vec();
    }
}

#[cfg(test)]
mod tests {
    use super::{Frames, Meter, Sent};

    #[test]
    fn frames_are_counted_by_type_however_the_writes_are_split() {
        let members = [7, 0, 0, 0, 5, 1, 2, 0, 0, 0, 0];
        let heartbeat = [5, 0, 0, 0, 16, 0, 0, 0, 0];
        let stream = [&members[..], &heartbeat, &members].concat();
        for size in 1..=stream.len() {
            let meter = Meter::default();
            let mut frames = Frames::default();
            stream.chunks(size).for_each(|written| frames.count(written, &meter));
            assert_eq!(meter.take(), Sent { gossip: 22, other: 9 });
        }
    }
}
