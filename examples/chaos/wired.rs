//! A runtime wrapper that routes all connections through the relay in [`network`](crate::network) and
//! delegates everything else to the real runtime.

use crate::network::{HEADER_LEN, READY};
use devts::rt::{BoxFuture, Listener, Runtime, Stream, Transport};
use futures_io::{AsyncRead, AsyncWrite};
use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Wired {
    runtime: Arc<dyn Runtime>,
    relay: SocketAddr,
    node: u8,
}

impl Wired {
    pub(crate) fn new(runtime: Arc<dyn Runtime>, relay: u16, node: u8) -> Wired {
        Wired { runtime, relay: (Ipv4Addr::LOCALHOST, relay).into(), node }
    }

    async fn dial(self, port: u16, listen_port: u16) -> io::Result<Box<dyn Stream>> {
        let mut stream = self.runtime.transport().connect(self.relay).await?;
        let ([a, b], [c, d]) = (port.to_be_bytes(), listen_port.to_be_bytes());
        let header: [u8; HEADER_LEN] = [self.node, a, b, c, d];
        let written = poll_fn(|cx| Pin::new(&mut stream).poll_write(cx, &header)).await?;
        let mut response = [0; READY.len()];
        let read = poll_fn(|cx| Pin::new(&mut stream).poll_read(cx, &mut response)).await?;
        let is_open = written == HEADER_LEN && read == READY.len();
        if is_open { Ok(stream) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
    }
}

impl Transport for Wired {
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        let this = self.clone();
        Box::pin(async move {
            let listener = this.runtime.transport().listen(address).await?;
            this.dial(0, listener.address().port()).await?;
            Ok(listener)
        })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        Box::pin(self.clone().dial(address.port(), 0))
    }

    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.runtime.transport().resolve(name)
    }
}

impl Runtime for Wired {
    fn name(&self) -> &'static str {
        self.runtime.name()
    }

    fn spawn(&self, future: BoxFuture<()>) {
        self.runtime.spawn(future);
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.runtime.sleep(duration)
    }

    fn now(&self) -> Duration {
        self.runtime.now()
    }

    fn wall(&self) -> Duration {
        self.runtime.wall()
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send + 'static>) -> BoxFuture<()> {
        self.runtime.blocking(work)
    }

    fn fill_random(&self, buffer: &mut [u8]) -> io::Result<()> {
        self.runtime.fill_random(buffer)
    }

    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.clone())
    }
}
