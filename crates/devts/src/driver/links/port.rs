//! A listening port that the nodes of one [`Process`](crate::Process) share.
//!
//! The oldest running node accepts every connection and completes TLS. A peer that dials a member names it in
//! its `Hello`. If that member is another node on the port, the connection is handed over before any engine
//! has acted on it. Connections without a target (to a seed address, or for a founding vote) stay with the
//! accepting node.

use super::Links;
use super::accept::accept;
use super::link::LinkStream;
use crate::node_core::Core;
use crate::sync::lock;
use bytes::Bytes;
use devts_proto::engine::Engine;
use devts_proto::wire::{Decoder, Frame};
use devts_proto::{Instant, LinkId, NodeId};
use devts_rt::Listener;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};

/// A listener, and the address under which a node publishes it.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) listener: Arc<dyn Listener>,
    pub(crate) address: SocketAddr,
    /// The advertised host name and the bound address, unless an IP address is advertised.
    pub(crate) advertised_name: Option<(String, SocketAddr)>,
}

/// The nodes that share a listener, oldest first. The listener closes with the last one.
#[derive(Debug, Default)]
pub(crate) struct Port {
    tenants: Mutex<Vec<Arc<Tenant>>>,
}

#[derive(Debug)]
struct Tenant {
    core: Arc<Core>,
    listener: Arc<dyn Listener>,
    /// A name that is the same after a restart of the process. See [`stable_name`].
    name: String,
    /// Connections for this node that another node has accepted. Bounded by `Config::connections`.
    inbox: Mutex<Vec<Handover>>,
}

/// An accepted connection, with the plaintext that has already been read from it.
#[derive(Debug)]
pub(in crate::driver) struct Handover {
    link: LinkStream,
    received: Bytes,
}

/// A node's place on a shared port. Dropping it passes the job of accepting to the next node.
#[derive(Debug)]
pub(crate) struct Registration {
    port: Arc<Port>,
    tenant: Arc<Tenant>,
}

impl Port {
    /// Returns the endpoint for another node, or `None` if no node is running on the port.
    pub(crate) fn endpoint(&self) -> Option<Endpoint> {
        let oldest = lock(&self.tenants).first().cloned()?;
        let address = oldest.core.address();
        let advertised_name = lock(&oldest.core.addresses.advertised_name).clone();
        Some(Endpoint { listener: oldest.listener.clone(), address, advertised_name })
    }

    /// Adds a node. If it is the only one, it starts accepting connections.
    pub(crate) fn register(
        self: &Arc<Port>,
        core: &Arc<Core>,
        listener: Arc<dyn Listener>,
        has_configured_id: bool,
    ) -> Registration {
        let local = local_addresses(listener.address());
        let mut tenants = lock(&self.tenants);
        let keeps_id = has_configured_id || core.log.is_some();
        let name = if keeps_id { core.node.to_string() } else { stable_name(&core.kind, &tenants) };
        let tenant = Arc::new(Tenant { core: core.clone(), listener, name, inbox: Mutex::default() });
        tenants.push(tenant.clone());
        if tenants.len() == 1 {
            drop(tenants);
            tenant.start_accepting();
        } else {
            for tenant in tenants.iter() {
                tenant.core.addresses.shared_port.get_or_init(|| local.clone());
            }
        }
        Registration { port: self.clone(), tenant }
    }
}

/// Names a node that gets a new id at each start: by its kind, with a number from the second node of that
/// kind on. If the oldest node keeps its id, that id comes first, so that the name is unique in the cluster.
fn stable_name(kind: &str, tenants: &[Arc<Tenant>]) -> String {
    let base = match tenants.first().filter(|oldest| oldest.name == oldest.core.node.to_string()) {
        Some(oldest) => format!("{}/{kind}", oldest.name),
        None => kind.to_owned(),
    };
    let numbered = (2..).map(|number| format!("{base}-{number}"));
    let mut names = std::iter::once(base.clone()).chain(numbered);
    names.find(|name| tenants.iter().all(|tenant| tenant.name != *name)).expect("the numbers do not end")
}

/// The addresses at which a listener can be reached from its own process.
fn local_addresses(bound: SocketAddr) -> Vec<SocketAddr> {
    let ipv4 = (Ipv4Addr::LOCALHOST, bound.port()).into();
    match bound {
        _ if !bound.ip().is_unspecified() => vec![bound],
        SocketAddr::V4(_) => vec![ipv4],
        // Containers often allow binding `[::]` although they have no `::1`.
        SocketAddr::V6(_) => vec![(Ipv6Addr::LOCALHOST, bound.port()).into(), ipv4],
    }
}

impl Tenant {
    fn start_accepting(&self) {
        self.core.tasks.spawn(accept(self.core.clone(), self.listener.clone()));
    }
}

impl Registration {
    /// Whether this node is the oldest on the port, and so accepts its connections.
    pub(in crate::driver) fn is_acceptor(&self) -> bool {
        lock(&self.port.tenants).first().is_some_and(|oldest| Arc::ptr_eq(oldest, &self.tenant))
    }

    /// Returns the node's id if it survives a restart, and otherwise a name that does.
    #[cfg(feature = "metrics")]
    pub(in crate::driver) fn stable_name(&self) -> &str {
        &self.tenant.name
    }

    pub(super) fn nodes_on_port(&self) -> usize {
        lock(&self.port.tenants).len()
    }

    fn sibling(&self, node: NodeId) -> Option<Arc<Tenant>> {
        let tenants = lock(&self.port.tenants);
        tenants.iter().find(|tenant| tenant.core.node == node && node != self.tenant.core.node).cloned()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut tenants = lock(&self.port.tenants);
        let Some(index) = tenants.iter().position(|tenant| Arc::ptr_eq(tenant, &self.tenant)) else { return };
        tenants.remove(index);
        let successor = tenants.first().filter(|_| index == 0).cloned();
        drop(tenants); // a runtime that is shutting down drops the new task, and other nodes, inside `spawn`
        if let Some(successor) = successor {
            // If the successor is stopping too, its task is aborted, and its own drop passes the job on.
            successor.start_accepting();
        }
    }
}

/// Reads the first frame of an accepted connection, to learn which node the peer wants.
#[derive(Debug)]
pub(super) struct HelloReader {
    decoder: Decoder,
    /// The decoder fails on an oversized first frame, which bounds this buffer.
    received: Vec<u8>,
}

impl HelloReader {
    pub(super) fn new() -> HelloReader {
        HelloReader { decoder: Decoder::new(crc32c::crc32c_append), received: Vec::new() }
    }
}

impl Links {
    /// Hands the link to another node if `bytes` complete a `Hello` for it. Returns whether the link has
    /// moved.
    ///
    /// The caller passes all other bytes to the engine. That is safe for the start of a `Hello`, which the
    /// engine only buffers, and it lets the engine enforce the handshake timeout and report malformed input.
    pub(super) fn hand_over(&mut self, engine: &mut Engine, now: Instant, id: LinkId, bytes: &Bytes) -> bool {
        let Some(port) = &self.port else { return false };
        let Some(link) = self.streams.get_mut(&id) else { return false };
        let Some(mut reader) = link.hello_reader.take() else { return false };
        reader.received.extend_from_slice(bytes);
        reader.decoder.push(bytes.clone());
        let target = match reader.decoder.next() {
            Ok(None) => {
                link.hello_reader = Some(reader);
                return false;
            }
            Ok(Some(Frame::Hello(hello))) => hello.expects,
            Ok(Some(_)) | Err(_) => None,
        };
        let Some(sibling) = target.and_then(|node| port.sibling(node)) else { return false };
        let link = self.streams.remove(&id).expect("the link was found above");
        engine.handle_link_down(now, id);

        let mut inbox = lock(&sibling.inbox);
        if inbox.len() < sibling.core.config.connections {
            inbox.push(Handover { link, received: reader.received.into() });
            drop(inbox);
            sibling.core.driver.wake();
        } else {
            drop(inbox);
            sibling.core.counted().connections_refused += 1;
        }
        true
    }

    /// Takes the connections that other nodes have accepted for this one.
    pub(in crate::driver) fn take_handovers(&self) -> Vec<Handover> {
        self.port.as_ref().map_or(Vec::new(), |port| std::mem::take(&mut *lock(&port.tenant.inbox)))
    }

    /// Adopts a connection unless a limit or its credentials forbid that. Returns its link, and the plaintext
    /// that the other node has read, which the caller must pass to the engine.
    pub(in crate::driver) fn adopt(
        &mut self,
        core: &Core,
        engine: &mut Engine,
        now: Instant,
        handover: Handover,
    ) -> Option<(LinkId, Bytes)> {
        let Handover { link, received } = handover;
        if !self.may_accept(core, engine, now, link.peer.ip()) {
            return None;
        }
        let id = engine.handle_accepted(now, link.peer);
        self.streams.insert(id, link.adopt(id, self.ready.clone()));
        self.to_read.push(id);
        self.check_credentials(core, engine, now, id).then_some((id, received))
    }
}
