//! Reserves TCP ports for child processes, against all other users of this crate on the host.

use crate::{Error, Result};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Below the ephemeral range, so that no outgoing connection takes a port while its instance restarts.
const PORTS: Range<usize> = 10_000..30_000;

/// The locks of the reserved ports, which stay open until the process exits.
static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns a free port. No other call, in any process, returns it until this process exits.
pub fn free_port() -> Result<u16> {
    free_ports(1)
}

/// Like [`free_port`], but reserves `count` consecutive ports and returns the first.
pub fn free_ports(count: usize) -> Result<u16> {
    let mut reserved = RESERVED.lock().expect("no holder panics");
    // Processes start at different ports, because orphans of a killed test may still dial the old ones.
    let offset = std::process::id() as usize * 101 + reserved.len();
    let candidates = (0..PORTS.len()).map(|step| PORTS.start + (offset + step) % PORTS.len());
    for first in candidates.filter(|first| first + count <= PORTS.end) {
        let locks: Option<Vec<_>> = (first..first + count).map(|port| lock(port as u16)).collect();
        if let Some(locks) = locks {
            reserved.extend(locks);
            return Ok(first as u16);
        }
    }
    Err(Error(format!("cannot reserve {count} consecutive ports in {PORTS:?}: check `ulimit -n`")))
}

/// Reserves a specific port, for a program that derives one port from another. Returns whether it was free.
pub fn reserve_port(port: u16) -> bool {
    let mut reserved = RESERVED.lock().expect("no holder panics");
    lock(port).map(|lock| reserved.push(lock)).is_some()
}

/// Locks a TCP port by binding the UDP port with the same number. The TCP port itself looks free whenever its
/// instance is down.
fn lock(port: u16) -> Option<UdpSocket> {
    let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    drop(TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).ok()?);
    // A child that another thread is spawning inherits that listener, and keeps it open until its `exec`.
    // That needs `fork`, and on Windows the refusal would take 2 s.
    (cfg!(windows) || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err()).then_some(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_reserved_before_anything_listens_on_them() {
        let [first, second] = [6, 6].map(|count| free_ports(count).unwrap());
        assert!(first.abs_diff(second) >= 6, "{first} and {second}");
        assert!((first..first + 6).all(|port| !reserve_port(port)));
    }

    #[test]
    fn port_with_a_listener_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(!reserve_port(listener.local_addr().unwrap().port()));
    }
}
