//! Implements the `Transport`, `Listener` and `Stream` traits for a simulated machine.

use crate::MachineId;
use crate::machine::Machine;
use crate::shared::{Shared, State, ip_of};
use devts_rt::{Accepted, BoxFuture, Listener, Runtime, Stream, Transport};
use futures_io::{AsyncRead, AsyncWrite};
use std::fmt;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};

/// The transport of a simulated machine.
#[derive(Clone, Debug)]
pub(crate) struct SimTransport {
    pub(crate) machine: Machine,
}

impl SimTransport {
    /// Calls `act` with the world's state, or returns an error if the machine has crashed.
    fn act<R>(&self, act: impl FnOnce(&mut State) -> io::Result<R>) -> io::Result<R> {
        let Machine { id, life, shared, .. } = &self.machine;
        shared.check_thread("the network was used", Some(*id));
        shared.with(|state| {
            if !state.is_running(*id, *life) {
                return Err(io::Error::new(io::ErrorKind::NetworkDown, "the simulated machine is down"));
            }
            act(state)
        })
    }
}

impl Transport for SimTransport {
    fn has_simulated_cluster(&self) -> Option<Arc<AtomicBool>> {
        Some(self.machine.shared.with(|state| state.has_cluster.clone()))
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        let this = self.clone();
        Box::pin(async move {
            let id = this.machine.id;
            let life = this.machine.life;
            let address = this.act(|state| state.listen(id, life, address))?;
            Ok(Box::new(SimListener { shared: this.machine.shared, life, address }) as Box<dyn Listener>)
        })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let this = self.clone();
        Box::pin(async move {
            let id = this.machine.id;
            let life = this.machine.life;
            let dial = this.act(|state| Ok(state.dial(id, life, address)))?;
            let dialling = DialGuard { shared: this.machine.shared.clone(), dial };
            let shared = &this.machine.shared;
            let conn = poll_fn(|cx| shared.with(|state| state.poll_dial(dial, cx.waker()))).await?;
            drop(dialling);
            Ok(Box::new(SimStream { shared: shared.clone(), conn, end: 0 }) as Box<dyn Stream>)
        })
    }

    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        let this = self.clone();
        Box::pin(async move {
            if let Ok(address) = name.parse() {
                return Ok(vec![address]);
            }
            let nothing = |why: &str| io::Error::new(io::ErrorKind::NotFound, format!("{name:?}: {why}"));
            let (host, port) =
                name.rsplit_once(':').ok_or_else(|| nothing("the port is missing: write `name:port`"))?;
            let port: u16 = port.parse().map_err(|_| nothing("the port is missing: write `name:port`"))?;
            let time = this.act(|state| Ok(state.settings.lookup))?;
            if !time.is_zero() {
                this.machine.sleep(time).await;
            }
            let addresses = this.act(|state| Ok(state.resolve(host, this.machine.id())))?;
            match addresses {
                Some(ips) => Ok(ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()),
                None => Err(nothing("no machine of this simulation has this name")),
            }
        })
    }

    fn local_ip(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Ok(self.machine.ip())
    }
}

impl State {
    /// Resolves a host name, trying names registered with `World::set_name`, then `localhost`, then machine
    /// names.
    fn resolve(&self, host: &str, asker: MachineId) -> Option<Vec<IpAddr>> {
        if let Some(ips) = self.net.names.get(&host.to_ascii_lowercase()) {
            return Some(ips.clone());
        }
        if host.eq_ignore_ascii_case("localhost") {
            return Some(vec![ip_of(asker.0)]);
        }
        let machine = self.machines.iter().position(|machine| machine.name.eq_ignore_ascii_case(host))?;
        Some(vec![ip_of(machine)])
    }
}

/// A guard that cancels a connection attempt when dropped.
struct DialGuard {
    shared: Arc<Shared>,
    dial: u32,
}

impl Drop for DialGuard {
    fn drop(&mut self) {
        self.shared.with(|state| state.drop_dial(self.dial));
    }
}

#[derive(Debug)]
struct SimListener {
    shared: Arc<Shared>,
    life: u32,
    address: SocketAddr,
}

impl Listener for SimListener {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn accept(&self) -> Pin<Box<dyn Future<Output = io::Result<Accepted>> + Send + '_>> {
        Box::pin(poll_fn(|cx| {
            let polled = self.shared.with(|state| state.accept(self.address, self.life, cx.waker()));
            polled.map_ok(|(conn, from)| {
                let stream = SimStream { shared: self.shared.clone(), conn, end: 1 };
                (Box::new(stream) as Box<dyn Stream>, from)
            })
        }))
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        self.shared.with(|state| state.unlisten(self.address, self.life));
    }
}

/// One endpoint of a connection.
struct SimStream {
    shared: Arc<Shared>,
    conn: u32,
    end: u8,
}

impl fmt::Debug for SimStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimStream({}, {})", self.conn, self.end)
    }
}

impl AsyncRead for SimStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut [u8]) -> Poll<io::Result<usize>> {
        self.shared.check_thread("a stream was read", None);
        self.shared.with(|state| state.read(self.conn, self.end, out, cx.waker()))
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.shared.check_thread("a stream was written", None);
        self.shared.with(|state| state.write(self.conn, self.end, parts, cx.waker()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shared.with(|state| state.close(self.conn, self.end));
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.shared.with(|state| state.close_socket(self.conn, self.end));
    }
}
