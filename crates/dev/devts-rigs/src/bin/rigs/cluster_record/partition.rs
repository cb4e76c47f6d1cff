//! Isolates one instance of a fleet on loopback, without root. It needs `/proc`.
//!
//! A proxy listens at the address of each instance. Like a network that drops packets, it closes no
//! connection during the partition, and delivers the bytes afterwards.

use devts::Result;
use devts_harness::Fleet;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use std::{fs, thread};

const POLL: Duration = Duration::from_millis(50);
/// In `/proc/net/tcp`, counted from the column after the two addresses.
const INODE_COLUMN: usize = 6;

#[derive(Clone, Copy)]
struct Isolated {
    index: usize,
    process_id: u32,
}

#[derive(Clone, Default)]
pub(super) struct Partition(Arc<Mutex<Option<Isolated>>>);

impl Partition {
    /// Puts the proxies in front of the instances, which must not have started yet.
    pub(super) fn prepare(fleet: &mut Fleet) -> Result<Partition> {
        let partition = Partition::default();
        for index in 0..super::INSTANCES {
            let bound = fleet.bind_behind_proxy(index)?;
            let listener = TcpListener::bind(fleet.address(index))?;
            let partition = partition.clone();
            thread::spawn(move || {
                for client in listener.incoming().flatten() {
                    _ = TcpStream::connect(bound).and_then(|server| partition.link(client, server, index));
                }
            });
        }
        Ok(partition)
    }

    /// Cuts off the running process of an instance. Call this only once, because a connection remembers
    /// whether it crosses the partition.
    pub(super) fn isolate(&self, fleet: &Fleet, index: usize) {
        *self.0.lock().expect("no holder panics") = Some(Isolated { index, process_id: fleet[index].id() });
    }

    pub(super) fn heal(&self) {
        *self.0.lock().expect("no holder panics") = None;
    }

    fn isolated(&self) -> Option<Isolated> {
        *self.0.lock().expect("no holder panics")
    }

    /// Forwards a connection to the instance `target` in both directions.
    fn link(&self, client: TcpStream, server: TcpStream, target: usize) -> io::Result<()> {
        let ports = [client.peer_addr()?.port(), client.local_addr()?.port()];
        let crosses = Arc::new(OnceLock::new());
        for (from, to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            to.set_nodelay(true)?;
            let partition = self.clone();
            let crosses = crosses.clone();
            let is_cut = move || {
                partition.isolated().is_some_and(|Isolated { index, process_id }| {
                    *crosses.get_or_init(|| target == index || owns_connection(process_id, ports))
                })
            };
            thread::spawn(move || forward(from, to, is_cut));
        }
        Ok(())
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, is_cut: impl Fn() -> bool) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let length = from.read(&mut buffer).unwrap_or(0);
        while is_cut() {
            thread::sleep(POLL);
        }
        if length == 0 || to.write_all(&buffer[..length]).is_err() {
            _ = to.shutdown(Shutdown::Write);
            return;
        }
    }
}

/// Returns whether a process has the socket with this local and remote port. All connections come from
/// 127.0.0.1, so only the owner of the socket identifies the client.
fn owns_connection(process_id: u32, ports: [u16; 2]) -> bool {
    // This delays a handshake, and the table has thousands of rows, so only the matching row is parsed.
    let table = fs::read_to_string("/proc/net/tcp").expect("the rig runs on Linux");
    let loopback = u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets());
    let addresses = ports.map(|port| format!("{loopback:08X}:{port:04X}")).join(" ");
    let row = table.split_once(&addresses).map(|(_, rest)| rest);
    let Some(inode) = row.and_then(|row| row.split_whitespace().nth(INODE_COLUMN)) else { return false };
    let socket = format!("socket:[{inode}]");
    let mut descriptors = fs::read_dir(format!("/proc/{process_id}/fd")).into_iter().flatten().flatten();
    descriptors
        .any(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|link| link.as_os_str() == &*socket))
}
