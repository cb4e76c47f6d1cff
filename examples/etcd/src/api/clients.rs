//! Accepts the connections of clients, within the limits of [`Connections`].

use devts::Tokio;
use devts_example_server::connections::{Connections, Phase, Slot};
use futures_util::{Stream, stream};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::server::Connected;

/// The size of the preface with which a client starts HTTP/2.
const PREFACE_BYTES: usize = 24;

pub(super) fn accept(listener: TcpListener) -> devts::Result<impl Stream<Item = io::Result<Client>>> {
    let connections = Connections::new(Arc::new(Tokio::current()?));
    Ok(stream::unfold((listener, connections), |(listener, connections)| async {
        let client = next_client(&listener, &connections).await;
        Some((Ok(client), (listener, connections)))
    }))
}

async fn next_client(listener: &TcpListener, connections: &Connections) -> Client {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                let Some(slot) = connections.admit().await else { continue };
                _ = socket.set_nodelay(true); // fails only if the client has already left
                return Client { socket, slot, missing_preface: PREFACE_BYTES };
            }
            Err(error) => {
                log::warn!("cannot accept a connection: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// A connection that fails once its slot is closed.
pub(super) struct Client {
    socket: TcpStream,
    slot: Arc<Slot>,
    missing_preface: usize,
}

impl Connected for Client {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.slot.check(cx)?;
        let before = into.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, into))?;
        self.missing_preface = self.missing_preface.saturating_sub(into.filled().len() - before);
        if self.missing_preface == 0 {
            self.slot.enter(Phase::Busy); // from here on, the pings of HTTP/2 find a silent client
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Client {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Client { socket, slot, .. } = self.get_mut();
        slot.check(cx)?;
        slot.after_write(Pin::new(socket).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
