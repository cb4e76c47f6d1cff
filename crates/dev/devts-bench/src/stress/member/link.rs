//! Limits the bandwidth of this process, by passing all its connections through a proxy.

use super::costs;
use crate::stress::protocol::Part;
use devts_rt::{BoxFuture, Listener, Stream, Transport};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

/// One direction of the link, which all connections share. It holds the time at which it becomes idle.
struct Direction(Mutex<Option<Instant>>);

static INBOUND: Direction = Direction(Mutex::new(None));
static OUTBOUND: Direction = Direction(Mutex::new(None));

impl Direction {
    /// Queues bytes behind those of all connections, and returns when they arrive.
    fn reserve(&self, bytes: usize) -> Instant {
        let mut idle_at = self.0.lock().expect("no thread panics with the lock");
        let now = Instant::now();
        let start = idle_at.unwrap_or(now).max(now);
        *idle_at.insert(start + costs::get(Part::LinkByte) * bytes as u32)
    }
}

#[derive(Debug)]
pub(super) struct SlowLink(Arc<dyn Transport>);

impl SlowLink {
    /// Also starts the proxy for incoming connections.
    pub(super) fn new(
        inner: Arc<dyn Transport>,
        advertised: SocketAddr,
        bound: SocketAddr,
    ) -> io::Result<SlowLink> {
        let listener = TcpListener::bind(advertised)?;
        thread::spawn(move || {
            for remote in listener.incoming().flatten() {
                _ = TcpStream::connect(bound).and_then(|local| relay(local, remote));
            }
        });
        Ok(SlowLink(inner))
    }
}

impl Transport for SlowLink {
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let transport = self.0.clone();
        Box::pin(async move {
            let remote = TcpStream::connect(address)?; // on loopback, this does not block
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            let stream = transport.connect(listener.local_addr()?).await?;
            relay(listener.accept()?.0, remote)?;
            Ok(stream)
        })
    }

    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.0.resolve(name)
    }
}

fn relay(local: TcpStream, remote: TcpStream) -> io::Result<()> {
    forward(local.try_clone()?, remote.try_clone()?, &OUTBOUND)?;
    forward(remote, local, &INBOUND)
}

fn forward(mut from: TcpStream, mut to: TcpStream, direction: &'static Direction) -> io::Result<()> {
    to.set_nodelay(true)?;
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            thread::sleep(direction.reserve(len).saturating_duration_since(Instant::now()));
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        _ = to.shutdown(Shutdown::Write);
    });
    Ok(())
}
