//! Puts an instance far away, by passing all its connections through proxies that delay them.

use devts::rt::{BoxFuture, Listener, Runtime, Stream, Transport};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

/// The delay in each direction.
const DELAY: Duration = Duration::from_millis(75);
/// The number of reads that can be on their way.
const IN_FLIGHT: usize = 4096;

#[derive(Debug)]
pub(crate) struct Distant(Arc<dyn Transport>);

impl Distant {
    /// Also starts the proxy for incoming connections.
    pub(crate) fn new(
        runtime: &dyn Runtime,
        advertised: SocketAddr,
        bound: SocketAddr,
    ) -> io::Result<Distant> {
        let listener = TcpListener::bind(advertised)?;
        thread::spawn(move || {
            for incoming in listener.incoming().flatten() {
                _ = TcpStream::connect(bound).and_then(|local| link(incoming, local));
            }
        });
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
            link(listener.accept()?.0, remote)?;
            Ok(stream)
        })
    }

    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.0.resolve(name)
    }
}

fn link(first: TcpStream, second: TcpStream) -> io::Result<()> {
    forward(first.try_clone()?, second.try_clone()?)?;
    forward(second, first)
}

fn forward(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = sync_channel::<(Instant, Vec<u8>)>(IN_FLIGHT);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + DELAY, buffer[..len].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        _ = chunks.iter().try_for_each(|(due, chunk)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&chunk)
        });
        _ = to.shutdown(Shutdown::Write);
    });
    Ok(())
}
