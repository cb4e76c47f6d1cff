//! TCP proxies that delay all bytes, in each direction, and run until this process exits.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

/// The number of reads that can be on their way.
const IN_FLIGHT: usize = 4096;

/// Passes each connection to `address` on to `target`.
pub fn listen(address: SocketAddr, target: SocketAddr, delay: Duration) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    thread::spawn(move || {
        for incoming in listener.incoming().flatten() {
            _ = TcpStream::connect(target).and_then(|outgoing| link(incoming, outgoing, delay));
        }
    });
    Ok(())
}

/// Joins two connections.
pub fn link(first: TcpStream, second: TcpStream, delay: Duration) -> io::Result<()> {
    forward(first.try_clone()?, second.try_clone()?, delay)?;
    forward(second, first, delay)
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = sync_channel::<(Instant, Vec<u8>)>(IN_FLIGHT);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..len].to_vec())).is_ok()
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
