//! Streams and listeners that let a test observe or disturb the bytes of a transport.

use devts::rt::{Accepted, BoxFuture, Listener, Stream};
use devts_fixtures::forward;
use futures_util::{AsyncRead, AsyncWrite};
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// What happens to the bytes of a stream. Each stream has its own clone.
pub trait Tap: Clone + Debug + Send + Sync + Unpin + 'static {
    /// The most bytes that one read returns.
    const READ_LIMIT: usize = usize::MAX;

    /// Returns whether a listener passes on a connection that it has just accepted, instead of dropping it.
    fn accepts(&self) -> bool {
        true
    }

    /// Can fail a read or a write.
    fn before_io(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn after_read(&mut self, _: &mut [u8]) {}

    fn on_stream(&self, inner: Box<dyn Stream>) -> Box<dyn Stream> {
        Box::new(Tapped { inner, tap: self.clone() })
    }

    /// Taps all streams that a listener accepts.
    fn on_listener(&self, listening: Listening) -> Listening {
        let tap = self.clone();
        Box::pin(async { Ok(Box::new(Tapped { inner: listening.await?, tap }) as Box<dyn Listener>) })
    }
}

pub type Listening = BoxFuture<io::Result<Box<dyn Listener>>>;

#[derive(Debug)]
struct Tapped<I, T> {
    inner: I,
    tap: T,
}

impl<T: Tap> Listener for Tapped<Box<dyn Listener>, T> {
    forward!(inner: address);

    fn accept(&self) -> Pin<Box<dyn Future<Output = io::Result<Accepted>> + Send + '_>> {
        Box::pin(async move {
            loop {
                let (stream, from) = self.inner.accept().await?;
                if self.tap.accepts() {
                    return Ok((self.tap.on_stream(stream), from));
                }
            }
        })
    }
}

impl<T: Tap> AsyncRead for Tapped<Box<dyn Stream>, T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut [u8]) -> Poll<io::Result<usize>> {
        self.tap.before_io()?;
        let limit = out.len().min(T::READ_LIMIT);
        let len = ready!(Pin::new(&mut self.inner).poll_read(cx, &mut out[..limit]))?;
        self.tap.after_read(&mut out[..len]);
        Poll::Ready(Ok(len))
    }
}

impl<T: Tap> AsyncWrite for Tapped<Box<dyn Stream>, T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.tap.before_io()?;
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(cx)
    }
}
