//! Notifies systemd of the state of a `Type=notify` service, with the protocol of `sd_notify(3)`.

use std::ffi::OsStr;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const SOCKET: &str = "NOTIFY_SOCKET";

/// Longer than the default join timeout, so that a failed join fails the start of the unit.
const MAX_STARTUP: Duration = Duration::from_secs(40);

fn is_listening() -> bool {
    std::env::var_os(SOCKET).is_some()
}

/// Set once `STOPPING=1` has been sent, which a late `READY=1` must not contradict.
static IS_STOPPING: AtomicBool = AtomicBool::new(false);

pub(super) fn notify_ready() {
    if !IS_STOPPING.load(Relaxed) {
        notify("READY=1");
    }
}

pub(super) fn notify_stopping() {
    IS_STOPPING.store(true, Relaxed);
    notify("STOPPING=1");
}

/// Sends a state. Does nothing outside of systemd.
fn notify(state: &str) {
    let Some(socket) = std::env::var_os(SOCKET) else { return };
    if let Err(error) = send(&socket, state) {
        log::warn!(target: "devts", "cannot send {state} to systemd at {}: {error}", socket.display());
    }
}

/// Ends the unit's startup after [`MAX_STARTUP`], even if the process has not become ready by then.
///
/// This uses a thread, because no runtime need exist yet. A repeated `READY=1` has no effect.
#[allow(clippy::disallowed_methods, reason = "a simulated process is never started by systemd")]
pub(super) fn limit_startup() {
    if !is_listening() {
        return;
    }
    let spawned = std::thread::Builder::new().name("devts-systemd".into()).spawn(|| {
        std::thread::sleep(MAX_STARTUP);
        notify_ready();
    });
    if let Err(error) = spawned {
        log::warn!(target: "devts", "systemd will wait until this process is ready, without a limit: {error}");
    }
}

#[cfg(target_os = "linux")]
fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(Duration::from_secs(1)))?;
    sender.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(not(target_os = "linux"))]
fn send(_: &OsStr, _: &str) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
