//! Puts an instance far away, by passing all its connections through proxies that delay them.

use devts::rt::{BoxFuture, Listener, Runtime, Stream, Transport};
use devts_harness::proxy;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// The delay in each direction.
const DELAY: Duration = Duration::from_millis(75);

#[derive(Debug)]
pub(crate) struct Distant(Arc<dyn Transport>);

impl Distant {
    /// Also starts the proxy for incoming connections.
    pub(crate) fn new(
        runtime: &dyn Runtime,
        advertised: SocketAddr,
        bound: SocketAddr,
    ) -> io::Result<Distant> {
        proxy::listen(advertised, bound, DELAY)?;
        Ok(Distant(runtime.transport()))
    }
}

impl Transport for Distant {
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let transport = self.0.clone();
        Box::pin(async move {
            let remote = TcpStream::connect(address)?; // on loopback, this does not block
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            let stream = transport.connect(listener.local_addr()?).await?;
            proxy::link(listener.accept()?.0, remote, DELAY)?;
            Ok(stream)
        })
    }

    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.0.resolve(name)
    }
}
