//! Floods a node with connections from non-members. New nodes must still join and receive events.
#![cfg(target_os = "linux")]

use crate::process::{Process, Runtime};
use devts_examples::say;
use devts_harness::{Directory, TIMEOUT};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// The number of source addresses that open idle connections. Together they fill the node's connection limit.
const SILENT: u8 = 8;
const SILENT_EACH: usize = 128;
/// The rate of additional connections per second, each of which is closed immediately.
const CONNECTS: u32 = 10_000;

/// Connects to a local port from the address 127.0.0.`from`.
fn connect(port: u16, from: u8) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from(([127, 0, 0, from], 0)).into())?;
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], port)).into())?;
    Ok(socket.into())
}

/// Opens and closes connections until `stop` is set, and returns their number.
fn flood(port: u16, stop: &AtomicBool) -> u32 {
    let start = Instant::now();
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        if connect(port, 200).is_ok() {
            count += 1;
        }
        thread::sleep((Duration::from_secs(1) / CONNECTS * count).saturating_sub(start.elapsed()));
    }
    count
}

#[test]
#[ignore = "slow"]
fn a_node_joins_during_a_flood_of_connections() {
    let directory = Directory::new("flood");
    let writer = Process::start(Runtime::Tokio, "register", &["1", "w"], directory.path());
    let port: u16 = writer.port().parse().unwrap();
    let silent: Vec<TcpStream> = (0..SILENT)
        .flat_map(|address| (0..SILENT_EACH).map(move |_| connect(port, 2 + address).unwrap()))
        .collect();
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let flood = scope.spawn(|| flood(port, &stop));
        let start = Instant::now();
        let joiner = Process::start(Runtime::Smol, "register", &[&port.to_string()], directory.path());
        joiner.wait_log(&format!("joined: register 127.0.0.1:{port}"));
        let joined = start.elapsed();
        let seen = joiner.values().last().copied().unwrap_or(0);
        joiner.wait_value(seen + 3);
        stop.store(true, Ordering::Relaxed);
        let count = flood.join().unwrap();
        say(format_args!("joined after {joined:.1?}, {count} connects in {:.1?}", start.elapsed()));
        assert!(count > 100, "too few connections for a flood: {count}");
    });
    drop(silent);
}

/// Checks that the listen backlog is large enough. When a node restarts, all members of a large cluster
/// connect to it at once, while it is still busy starting.
fn check_listen_backlog(runtime: Runtime, name: &str) {
    let directory = Directory::new(name);
    let node = Process::start(runtime, "register", &["1", "w"], directory.path());
    let address = SocketAddr::from(([127, 0, 0, 1], node.port().parse().unwrap()));
    node.signal("STOP");
    let connects = (0..500).map(|_| TcpStream::connect_timeout(&address, TIMEOUT / 10));
    let waiting: Vec<TcpStream> = connects.map_while(Result::ok).collect();
    node.signal("CONT");
    assert_eq!(waiting.len(), 500);
}

#[test]
fn listen_backlog_holds_500_connections_on_smol() {
    check_listen_backlog(Runtime::Smol, "waiting-smol");
}

#[test]
fn listen_backlog_holds_500_connections_on_tokio() {
    check_listen_backlog(Runtime::Tokio, "waiting-tokio");
}
