//! A TCP relay that carries all connections between the processes and can cut the link between any two nodes.
//! A cut link behaves like an unplugged cable: no data arrives, and neither side gets an error.

use devts::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// The length of the header that a node sends first: its node id, the port to connect to, and its own port. A
/// target port of 0 registers the node as the listener on its own port.
pub(crate) const HEADER_LEN: usize = 5;
/// The relay's response once it has connected. If the connection closes instead, the target refused it.
pub(crate) const READY: [u8; 1] = [1];
/// How often a blocked connection checks whether its link has healed.
const TICK: Duration = Duration::from_millis(10);

/// A pair of node ids, the smaller one first.
type Link = (u8, u8);

#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) port: u16,
    nodes: Arc<Mutex<BTreeMap<u16, u8>>>,
    cut: Arc<Mutex<BTreeSet<Link>>>,
}

impl Network {
    pub(crate) fn new() -> Result<Network> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        let network = Network { port, nodes: Arc::default(), cut: Arc::default() };
        let this = network.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let this = this.clone();
                thread::spawn(move || this.connect(stream));
            }
        });
        Ok(network)
    }

    /// Cuts all links between the two sides.
    pub(crate) fn cut(&self, here: &[u8], there: &[u8]) {
        let links = here.iter().flat_map(|a| there.iter().map(|b| (*a.min(b), *a.max(b))));
        self.cut.lock().unwrap_or_else(PoisonError::into_inner).extend(links);
    }

    /// Repairs all links.
    pub(crate) fn heal(&self) {
        self.cut.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn connect(&self, mut client: TcpStream) -> io::Result<()> {
        let mut header = [0; HEADER_LEN];
        client.read_exact(&mut header)?;
        let [node, a, b, c, d] = header;
        let port = u16::from_be_bytes([a, b]);
        let listen_port = u16::from_be_bytes([c, d]);
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        if port == 0 {
            nodes.insert(listen_port, node);
            return client.write_all(&READY);
        }
        let other = nodes.get(&port).copied().ok_or(io::ErrorKind::NotFound)?;
        drop(nodes);
        let link = (node.min(other), node.max(other));
        self.wait(link);
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        client.write_all(&READY)?;
        let back = (server.try_clone()?, client.try_clone()?);
        let forth = (client, server);
        let this = self.clone();
        thread::spawn(move || this.copy(link, back));
        self.copy(link, forth);
        Ok(())
    }

    /// Forwards data in one direction until either socket closes, and then shuts down both.
    fn copy(&self, link: Link, (mut from, mut to): (TcpStream, TcpStream)) {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let count = from.read(&mut buffer).unwrap_or(0);
            self.wait(link);
            if count == 0 || to.write_all(&buffer[..count]).is_err() {
                let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
                return;
            }
        }
    }

    /// Waits while the link is cut.
    fn wait(&self, link: Link) {
        while self.cut.lock().unwrap_or_else(PoisonError::into_inner).contains(&link) {
            thread::sleep(TICK);
        }
    }
}
