//! Serves an axum router on any runtime. hyper reads and writes the streams that `devts::rt::Runtime` opens,
//! so nothing here names tokio or smol.

use axum::Router;
use devts::rt::{Listener, Runtime, Stream};
use futures_io::{AsyncRead, AsyncWrite};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tower_service::Service;

/// Listens on `host:port`.
pub async fn listen(runtime: &dyn Runtime, address: &str) -> devts::Result<Box<dyn Listener>> {
    let listener = async {
        let resolved = runtime.transport().resolve(address.into()).await?;
        runtime.transport().listen(*resolved.first().ok_or(io::ErrorKind::NotFound)?).await
    };
    listener.await.map_err(|error| devts::Error::msg(format!("cannot listen on {address}: {error}")))
}

/// Serves the router on every connection of the listener, each in its own task.
pub async fn serve(runtime: Arc<dyn Runtime>, listener: Box<dyn Listener>, router: Router) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => runtime.spawn(Box::pin(connection(stream, peer, router.clone()))),
            Err(error) => {
                // Usually the process has run out of file descriptors. Back off until some are closed.
                log::warn!("cannot accept: {error}");
                runtime.sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

async fn connection(stream: Box<dyn Stream>, peer: SocketAddr, router: Router) {
    let service = service_fn(move |mut request: hyper::Request<_>| {
        // The live page and `this_machine` recognize local clients by this address.
        request.extensions_mut().insert(peer);
        router.clone().call(request)
    });
    if let Err(error) = http1::Builder::new().serve_connection(Io::new(stream), service).await {
        log::debug!("a connection ended: {error}");
    }
}

/// Adapts a devts stream to hyper's I/O traits.
struct Io {
    stream: Box<dyn Stream>,
    /// An intermediate buffer. Reading directly into hyper's uninitialised buffer would need `unsafe`.
    chunk: Box<[u8]>,
}

impl Io {
    fn new(stream: Box<dyn Stream>) -> Io {
        Io { stream, chunk: vec![0; 16 << 10].into_boxed_slice() }
    }
}

impl Read for Io {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let Io { stream, chunk } = self.get_mut();
        let wanted = chunk.len().min(into.remaining());
        let count = ready!(Pin::new(stream).poll_read(cx, &mut chunk[..wanted]))?;
        into.put_slice(&chunk[..count]);
        Poll::Ready(Ok(()))
    }
}

impl Write for Io {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_close(cx)
    }
}
