//! Assembles a link's next write.
//!
//! The priority order is control frames, replies, calls, tunnel frames, events, and snapshots. When a slow
//! link has a backlog, each class first gets a share of the write, so that none is starved.

use super::Engine;
use super::detector::view_sync;
use super::env::Env;
use super::env::peer::Peer;
use super::events::EventDelivery;
use super::relay::tunnels::MAX_CHUNK;
use crate::config::{MAX_FRAME, MAX_RUN};
use crate::id::LinkId;
use crate::session::Lane;
use crate::time::Instant;
use crate::wire;
use crate::wire::{Frame, Outgoing};
use alloc::vec::Vec;

/// Maximum bytes of one lane per write, so that a backlog in one lane does not block the others.
pub(super) const LANE_SHARE: usize = MAX_FRAME;

/// Capacity that the buffer for control frames retains after a write. A larger burst is rarely repeated.
const RETAINED_CAPACITY: usize = 4 * 1024;

impl EventDelivery {
    fn write_lane(&mut self, env: &mut Env, id: LinkId, lane: Lane, out: &mut Outgoing, room: usize) {
        let Some(life) = env.links.get(&id).and_then(|link| link.peer()) else { return };
        let waits = |peer: &Peer| peer.link == Some(id) && peer.session.has_data(lane);
        if !env.peers.get(&life.node).is_some_and(waits) {
            return;
        }
        if lane != Lane::Bulk {
            self.write_types(env, id, env.own_life(), out);
        }
        let peer = env.peers.get_mut(&life.node).expect("the entry was looked up above");
        let checksum = env.links[&id].payload_checksum();
        if lane == Lane::Calls {
            peer.session.update_timeouts(env.now, room);
        }
        let mut left = room;
        while left > 0 {
            let Some((offset, piece)) = peer.session.transmit(lane, left.min(MAX_RUN)) else { return };
            wire::encode_data(checksum, out.buffer(), lane as u8, offset, piece);
            left = left.saturating_sub(piece.len());
        }
    }
}

impl Engine {
    /// Appends a link's pending bytes to `out`, and returns whether there may be more.
    ///
    /// Appends at most `room` bytes plus one frame. If `room` is smaller than a full frame, payload is split
    /// into smaller frames, which limits head-of-line blocking on a slow link.
    pub fn transmit(&mut self, now: Instant, id: LinkId, out: &mut Outgoing, room: usize) -> bool {
        self.set_now(now);
        let start = out.len();
        view_sync::resume_suppressed(&mut self.env, &mut self.detector, id);
        let Some(link) = self.env.links.get_mut(&id) else { return false };
        let buffered = out.buffer().len();
        out.buffer().append(&mut link.control);
        link.control.shrink_to(RETAINED_CAPACITY);
        link.pad_first_write(out.buffer(), buffered);
        let loaded = link.has_payload && link.is_active() && link.flow.synced;
        if loaded {
            // On a slow link with a backlog, make two passes. The first gives each of the five traffic
            // classes a fifth of the write, and the second fills the remainder by priority.
            let (shares, piece) = match room < LANE_SHARE && link.filled_last_write {
                true => ([room / 5, room], (room / 2).max(1)),
                false => ([LANE_SHARE, 0], room),
            };
            for share in shares.into_iter().filter(|share| *share > 0) {
                self.write_payload(id, out, start + room, (share, piece));
            }
        }
        let asks = needs_ack(&mut self.env, id);
        let Some(link) = self.env.links.get_mut(&id) else { return false };
        // If the write did not fill up, no payload is left.
        link.has_payload &= !loaded || out.len() - start >= LANE_SHARE.min(room);
        // A `Heartbeat` after the payload makes the peer acknowledge that payload immediately.
        if link.take_ack_request() || asks {
            Frame::Heartbeat.encode(self.env.config.checksum, out.buffer());
            link.announced_relaxed = false;
        }
        if out.len() > start {
            self.write_acks(id, out.buffer());
        }
        let Some(link) = self.env.links.get_mut(&id) else { return false };
        let wrote = out.len() - start;
        if wrote > 0 {
            link.last_sent = now;
        }
        link.write_requested = wrote > 0 && link.has_payload;
        let more = link.write_requested;
        link.filled_last_write = more;
        if let Some(life) = link.peer().filter(|_| link.relaxed && loaded && wrote > 0) {
            // Payload was sent, so the peer must respond within the normal timeout.
            self.env.expect_heartbeats(life.node);
        }
        more
    }

    /// Piggybacks pending acknowledgements on a write, unless some were sent very recently.
    fn write_acks(&mut self, id: LinkId, out: &mut Vec<u8>) {
        if self.env.links.get(&id).is_some_and(|link| link.acks.may_piggyback(self.env.now)) {
            self.events.write_acks(&mut self.env, id);
        }
        if let Some(link) = self.env.links.get_mut(&id) {
            out.append(&mut link.control);
        }
    }

    /// Writes pending payload until `out` reaches `end`, with at most `share` bytes per session lane. If
    /// `share` is smaller than a full frame, events are limited to `share` bytes too.
    fn write_payload(&mut self, id: LinkId, out: &mut Outgoing, end: usize, (share, piece): (usize, usize)) {
        let room = |out: &Outgoing| share.min(end.saturating_sub(out.len()));
        let calls = has_lane_data(&self.env, id);
        if calls {
            self.events.write_lane(&mut self.env, id, Lane::Replies, out, room(out));
            self.events.write_lane(&mut self.env, id, Lane::Calls, out, room(out));
        }
        let buffered = out.buffer().len() + end.saturating_sub(out.len());
        self.write_tunnels(id, out.buffer(), (share, buffered));
        let events = if share < LANE_SHARE { out.len() + room(out) } else { end };
        self.events.write_events(&mut self.env, id, out, events, piece);
        if calls {
            self.events.write_lane(&mut self.env, id, Lane::Bulk, out, room(out));
        }
    }

    /// Writes the tunnel frames for this link. Forwarded frames and this node's own tunnels each get up to
    /// `share` bytes.
    pub(super) fn write_tunnels(&mut self, id: LinkId, out: &mut Vec<u8>, (share, end): (usize, usize)) {
        let Some(link) = self.env.links.get_mut(&id) else { return };
        link.forward_queue.take(out, end.min(out.len() + share));
        let Some(hop) = link.active_peer().map(|life| life.node).filter(|_| !link.relayed && !link.draining)
        else {
            return;
        };
        let end = end.min(out.len() + share);
        let mut busy = self.relay.tunnels.ready_via(hop);
        while out.len() < end && !busy.is_empty() {
            busy.retain(|link| out.len() >= end || self.write_chunk(*link, out));
        }
    }

    /// Writes one frame of a tunnel. Returns `false` if the tunnel has no bytes or no credit.
    fn write_chunk(&mut self, link: LinkId, out: &mut Vec<u8>) -> bool {
        self.relay.tunnels.last_served = Some(link);
        self.fill_tunnel(link);
        let Some(tunnel) = self.relay.tunnels.by_link.get_mut(&link) else { return false };
        let Some(what) = tunnel.next_chunk() else { return false };
        let route = tunnel.route();
        Frame::Pipe { route, what }.encode(self.env.config.checksum, out);
        true
    }

    /// Pulls more bytes from a tunnel's link once the previous ones have been sent.
    fn fill_tunnel(&mut self, link: LinkId) {
        let Some(tunnel) = self.relay.tunnels.by_link.get(&link) else { return };
        let room = MAX_CHUNK.min(usize::try_from(tunnel.limit - tunnel.sent).unwrap_or(MAX_CHUNK));
        if !tunnel.has_more || !tunnel.pending.is_empty() || room == 0 {
            return;
        }
        let mut out = Outgoing::default();
        let more = self.transmit(self.env.now, link, &mut out, room);
        if let Some(tunnel) = self.relay.tunnels.by_link.get_mut(&link) {
            tunnel.has_more = more;
            tunnel.pending = out.copy_rest(0).into();
        }
    }
}

/// Returns whether to request an acknowledgement, because this write includes the last call that a caller is
/// waiting on, or completes a batch of bulk data.
fn needs_ack(env: &mut Env, id: LinkId) -> bool {
    let peer = env.links.get(&id).and_then(|link| env.peers.get_mut(&link.active_peer()?.node));
    peer.is_some_and(|peer| peer.link == Some(id) && peer.session.take_ack_request(env.now))
}

/// Returns whether any lane has bytes to send.
fn has_lane_data(env: &Env, id: LinkId) -> bool {
    let peer = env.links.get(&id).and_then(|link| env.peers.get(&link.peer()?.node));
    peer.is_some_and(|peer| peer.session.has_any_data())
}
