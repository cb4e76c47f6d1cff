//! Tunnel endpoints.
//!
//! To the rest of the engine a tunnel is an ordinary link. Its byte stream is carried in `Pipe` frames along
//! a fixed path, with end-to-end flow control. This module plays the role that the driver has for a TCP
//! stream.

use super::{Relay, forward};
use crate::engine::env::Env;
use crate::engine::env::link::{ConnectionId, Phase};
use crate::engine::env::peer::Peer;
use crate::engine::{Output, Way};
use crate::id::{Life, LinkId, NodeId};
use crate::sorted::SortedMap;
use crate::time::Instant;
use crate::wire::{Piped, Route};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The receive window of a tunnel endpoint.
pub(crate) const WINDOW: u64 = 128 * 1024;
/// Maximum payload of one frame, so that several tunnels can share a link fairly.
pub(crate) const MAX_CHUNK: usize = 32 * 1024;
/// Maximum number of tunnels in the handshake before further incoming ones are refused.
const MAX_OPENING: usize = 64;

/// All tunnels that end at this node.
#[derive(Debug, Default)]
pub(crate) struct Tunnels {
    pub(crate) by_link: SortedMap<LinkId, Tunnel>,
    pub(crate) by_connection: SortedMap<ConnectionId, LinkId>,
    /// The tunnel that was served last, for round-robin scheduling.
    pub(crate) last_served: Option<LinkId>,
}

/// One end of a tunnel.
#[derive(Debug)]
pub(crate) struct Tunnel {
    pub(crate) path: Vec<NodeId>,
    connection: ConnectionId,
    /// Whether this node opened the tunnel.
    dialled: bool,
    pub(crate) sent: u64,
    pub(crate) limit: u64,
    pub(crate) received: u64,
    pub(crate) granted: u64,
    /// Bytes taken from the link that are waiting for credit.
    pub(crate) pending: Bytes,
    /// The link has more bytes to send.
    pub(crate) has_more: bool,
    pub(crate) heard: Instant,
}

impl Tunnel {
    fn new(now: Instant, path: Vec<NodeId>, connection: ConnectionId, dialled: bool) -> Tunnel {
        Tunnel {
            path,
            connection,
            dialled,
            sent: 0,
            limit: WINDOW,
            received: 0,
            granted: WINDOW,
            pending: Bytes::new(),
            has_more: false,
            heard: now,
        }
    }

    /// Returns the neighbour through which this endpoint sends.
    pub(crate) fn next_hop(&self) -> NodeId {
        if self.dialled { self.path[1] } else { self.path[self.path.len() - 2] }
    }

    /// Returns the node at the other end.
    pub(crate) fn remote(&self) -> NodeId {
        if self.dialled { self.path[self.path.len() - 1] } else { self.path[0] }
    }

    /// Returns the hop next to the remote end, which is the first suspect if that end is silent.
    pub(crate) fn last_hop(&self) -> (NodeId, NodeId) {
        let last = self.path.len() - 1;
        if self.dialled { (self.path[last - 1], self.path[last]) } else { (self.path[0], self.path[1]) }
    }

    pub(crate) fn route(&self) -> Route {
        let at = if self.dialled { 1 } else { self.path.len() - 2 } as u8;
        let back = !self.dialled;
        Route { way: self.path.clone(), at, back, boot: self.connection.0.boot, number: self.connection.1 }
    }

    /// Takes the next chunk that fits within the credit.
    pub(crate) fn next_chunk(&mut self) -> Option<Piped> {
        let credit = usize::try_from(self.limit - self.sent).unwrap_or(usize::MAX);
        let len = self.pending.len().min(MAX_CHUNK).min(credit);
        let bytes = self.pending.split_to(len);
        let offset = self.sent;
        self.sent += len as u64;
        (len > 0).then_some(Piped::Bytes { offset, bytes })
    }
}

impl Tunnels {
    pub(crate) fn get(&self, link: LinkId) -> Option<&Tunnel> {
        self.by_link.get(&link)
    }

    /// Returns the tunnels whose other end is `node`.
    pub(crate) fn leading_to(&self, node: NodeId) -> impl Iterator<Item = (LinkId, &Tunnel)> {
        self.by_link
            .iter()
            .filter(move |(_, tunnel)| tunnel.remote() == node)
            .map(|(link, tunnel)| (*link, tunnel))
    }

    fn add(&mut self, link: LinkId, tunnel: Tunnel) {
        self.by_connection.insert(tunnel.connection, link);
        self.by_link.insert(link, tunnel);
    }

    fn remove(&mut self, link: LinkId) -> Option<Tunnel> {
        let tunnel = self.by_link.remove(&link)?;
        self.by_connection.remove(&tunnel.connection);
        Some(tunnel)
    }

    /// Returns the tunnels through `hop` that have bytes to send, in round-robin order.
    pub(crate) fn ready_via(&self, hop: NodeId) -> Vec<LinkId> {
        let busy =
            |tunnel: &Tunnel| tunnel.next_hop() == hop && (tunnel.has_more || !tunnel.pending.is_empty());
        let mut links: Vec<LinkId> =
            self.by_link.iter().filter(|(_, tunnel)| busy(tunnel)).map(|(link, _)| *link).collect();
        let first = links.partition_point(|link| Some(*link) <= self.last_served);
        let count = links.len().max(1);
        links.rotate_left(first % count);
        links
    }
}

impl Relay {
    /// Registers a tunnel that this node has opened.
    pub(crate) fn tunnel_opened(&mut self, env: &mut Env, link: LinkId, path: Vec<NodeId>) {
        let connection = env.links[&link].connection.expect("a link has a connection id after the Hello");
        env.counters.pipes += 1;
        self.tunnels.add(link, Tunnel::new(env.now, path, connection, true));
    }

    /// Accepts an incoming tunnel, or returns `None` if too many handshakes are in progress.
    pub(crate) fn accept_tunnel(&mut self, env: &mut Env, route: &Route) -> Option<LinkId> {
        let is_opening = |link: &&LinkId| env.links.get(*link).is_some_and(|link| !link.is_active());
        if self.tunnels.by_link.keys().filter(is_opening).count() >= MAX_OPENING {
            return None;
        }
        let link = env.open_link(None, Phase::Handshake);
        link.relayed = true;
        let link = link.id;
        env.counters.pipes += 1;
        let connection = (route.dialler(), route.number);
        self.tunnels.add(link, Tunnel::new(env.now, route.way.clone(), connection, false));
        Some(link)
    }

    /// Removes a tunnel that was closed by the other end or by a broken hop.
    pub(crate) fn tunnel_closed(&mut self, env: &mut Env, link: LinkId) {
        self.tunnels.remove(link);
        env.remove_lost_link(link);
    }

    /// Like [`Self::tunnel_closed`], but also notifies the other end.
    pub(crate) fn tunnel_failed(&mut self, env: &mut Env, link: LinkId) {
        env.counters.pipes_broken += 1;
        if let Some(tunnel) = self.tunnels.get(link) {
            forward::queue_for(env, tunnel.next_hop(), tunnel.route(), Piped::End { broken: None });
        }
        self.tunnel_closed(env, link);
    }

    /// Closes a tunnel from this end, sending as much of `last` as the credit allows.
    pub(crate) fn close_tunnel(&mut self, env: &mut Env, link: LinkId, last: &[u8]) {
        let Some(mut tunnel) = self.tunnels.remove(link) else { return };
        tunnel.pending = [&tunnel.pending, last].concat().into();
        while let Some(piece) = tunnel.next_chunk() {
            forward::queue_for(env, tunnel.next_hop(), tunnel.route(), piece);
        }
        forward::queue_for(env, tunnel.next_hop(), tunnel.route(), Piped::End { broken: None });
    }

    /// Returns the route of an active link.
    pub(crate) fn path_of(&self, link: LinkId) -> Way {
        let Some(tunnel) = self.tunnels.get(link) else { return Way::Stream };
        // The path is stored from the dialler's perspective, and the result lists the nearest node first.
        let mut between = tunnel.path[1..tunnel.path.len() - 1].to_vec();
        if !tunnel.dialled {
            between.reverse();
        }
        Way::Through(between)
    }

    /// Returns whether a `Hello` matches the endpoint named in the tunnel's path. Always true for a direct
    /// link.
    pub(crate) fn is_expected_remote(&self, link: LinkId, life: Life, dial: u64) -> bool {
        self.tunnels.get(link).is_none_or(|tunnel| {
            tunnel.remote() == life.node && (tunnel.dialled || tunnel.connection == (life, dial))
        })
    }

    pub(crate) fn on_tunnel_credit(&mut self, env: &mut Env, link: LinkId, upto: u64) {
        let Some(tunnel) = self.tunnels.by_link.get_mut(&link) else { return };
        // Cap the bytes in flight at one window, so that a remote end cannot fill the relays' queues by
        // granting more.
        tunnel.limit = tunnel.limit.max(upto.min(tunnel.sent + WINDOW));
        self.request_hop_write(env, link);
    }

    /// Handles a `Write` output for a tunnel, as the driver would for a stream. Returns `false` if the output
    /// is for the driver.
    pub(crate) fn divert_tunnel_output(&mut self, env: &mut Env, output: &Output) -> bool {
        let Output::Write(link) = *output else { return false };
        let Some(tunnel) = self.tunnels.by_link.get_mut(&link) else {
            // Swallow writes for closed links. They may be tunnels, whose ids the driver does not know.
            return !env.links.contains_key(&link);
        };
        tunnel.has_more = true;
        self.request_hop_write(env, link);
        true
    }

    /// Requests a write on the link to the tunnel's next hop.
    fn request_hop_write(&mut self, env: &mut Env, link: LinkId) {
        let hop = self.tunnels.get(link).map(Tunnel::next_hop);
        if let Some(stream) = hop.and_then(|hop| env.direct_link_to(hop)) {
            env.request_write(stream);
        }
    }

    /// Closes tunnels that are silent or have lost their next hop.
    pub(crate) fn expire_tunnels(&mut self, env: &mut Env) {
        let over = |link: &LinkId| tunnel_expires_at(env, *link, &self.tunnels.by_link[link]) <= env.now;
        let links: Vec<LinkId> = self.tunnels.by_link.keys().copied().filter(over).collect();
        for link in links {
            self.tunnel_failed(env, link);
        }
    }

    pub(crate) fn next_tunnel_expiry(&self, env: &Env) -> Instant {
        self.tunnels
            .by_link
            .iter()
            .map(|(link, tunnel)| tunnel_expires_at(env, *link, tunnel))
            .min()
            .unwrap_or(Instant::NEVER)
    }

    /// Subtracts `late`, the time for which this node was suspended, from the silence of all tunnels.
    pub(crate) fn forgive_suspended_tunnels(&mut self, env: &mut Env, late: Duration) {
        for tunnel in self.tunnels.by_link.values_mut() {
            tunnel.heard = (tunnel.heard + late).min(env.now);
        }
    }
}

/// Returns the time at which a tunnel times out.
///
/// The handshake timeout applies until the session is established, because a round trip on a slow path can
/// exceed `silent_after`.
fn tunnel_expires_at(env: &Env, link: LinkId, tunnel: &Tunnel) -> Instant {
    // The link to the next hop is gone. Frames may have been lost with it, so the tunnel cannot continue.
    if env.direct_link_to(tunnel.next_hop()).is_none() {
        return Instant::ZERO;
    }
    let is_in_use = |peer: &Peer| peer.link == Some(link) && peer.session.is_established();
    let is_established = env.peers.get(&tunnel.remote()).is_some_and(is_in_use);
    tunnel.heard + if is_established { env.config.silent_after } else { env.config.handshake }
}
