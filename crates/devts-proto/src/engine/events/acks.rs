//! Acknowledgements of events and calls.
//!
//! Acknowledgements are piggybacked on other writes, at most once every 5 ms. On an idle link,
//! [`clock`](crate::engine::clock) sends them when their maximum delay expires.

use super::topology::{Topology, topology};
use super::{EventDelivery, window};
use crate::engine::env::Env;
use crate::engine::env::link::{AckKind, Link};
use crate::engine::env::peer::Peer;
use crate::history::{Cursor, LAST_SEQUENCE};
use crate::id::{Life, LinkId};
use crate::wire;
use crate::wire::Frame;
use alloc::vec::Vec;

/// Number of received bytes after which an acknowledgement is sent immediately.
pub(crate) const ACK_BYTES: usize = 256 * 1024;
/// Maximum number of unknown origins tracked per peer. Far above any real cluster, it bounds the memory that
/// a malicious peer can consume.
pub(crate) const MAX_ORIGINS: usize = 4096;

impl EventDelivery {
    /// Acknowledges immediately if so many bytes are unacknowledged that the sender may be blocked.
    pub(crate) fn ack_if_threshold_reached(&mut self, env: &mut Env, id: LinkId) {
        if env.links.get(&id).is_some_and(|link| link.acks.bytes >= ACK_BYTES) {
            self.ack_now(env, id);
        }
    }

    /// Immediately acknowledges everything received on this link.
    pub(crate) fn ack_now(&mut self, env: &mut Env, id: LinkId) {
        self.write_acks(env, id);
        env.request_control_write(id);
    }

    /// Adds the pending acknowledgements to the link's next write.
    pub(crate) fn write_acks(&mut self, env: &mut Env, id: LinkId) {
        // Subtree reports must precede the `Have`, or the parent would assume that the whole subtree has the
        // acknowledged events.
        self.tree.write_subtrees(env, id);
        let Some(link) = env.links.get_mut(&id).filter(|link| link.acks.any()) else { return };
        let history = &self.history;
        if !link.acks.origins.is_empty() {
            let have = link.acks.origins.drain(..).map(|origin| (origin, history.position(origin)));
            wire::encode_have(env.config.checksum, &mut link.control, have);
        }
        let since = core::mem::take(&mut link.acks.since);
        link.acks.bytes = 0;
        link.acks.written = env.now;
        let calls = link.peer().filter(|_| since[AckKind::Calls as usize].is_some());
        if let Some(peer) = calls.and_then(|life| env.peers.get(&life.node)) {
            let received = peer.session.received();
            link.push(&Frame::Ack { received });
        }
    }

    /// Requests immediate acknowledgements of this node's events, because a caller is waiting for them.
    pub(crate) fn request_acks_now(&mut self, env: &mut Env) {
        // One request per emitted batch is enough, however often callers poll.
        if self.window.ack_requested == self.window.last {
            return;
        }
        let me = env.own_life();
        let last = self.window.last;
        self.window.ack_requested = last;
        let behind = env.peers.values().filter(|peer| window::acked_upto(env, peer) < last);
        let links = behind.filter_map(|peer| peer.link).collect();
        request_acks(env, links, me, last);
        self.release_skips(env);
    }

    /// If an acknowledgement request for the events of `origin` is pending, applies it also to a link that
    /// has just started to carry those events.
    pub(crate) fn extend_ack_request_to(&mut self, env: &mut Env, id: LinkId, origin: Life) {
        let asked = match origin == env.own_life() {
            true => self.window.ack_requested,
            false => self.tree.ack_requested(origin),
        };
        let Some(link) = env.links.get_mut(&id) else { return };
        if link.flow.cursors.get(&origin).is_some_and(|cursor| cursor.next <= asked) {
            link.ack_requests.insert(origin, asked);
        }
    }

    /// Handles a `Have` frame, which acknowledges events.
    pub(crate) fn on_have(&mut self, env: &mut Env, id: LinkId, entries: Vec<(Life, u64)>) {
        self.learn_positions(env, id, entries, false);
    }

    /// Records the peer's position in each listed origin. `is_query` is true if the peer wants to know
    /// whether this node is ahead.
    pub(crate) fn learn_positions(
        &mut self,
        env: &mut Env,
        id: LinkId,
        entries: Vec<(Life, u64)>,
        is_query: bool,
    ) {
        let me = env.own_life();
        let mut own_position = None;
        let mut needs_write = false;
        let mut ahead = Vec::new();
        for (origin, seq) in entries {
            let emitted = if origin == me { self.window.highest_known() } else { LAST_SEQUENCE };
            if seq > emitted {
                return env.close_misbehaving(id, "acknowledged events that were never emitted");
            }
            let Some(peer) = env.links.get(&id).and_then(Link::active_peer) else { return };
            let position = self.history.position(origin);
            self.tree.reattach(peer.node, origin, seq, position);
            if origin == me {
                own_position = Some(seq);
            } else if self.charge_origin_quota(env, id, origin) {
                needs_write = true;
                if self.learn_position(env, id, (origin, seq), is_query) {
                    ahead.push((origin, position));
                }
            }
        }
        if let Some(seq) = own_position {
            needs_write |= self.on_own_events_acked(env, id, seq);
        }
        if !ahead.is_empty() {
            // The peer is behind and no node is sending it these events. Notify it, so that it can start a
            // repair right away. Peers that are making progress are not answered, or the two nodes would
            // exchange `Have` frames forever.
            env.send_frame(id, &Frame::Have(ahead));
        }
        if needs_write {
            env.request_write(id);
        }
    }

    /// Records that the peer has this node's events up to `seq`. Returns `true` if this is the first
    /// acknowledgement from a neighbour on this link, so that sending can now start.
    fn on_own_events_acked(&mut self, env: &mut Env, id: LinkId, seq: u64) -> bool {
        let me = env.own_life();
        let Some((link, life)) = env.links.get_mut(&id).and_then(Link::with_peer) else { return false };
        let mut starts_sending = false;
        if !link.flow.cursors.contains_key(&me) {
            link.flow.has_peer_position = true;
            starts_sending = env.neighbours.contains(life.node);
        }
        // A neighbour's first `Have` on a link tells this node where to resume sending.
        if starts_sending {
            link.flow.cursors.insert(me, Cursor::at(seq + 1));
        }
        // In a broadcast tree, the peer's subtree may already have had these events, so any acknowledgement
        // can move the send window.
        let mut may_move_window = !Topology::of(&env.neighbours).has_direct_acks();
        if let Some(peer) = env.peers.get_mut(&life.node) {
            if starts_sending {
                peer.resume_after(seq);
            }
            may_move_window |=
                self.window.may_advance(peer.acked, seq) || peer.exclusion.is_excluded() || seq == 0;
            peer.acked = peer.acked.max(seq);
        }
        if starts_sending {
            self.extend_ack_request_to(env, id, me);
        }
        if may_move_window {
            self.update_window(env);
        } else {
            self.release_skips(env);
        }
        starts_sending
    }

    /// Records the peer's position in the events of another origin. Returns whether the peer is behind and
    /// must be notified that this node has more.
    fn learn_position(
        &mut self,
        env: &mut Env,
        id: LinkId,
        (origin, seq): (Life, u64),
        is_query: bool,
    ) -> bool {
        if self.is_settled(env, origin, seq) {
            // Fast path: there can be thousands of departed origins.
            return false;
        }
        let has_forwarders = topology(env).has_forwarders();
        let Some(link) = env.links.get_mut(&id) else { return false };
        let known = link.flow.positions.insert(origin, seq);
        // Positions never move backwards.
        if let Some(later) = known.filter(|known| *known > seq) {
            link.flow.positions.insert(origin, later);
        }
        let gets_events = !is_query && known.is_some_and(|known| seq > known);
        let is_forwarded = has_forwarders && link.flow.cursors.contains_key(&origin);
        let position = self.history.position(origin);
        if let Some(peer) = link.peer().filter(|_| seq > position) {
            // Only a higher position counts as a response to our query for the last events of a departed
            // origin. Any other `Have` may have been sent before the query.
            self.open_streams.record_response(origin, peer.node, seq);
        }
        self.start_repair(env, origin);
        if seq > position && !self.repairs.contains_key(&origin) {
            // The parent in the broadcast tree is still delivering. Start the timer after which this node
            // switches to another parent, in case the current one stalls.
            self.tree.mark_others_ahead(origin);
        }
        self.trim_departed(env, origin);
        self.readmit_if_caught_up(env, id, origin);
        self.subtree_changed(env, origin);
        position > seq && !is_forwarded && !gets_events
    }

    /// Counts an unknown origin against the peer's [`MAX_ORIGINS`] quota. Returns whether to track the peer's
    /// position in that origin.
    fn charge_origin_quota(&mut self, env: &mut Env, id: LinkId, origin: Life) -> bool {
        let known = self.knows(env, origin);
        let Some(link) = env.links.get_mut(&id) else { return false };
        let new = !known && !link.flow.positions.contains_key(&origin);
        link.flow.unknown += usize::from(new);
        !new || link.flow.unknown <= MAX_ORIGINS
    }

    /// Returns whether `origin` is in this node's event history or in its view.
    pub(crate) fn knows(&self, env: &Env, origin: Life) -> bool {
        self.history.knows(origin) || env.members.is_alive(origin)
    }

    /// Drops the peers' positions in unknown origins, except for origins under repair.
    pub(crate) fn forget_unknown(&mut self, env: &mut Env) {
        let knows = |origin: &Life| self.history.knows(*origin) || env.members.is_alive(*origin);
        for flow in env.links.values_mut().map(|link| &mut link.flow) {
            flow.positions.retain(|origin, _| knows(origin) || self.repairs.contains_key(origin));
            flow.unknown = flow.positions.keys().filter(|origin| !knows(origin)).count();
        }
    }

    /// Drops those events of a departed origin that every peer has received. Failed members count as peers
    /// here, since they may return and request the events.
    fn trim_departed(&mut self, env: &mut Env, origin: Life) {
        if env.members.is_alive(origin) || !topology(env).has_direct_acks() || env.members.awaits_return() {
            return;
        }
        let position_of = |peer: &Peer| {
            let link = peer.link.and_then(|link| env.links.get(&link));
            link.and_then(|link| link.flow.positions.get(&origin)).copied().unwrap_or(0)
        };
        let all = env.peers.values().filter(|peer| peer.life != origin).map(position_of).min().unwrap_or(0);
        self.history.retire(origin, all.min(self.history.position(origin)));
    }
}

/// Requests an acknowledgement on each link as soon as the events of `origin` up to `last` have been sent on
/// that link.
pub(crate) fn request_acks(env: &mut Env, links: Vec<LinkId>, origin: Life, last: u64) {
    for id in links {
        env.links
            .get_mut(&id)
            .expect("the caller has checked that the entry exists")
            .ack_requests
            .insert(origin, last);
        env.request_control_write(id);
    }
}
