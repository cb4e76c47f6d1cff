//! TCP proxies that delay all bytes and may limit their rate, in each direction. They run until this process
//! exits.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

/// The number of reads that can be on their way.
const IN_FLIGHT: usize = 4096;
/// How far a proxy reads ahead of its rate, so that a late wake-up leaves no gap.
const READ_AHEAD: Duration = Duration::from_millis(5);

/// Passes each connection to `address` on to `target`.
pub fn listen(address: SocketAddr, target: SocketAddr, delay: Duration) -> io::Result<()> {
    listen_at_rate(address, target, delay, f64::INFINITY)
}

/// Like [`listen`], and limits each connection to `rate` bytes per second.
pub fn listen_at_rate(address: SocketAddr, target: SocketAddr, delay: Duration, rate: f64) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    thread::spawn(move || {
        for incoming in listener.incoming().flatten() {
            _ = TcpStream::connect(target).and_then(|outgoing| link_at_rate(incoming, outgoing, delay, rate));
        }
    });
    Ok(())
}

/// Joins two connections.
pub fn link(first: TcpStream, second: TcpStream, delay: Duration) -> io::Result<()> {
    link_at_rate(first, second, delay, f64::INFINITY)
}

fn link_at_rate(first: TcpStream, second: TcpStream, delay: Duration, rate: f64) -> io::Result<()> {
    forward(first.try_clone()?, second.try_clone()?, delay, rate)?;
    forward(second, first, delay, rate)
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration, rate: f64) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = sync_channel::<(Instant, Vec<u8>)>(IN_FLIGHT);
    thread::spawn(move || {
        let mut buffer = vec![0; ((rate * READ_AHEAD.as_secs_f64()) as usize).clamp(1, 64 << 10)];
        let mut idle_at = Instant::now();
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            idle_at = idle_at.max(Instant::now()) + Duration::from_secs_f64(len as f64 / rate);
            if sender.send((idle_at + delay, buffer[..len].to_vec())).is_err() {
                return;
            }
            thread::sleep(idle_at.saturating_duration_since(Instant::now() + READ_AHEAD));
        }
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
