//! Reserves TCP ports for child processes. The tests of the `sqlite` example include this file too.

use std::io;
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::ops::Range;

/// Below the ephemeral range, so that no outgoing connection takes a port while its instance restarts.
const PORTS: Range<usize> = 10_000..20_000;

/// Returns the first of `count` consecutive free ports. No other call, in any process, returns one of them
/// until this process exits.
pub fn free_ports(count: usize) -> io::Result<usize> {
    // Processes start at different ports, because orphans of a killed test may still dial the old ones.
    let start = PORTS.start + std::process::id() as usize % (PORTS.len() / 2);
    for first in (start..PORTS.end - count).step_by(count) {
        let reservations: Option<Vec<_>> = (first..first + count).map(reserve).collect();
        if let Some(reservations) = reservations {
            // The sockets stay open until the process exits.
            std::mem::forget(reservations);
            return Ok(first);
        }
    }
    Err(io::Error::other(format!("no {count} consecutive ports are free")))
}

/// Locks a TCP port by binding the UDP port with the same number. The TCP port itself looks free whenever its
/// instance is down.
fn reserve(port: usize) -> Option<UdpSocket> {
    let address = (Ipv4Addr::LOCALHOST, port as u16);
    let lock = UdpSocket::bind(address).ok()?;
    // Connect instead of binding: a forked child could keep a listener open.
    TcpStream::connect(address).is_err().then_some(lock)
}

#[test]
fn ports_are_reserved_before_anything_listens_on_them() {
    let [first, second] = [6, 6].map(|count| free_ports(count).unwrap());
    assert!(first.abs_diff(second) >= 6, "{first} and {second}");
}
