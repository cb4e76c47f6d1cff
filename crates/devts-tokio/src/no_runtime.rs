//! Checks that a runtime has the drivers that a node needs.

use crate::enter::within;
use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use tokio::runtime::{Handle, is_rt_shutdown_err};

/// The error returned when there is no tokio runtime, or the runtime cannot run a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NoRuntime {
    /// The requirement that is not met.
    pub missing: Missing,
}

/// The reason why a node cannot run on tokio.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Missing {
    /// The caller is outside of any tokio runtime.
    Context,
    /// The runtime was built without `enable_time`.
    TimeDriver,
    /// The runtime was built without `enable_io`.
    IoDriver,
    /// The runtime has shut down or is shutting down.
    Life,
}

impl fmt::Display for NoRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.missing {
            Missing::Context => {
                "not called inside a tokio runtime: call it from `#[tokio::main]` or a task, or pass a runtime with \
                 `Tokio::from_handle(runtime.handle().clone())`"
            }
            Missing::TimeDriver => {
                "timers are disabled on this tokio runtime: build it with `Builder::enable_all()` or `enable_time()`"
            }
            Missing::IoDriver => {
                "I/O is disabled on this tokio runtime: build it with `Builder::enable_all()` or `enable_io()`"
            }
            Missing::Life => "this tokio runtime has shut down: start the node while its runtime is still running",
        })
    }
}

impl std::error::Error for NoRuntime {}

impl From<NoRuntime> for io::Error {
    fn from(error: NoRuntime) -> Self {
        io::Error::other(error)
    }
}

/// Checks the drivers by creating a timer and a socket. Tokio panics if the corresponding driver is missing.
pub(crate) fn probe(handle: &Handle) -> Result<(), NoRuntime> {
    let missing = |missing| NoRuntime { missing };
    let timer = || drop(tokio::time::sleep(Duration::ZERO));
    catch_unwind(AssertUnwindSafe(|| within(handle, timer))).map_err(|_| missing(Missing::TimeDriver))?;
    let made =
        catch_unwind(AssertUnwindSafe(|| within(handle, socket))).map_err(|_| missing(Missing::IoDriver))?;
    match made {
        Err(error) if is_rt_shutdown_err(&error) => Err(missing(Missing::Life)),
        // Other errors, such as too many open files, show that the driver exists.
        _ => Ok(()),
    }
}

/// Creates a socket without binding a port.
#[cfg(unix)]
fn socket() -> io::Result<()> {
    tokio::net::UnixDatagram::unbound().map(drop)
}

#[cfg(not(unix))]
fn socket() -> io::Result<()> {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0")?;
    socket.set_nonblocking(true)?;
    tokio::net::UdpSocket::from_std(socket).map(drop)
}
