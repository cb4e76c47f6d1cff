//! The interface between devts and an async runtime: tasks, timers, randomness, byte streams and files.
//!
//! Applications normally use an existing adapter, such as `devts-tokio` or `devts-smol`. To support another
//! runtime, implement [`Runtime`] and [`Transport`], and test the implementation with the [`conformance`]
//! suite. Everything else that devts needs, such as channels, locks and cancellation, comes from
//! runtime-independent crates.

pub mod conformance;
mod disk;
mod threads;

pub use disk::{Disk, File, Lock, PacedWriter, Space, directory, is_full, is_locked_by_this_process};
pub use threads::{Work, on_own_thread};

use futures_io::{AsyncRead, AsyncWrite};
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once};
use std::task::Waker;
use std::time::Duration;

/// A boxed future that can be sent between threads. Boxing adds about 0.2 µs per spawn.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// An adapter for an async runtime, which provides tasks, time, networking and storage. Each node holds its
/// adapter as an `Arc<dyn Runtime>`.
pub trait Runtime: Send + Sync + Debug + 'static {
    /// Returns the name of the runtime for use in logs, such as `smol`, `tokio` or `sim`.
    fn name(&self) -> &'static str;
    /// Spawns a detached task. This must work from any thread, inside or outside the runtime.
    fn spawn(&self, future: BoxFuture<()>);
    /// Returns a future that completes after `duration`. The future can be created and polled on any thread,
    /// and dropping it cancels the timer.
    fn sleep(&self, duration: Duration) -> BoxFuture<()>;
    /// Wakes a yielding task after other tasks, timers and I/O have had a chance to run.
    ///
    /// The default implementation wakes the task immediately, which suits executors that poll timers and I/O
    /// continuously.
    fn wake_later(&self, waker: &Waker) {
        waker.wake_by_ref();
    }
    /// Returns the monotonic time elapsed since a fixed point chosen by the adapter.
    fn now(&self) -> Duration;
    /// Returns the wall-clock time since the Unix epoch. It is used for timestamps, never for timeouts.
    fn wall(&self) -> Duration;
    /// Runs blocking work outside the executor, and returns a future that completes when the work is done.
    ///
    /// Dropping the future does not stop the work. If the work panics, the future panics.
    fn blocking(&self, work: Box<dyn FnOnce() + Send + 'static>) -> BoxFuture<()>;
    /// Runs work that writes log lines. A logger may block, so the default implementation uses
    /// [`blocking`](Runtime::blocking). A simulated runtime runs the work inline.
    fn logging(&self, work: Box<dyn FnOnce() + Send + 'static>) {
        drop(self.blocking(work));
    }
    /// Like [`blocking`](Runtime::blocking), but for disk I/O.
    ///
    /// Disk I/O must not queue behind other blocking work, so an adapter with real threads should implement
    /// this with [`on_own_thread`].
    fn blocking_disk(&self, work: Work) -> BoxFuture<()> {
        self.blocking(work)
    }
    /// Fills the buffer with random bytes.
    fn fill_random(&self, buffer: &mut [u8]) -> io::Result<()>;
    /// Returns the network transport of this runtime.
    fn transport(&self) -> Arc<dyn Transport>;
    /// Opens a node's data directory, creating it if it does not exist. This method blocks. The default
    /// implementation uses the real file system.
    fn disk(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        directory(path)
    }
    /// Returns the path that logs and errors show for the directory opened by [`disk`](Runtime::disk). The
    /// default is the absolute path. A runtime with a virtual file system returns `path` unchanged.
    ///
    /// ```
    /// # fn log(runtime: &dyn devts_rt::Runtime) {
    /// println!("data in {}", runtime.disk_location("data".as_ref()).display());
    /// # }
    /// ```
    fn disk_location(&self, path: &Path) -> PathBuf {
        disk::absolute(path)
    }
    /// Returns whether `path` is an existing directory, without creating it. This method blocks.
    ///
    /// The default implementation uses the real file system, so a runtime that replaces
    /// [`disk`](Runtime::disk) should replace this method too. A simulated runtime returns `true`, because
    /// its machines have no volumes to mount.
    fn has_directory(&self, path: &Path) -> bool {
        path.is_dir()
    }
}

/// Lets an `Arc<dyn Runtime>` be passed wherever a runtime is expected.
impl<R: Runtime + ?Sized> Runtime for Arc<R> {
    fn name(&self) -> &'static str {
        (**self).name()
    }

    fn spawn(&self, future: BoxFuture<()>) {
        (**self).spawn(future);
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        (**self).sleep(duration)
    }

    fn wake_later(&self, waker: &Waker) {
        (**self).wake_later(waker);
    }

    fn now(&self) -> Duration {
        (**self).now()
    }

    fn wall(&self) -> Duration {
        (**self).wall()
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send + 'static>) -> BoxFuture<()> {
        (**self).blocking(work)
    }

    fn logging(&self, work: Box<dyn FnOnce() + Send + 'static>) {
        (**self).logging(work);
    }

    fn blocking_disk(&self, work: Work) -> BoxFuture<()> {
        (**self).blocking_disk(work)
    }

    fn fill_random(&self, buffer: &mut [u8]) -> io::Result<()> {
        (**self).fill_random(buffer)
    }

    fn transport(&self) -> Arc<dyn Transport> {
        (**self).transport()
    }

    fn disk(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        (**self).disk(path)
    }

    fn disk_location(&self, path: &Path) -> PathBuf {
        (**self).disk_location(path)
    }

    fn has_directory(&self, path: &Path) -> bool {
        (**self).has_directory(path)
    }
}

/// The maximum number of unsent bytes that the OS may buffer for a stream (`TCP_NOTSENT_LOWAT`).
///
/// An urgent frame has to wait behind these bytes, which takes 130 ms at 1 Mbit/s. With the default socket
/// buffers it would wait for seconds.
pub const UNSENT: u32 = 16 * 1024;

/// The listen backlog: how many connections may wait to be accepted. The OS may impose a lower limit.
///
/// Connection attempts beyond the backlog are dropped, and the peer retries after a second. The usual backlog
/// of 128 is too small when a large cluster restarts.
pub const BACKLOG: i32 = 4096;

/// The [`Transport::refusal_delay`] of this operating system.
pub const REFUSAL_DELAY: Duration = if cfg!(windows) { Duration::from_secs(2) } else { Duration::ZERO };

/// Ignores a failure to set a socket option that only affects performance. The first failure in the process
/// is logged at debug level.
pub fn optional(option: &str, set: io::Result<()>) {
    static LOGGED: Once = Once::new();
    if let Err(error) = set {
        LOGGED.call_once(|| {
            log::debug!(target: "devts::transport", "cannot set {option}: {error}; connections work without it");
        });
    }
}

/// Opens byte streams, listens for them, and resolves names.
///
/// Streams should set `TCP_NODELAY`, because Nagle's algorithm combined with delayed ACKs adds 40 ms to a
/// request. They should also set `TCP_NOTSENT_LOWAT` to [`UNSENT`], and listeners should use a backlog of
/// [`BACKLOG`]. It is not an error if the OS does not support one of these options.
pub trait Transport: Send + Sync + Debug + 'static {
    /// Binds a listener to `address`. If the port is 0, a free port is assigned.
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>>;
    /// Connects to an address. `ConnectionRefused` means that the machine is reachable, but no process
    /// listens on the port.
    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>>;
    /// Returns how long [`connect`](Transport::connect) may take to report a refusal that has arrived.
    /// Windows retries for 2 s, so a transport that uses the network of the OS returns [`REFUSAL_DELAY`]. The
    /// default is zero.
    ///
    /// devts adds this time to its connect timeout. It does not wait that long for an address of its own
    /// machine, where only a refusal can explain the delay. So return zero if `connect` waits for more than
    /// the TCP handshake, as with a proxy.
    fn refusal_delay(&self) -> Duration {
        Duration::ZERO
    }
    /// Resolves a `host:port` to its current addresses.
    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>>;
    /// Returns the local IP address that a connection to `peer` would come from, without contacting `peer`.
    /// This method must not block.
    ///
    /// A node needs it to advertise `auto`, and to recognize the addresses of its own machine. The default
    /// implementation returns `Unsupported`. A transport that uses the network of the OS can call
    /// [`local_ip_towards`].
    fn local_ip(&self, peer: SocketAddr) -> io::Result<IpAddr> {
        let text = format!("this transport cannot find the local address that leads to {peer}");
        Err(io::Error::new(io::ErrorKind::Unsupported, text))
    }
    /// In a simulation, returns the flag that is set once a cluster on this network has stored data. Until
    /// then, nodes need no `devts init`. Not part of the public API.
    #[doc(hidden)]
    fn has_simulated_cluster(&self) -> Option<Arc<AtomicBool>> {
        None
    }
}

/// Implements [`Transport::local_ip`] with the routing table of the OS.
///
/// Connecting a UDP socket selects a route and a source address, but sends no packet.
///
/// # Errors
///
/// Fails if the host has no route to `peer`, or does not support its address family.
pub fn local_ip_towards(peer: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

/// Opens the non-blocking socket for [`Transport::listen`] on the network of the OS.
#[doc(hidden)]
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
    if cfg!(unix) {
        // A restart needs this. On Windows it does not, and the option would let two listeners share a port.
        socket.set_reuse_address(true)?;
    } else if address.is_ipv6() {
        socket.set_only_v6(false)?; // the default of the other systems
    }
    socket.bind(&address.into())?;
    // Windows limits any number to 200, except for `SOMAXCONN`, which lets it choose.
    socket.listen(if cfg!(windows) { i32::MAX } else { BACKLOG })?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// An accepted stream and the address of its peer.
pub type Accepted = (Box<dyn Stream>, SocketAddr);

/// A listening socket. Dropping it releases the port.
pub trait Listener: Send + Sync + Debug + 'static {
    /// Returns the local address of the listener.
    fn address(&self) -> SocketAddr;
    /// Waits for the next incoming connection.
    ///
    /// # Cancel safety
    ///
    /// Implementations must be cancel safe: dropping the future must not lose a connection.
    fn accept(&self) -> Pin<Box<dyn Future<Output = io::Result<Accepted>> + Send + '_>>;
}

/// A bidirectional byte stream. Dropping the stream closes it.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug + 'static> Stream for S {}
