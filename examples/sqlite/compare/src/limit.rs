//! Measures the two waits that a replicated write cannot avoid. Both results are medians in microseconds.

use crate::median;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Instant;

const SAMPLES: usize = 2000;
const BYTES: usize = 256;

pub(crate) fn fsync(directory: &Path) -> io::Result<f64> {
    let mut file = File::create(directory.join("fsyncs"))?;
    time(|| file.write_all(&[1; BYTES]).and_then(|()| file.sync_data()))
}

pub(crate) fn round_trip() -> io::Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    std::thread::spawn(move || io::copy(&mut &server, &mut &server));
    let mut message = [1; BYTES];
    time(|| client.write_all(&message).and_then(|()| client.read_exact(&mut message)))
}

fn time(mut operation: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let sample = |_| {
        let started = Instant::now();
        operation().map(|()| started.elapsed().as_secs_f64() * 1e6)
    };
    Ok(median((0..SAMPLES).map(sample).collect::<io::Result<_>>()?))
}
