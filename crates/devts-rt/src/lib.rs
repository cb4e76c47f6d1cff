//! The interface between devts and a runtime: tasks, time, randomness and byte streams.
//!
//! A runtime adapter implements [`Runtime`] and [`Transport`], and tests itself with [`conformance`]. devts builds all else on
//! runtime-neutral crates: channels, locks, cancellation.

pub mod conformance;
mod disk;
mod threads;

pub use disk::{Disk, File, Lock, directory, is_full, is_locked_by_this_process};
pub use threads::{Work, on_own_thread};

use futures_io::{AsyncRead, AsyncWrite};
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Once};
use std::task::Waker;
use std::time::Duration;

/// A boxed future. Boxing costs 0.2 µs a spawn.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// A runtime adapter: runs tasks, tells the time and opens streams. Each node holds one as `Arc<dyn Runtime>`.
pub trait Runtime: Send + Sync + Debug + 'static {
    /// The name in logs: `smol`, `tokio` or `sim`.
    fn name(&self) -> &'static str;
    /// Runs a future as a detached task. Works from any thread, inside or outside of a runtime.
    fn spawn(&self, future: BoxFuture<()>);
    /// Completes after this duration. The future can be created and polled on any thread. Dropping it cancels it.
    fn sleep(&self, duration: Duration) -> BoxFuture<()>;
    /// Wakes a task that could go on, once other tasks, timers and sockets have had their turn. By default at once, for executors that look at
    /// timers and sockets all the time.
    fn wake_later(&self, waker: &Waker) {
        waker.wake_by_ref();
    }
    /// The monotonic time since a fixed moment that the adapter chooses.
    fn now(&self) -> Duration;
    /// The wall time since the Unix epoch. Used for timestamps, never for waiting.
    fn wall(&self) -> Duration;
    /// Runs blocking work outside of the executor, and completes when it has run.
    ///
    /// Dropping the future does not stop the work. If the work panics, the future panics.
    fn blocking(&self, work: Box<dyn FnOnce() + Send + 'static>) -> BoxFuture<()>;
    /// Runs work that writes log lines: a logger can block, so this is no work for the executor. A simulated runtime runs it at once.
    fn logging(&self, work: Box<dyn FnOnce() + Send + 'static>) {
        drop(self.blocking(work));
    }
    /// Does the same as `blocking` for work that waits for a disk. Other blocking work must not hold it up, so an adapter with real threads uses
    /// [`on_own_thread`].
    fn blocking_disk(&self, work: Work) -> BoxFuture<()> {
        self.blocking(work)
    }
    /// Fills the buffer with random bytes.
    fn fill_random(&self, buffer: &mut [u8]) -> io::Result<()>;
    /// The transport of this runtime.
    fn transport(&self) -> Arc<dyn Transport>;
    /// Opens a directory for a node's files, and creates it if it does not exist. Blocks. By default it is one of the file system.
    fn disk(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        directory(path)
    }
    /// The path by which logs and errors refer to the directory that [`disk`](Runtime::disk) opens. By default
    /// it is the absolute path. A runtime with a virtual file system returns `path` unchanged.
    ///
    /// ```
    /// # fn log(runtime: &dyn devts_rt::Runtime) {
    /// println!("data in {}", runtime.disk_location("data".as_ref()).display());
    /// # }
    /// ```
    fn disk_location(&self, path: &Path) -> PathBuf {
        disk::absolute(path)
    }
}

/// So that an `Arc<dyn Runtime>` can be passed wherever a runtime is expected.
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
}

/// How many unsent bytes the system may buffer for a stream.
///
/// An urgent frame waits until these bytes are sent: 130 ms at 1 Mbit/s. With the system's default buffers it would wait for
/// seconds.
pub const UNSENT: u32 = 16 * 1024;

/// How many connections the system may keep until a listener accepts them, if its own limit is not lower.
///
/// Further ones are dropped, and the peer tries again after a second. The usual limit of 128 is too low when a large cluster restarts.
pub const BACKLOG: i32 = 4096;

/// Ignores an error of a socket option that only makes connections faster. The first such error is logged.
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
/// Every stream sets `TCP_NODELAY`, since Nagle's algorithm with delayed acknowledgements adds 40 ms to a request, and limits
/// the unsent bytes to [`UNSENT`] with `TCP_NOTSENT_LOWAT`. Listeners have a queue of [`BACKLOG`] connections. Systems that
/// lack these options are accepted.
pub trait Transport: Send + Sync + Debug + 'static {
    /// Listens on an address. Port 0 takes a free port.
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>>;
    /// Connects to an address. `ConnectionRefused` means that the machine is reachable, but no process listens on the port.
    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>>;
    /// Resolves a `host:port` to its current addresses.
    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>>;
}

/// An accepted stream, and the address that it comes from.
pub type Accepted = (Box<dyn Stream>, SocketAddr);

/// A bound port. Dropping it frees the port.
pub trait Listener: Send + Sync + Debug + 'static {
    /// The address on which it listens.
    fn address(&self) -> SocketAddr;
    /// Waits for the next connection. Cancel-safe: dropping the future loses no connection.
    fn accept(&self) -> Pin<Box<dyn Future<Output = io::Result<Accepted>> + Send + '_>>;
}

/// A byte stream in both directions. Dropping it closes it.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug + 'static> Stream for S {}
