//! Sends bad traffic to a node's port on both runtimes: other protocols, corrupted handshakes, idle
//! connections and floods. The node must close these connections, keep receiving events, and leak neither
//! memory nor file descriptors.
#![cfg(target_os = "linux")]

use crate::process::{Process, Runtime};
use devts_harness::{Directory, TIMEOUT, wait_until};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// Reads until the peer closes the connection.
fn wait_closed(stream: &mut TcpStream) {
    let start = Instant::now();
    stream.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let mut bytes = [0; 4096];
    loop {
        match stream.read(&mut bytes) {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                assert!(start.elapsed() < TIMEOUT, "still open after {TIMEOUT:?}");
            }
            Err(_) => return, // a reset also counts as closed
        }
    }
}

struct Target {
    process: Process,
    writer: Process,
    port: u16,
    memory: u64,
    descriptors: usize,
}

impl Target {
    fn new(runtime: Runtime, name: &str) -> (Target, Directory) {
        let directory = Directory::new(name);
        let writer = Process::start(runtime, "register", &["1", "w"], directory.path());
        let process = Process::start(runtime, "register", &[&writer.port()], directory.path());
        let port = process.port().parse().unwrap();
        process.wait_value(2);
        let memory = process.resident_bytes();
        let descriptors = process.descriptors();
        (Target { process, writer, port, memory, descriptors }, directory)
    }

    fn connect(&self) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.port)).unwrap()
    }

    /// Asserts that the node still receives events, has closed the bad connections, and has not leaked
    /// memory.
    fn check_unharmed(&self) {
        let seen = self.process.values().last().copied().unwrap_or(0);
        self.process.wait_value(seen + 2);
        wait_until("the bad connections to close", || self.process.descriptors() <= self.descriptors)
            .unwrap();
        assert_eq!(self.process.descriptors(), self.descriptors, "all bad connections are closed");
        let grown = self.process.resident_bytes().saturating_sub(self.memory);
        assert!(grown < 32 << 20, "memory usage grew by {grown} bytes");
        let failed = |process: &Process| process.logged().iter().any(|line| line.contains(" failed: "));
        assert!(!failed(&self.process) && !failed(&self.writer), "no member should be reported as failed");
    }
}

/// Returns deterministic random bytes.
fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut rng = devts_proto::rng::Rng::new(seed);
    (0..len).map(|_| rng.next_u64() as u8).collect()
}

fn foreign_protocols(runtime: Runtime, name: &str) {
    let (target, _directory) = Target::new(runtime, name);
    let mut tls = vec![0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc];
    tls.extend(noise(1, 500));
    let huge = [0xff_u8; 16];
    let banners: [&[u8]; 6] = [
        b"GET / HTTP/1.1\r\nHost: a\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.6\r\n",
        &tls,
        &huge,
        &[0; 16],
        &noise(2, 4096),
    ];
    for bytes in banners {
        let mut stream = target.connect();
        let _ = stream.write_all(bytes);
        wait_closed(&mut stream);
    }
    target.check_unharmed();
}

#[test]
fn foreign_protocols_are_rejected_on_smol() {
    foreign_protocols(Runtime::Smol, "foreign-smol");
}

#[test]
fn foreign_protocols_are_rejected_on_tokio() {
    foreign_protocols(Runtime::Tokio, "foreign-tokio");
}

/// Connections that send nothing or one byte per second time out, and do not prevent other nodes from
/// joining.
#[test]
fn silent_and_slow_connections_are_closed_and_nodes_can_join() {
    let (target, directory) = Target::new(Runtime::Tokio, "silent");
    let mut silent: Vec<TcpStream> = (0..12).map(|_| target.connect()).collect();
    let mut slow = target.connect();
    for byte in [0x60_u8, 0, 0, 0] {
        let _ = slow.write_all(&[byte]);
        thread::sleep(Duration::from_millis(1000));
    }
    let member = Process::start(Runtime::Smol, "register", &[&target.port.to_string()], directory.path());
    member.wait_log(&format!("joined: register 127.0.0.1:{}", target.port));
    for stream in silent.iter_mut().chain([&mut slow]) {
        wait_closed(stream);
    }
    drop(member);
}

fn mutated_handshakes(runtime: Runtime, name: &str) {
    let (target, _directory) = Target::new(runtime, name);
    let mut rng = devts_proto::rng::Rng::new(400);
    for round in 0..400 {
        let mut bytes = hello_frame(1 + rng.below(1 << 40));
        for _ in 0..=rng.below(4) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1 << rng.below(8);
        }
        bytes.truncate(rng.below(bytes.len() as u64 + 1) as usize);
        let mut stream = target.connect();
        if round % 2 == 0 {
            let _ = stream.write_all(&bytes);
        } else {
            for byte in &bytes {
                let _ = stream.write_all(std::slice::from_ref(byte)); // a byte at a time
            }
        }
    }
    target.check_unharmed();
}

/// Encodes a valid `Hello` frame of a joining node.
fn hello_frame(node: u64) -> Vec<u8> {
    use devts_proto::{Life, NodeId, checksum::crc32c, wire::Frame, wire::Hello};
    let mut bytes = Vec::new();
    let hello = Hello {
        min_version: 1,
        max_version: 1,
        features: 0,
        life: Life { node: NodeId::new(node).unwrap(), boot: 1 },
        incarnation: 0,
        revision: 0,
        joining: true,
        ready: false,
        expects: None,
        dial: 1,
        last_link: None,
        highest_boot: 0,
        address: "127.0.0.1:1".parse().unwrap(),
        kind: "liar".into(),
    };
    Frame::Hello(hello.into()).encode(crc32c, &mut bytes);
    bytes
}

#[test]
fn node_survives_corrupted_handshakes_on_smol() {
    mutated_handshakes(Runtime::Smol, "mutated-smol");
}

#[test]
fn node_survives_corrupted_handshakes_on_tokio() {
    mutated_handshakes(Runtime::Tokio, "mutated-tokio");
}

fn connect_and_reset(runtime: Runtime, name: &str) {
    let (target, _directory) = Target::new(runtime, name);
    for round in 0..2000 {
        let mut stream = target.connect();
        if round % 3 == 0 {
            // Closing a socket that has unread data sends a TCP reset.
            let _ = stream.write_all(&[0x60, 0, 0, 0, 1]);
        }
    }
    target.check_unharmed();
}

#[test]
fn node_survives_thousands_of_short_connections_on_smol() {
    connect_and_reset(Runtime::Smol, "reset-smol");
}

#[test]
fn node_survives_thousands_of_short_connections_on_tokio() {
    connect_and_reset(Runtime::Tokio, "reset-tokio");
}
