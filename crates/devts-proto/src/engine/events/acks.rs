//! Acknowledgements of events and calls. They travel with the writes of a link, one in 5 ms at most; [`clock`](crate::engine::clock) sends those that are due on their own.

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

/// An acknowledgement of so many received bytes is sent at once.
pub(crate) const ACK_BYTES: usize = 256 * 1024;
/// How many origins that this node does not know one peer may name: far more than a cluster has, and a bound for one that lies.
pub(crate) const MAX_ORIGINS: usize = 4096;

impl EventDelivery {
    /// Acknowledges if the sender may be waiting for it.
    pub(crate) fn ack_if_large(&mut self, env: &mut Env, id: LinkId) {
        if env.links.get(&id).is_some_and(|link| link.acks.bytes >= ACK_BYTES) {
            self.ack_now(env, id);
        }
    }

    /// Acknowledges everything received over this link.
    pub(crate) fn ack_now(&mut self, env: &mut Env, id: LinkId) {
        self.write_acks(env, id);
        env.request_control_write(id);
    }

    /// Adds the acknowledgements that are due to the next write.
    pub(crate) fn write_acks(&mut self, env: &mut Env, id: LinkId) {
        self.tree.write_subtrees(env, id);
        let Some(link) = env.links.get_mut(&id).filter(|link| link.acks.any()) else { return };
        let history = &self.history;
        if !link.acks.origins.is_empty() {
            let have = link.acks.origins.drain(..).map(|origin| (origin, history.position(origin)));
            wire::encode_have(env.config.checksum, &mut link.control, have);
        }
        let since = core::mem::take(&mut link.acks.since);
        (link.acks.bytes, link.acks.written) = (0, env.now);
        let calls = link.peer().filter(|_| since[AckKind::Calls as usize].is_some());
        if let Some(peer) = calls.and_then(|life| env.peers.get(&life.node)) {
            let received = peer.session.received();
            link.push(&Frame::Ack { received });
        }
    }

    /// Asks the other nodes to acknowledge this node's events at once, because a caller waits for that.
    pub(crate) fn hasten(&mut self, env: &mut Env) {
        if self.window.ack_requested == self.window.last {
            return;
        }
        let (me, last) = (env.own_life(), self.window.last);
        self.window.ack_requested = last;
        let lacking = env.peers.values().filter(|peer| window::acked_upto(env, peer) < last);
        let links = lacking.filter_map(|peer| peer.link).collect();
        request_acks(env, links, me, last);
    }

    /// Also asks a link that begins to carry `origin` while a caller waits.
    pub(crate) fn request_ack_of_new(&mut self, env: &mut Env, id: LinkId, origin: Life) {
        let asked = match origin == env.own_life() {
            true => self.window.ack_requested,
            false => self.tree.ack_requested(origin),
        };
        let Some(link) = env.links.get_mut(&id) else { return };
        if link.flow.cursors.get(&origin).is_some_and(|cursor| cursor.next <= asked) {
            link.ack_requests.insert(origin, asked);
        }
    }

    /// The peer acknowledges events.
    pub(crate) fn on_have(&mut self, env: &mut Env, id: LinkId, entries: Vec<(Life, u64)>) {
        self.learn_positions(env, id, entries, false);
    }

    /// The peer has these events. `asks` if it wants to know who has more.
    pub(crate) fn learn_positions(
        &mut self,
        env: &mut Env,
        id: LinkId,
        entries: Vec<(Life, u64)>,
        asks: bool,
    ) {
        let (me, mut own, mut news, mut more) = (env.own_life(), None, false, Vec::new());
        for (origin, seq) in entries {
            let emitted = if origin == me { self.window.highest_known() } else { LAST_SEQUENCE };
            if seq > emitted {
                return env.close_misbehaving(id, "it has events that were never emitted");
            }
            let Some(peer) = env.links.get(&id).and_then(Link::active_peer) else { return };
            let position = self.history.position(origin);
            self.tree.reattach(peer.node, origin, seq, position);
            if origin == me {
                own = Some(seq);
            } else if self.count_origin(env, id, origin) {
                news = true;
                if self.learn_position(env, id, (origin, seq), asks) {
                    more.push((origin, position));
                }
            }
        }
        if let Some(seq) = own {
            news |= self.own_events_acked(env, id, seq);
        }
        if !more.is_empty() {
            // A node that has lost the origin and lacks events learns at once whom to ask. Others would answer in turn, without end.
            env.send_frame(id, &Frame::Have(more));
        }
        if news {
            env.request_write(id);
        }
    }

    /// The peer has this node's events up to `seq`. Returns whether it gets them from now on.
    fn own_events_acked(&mut self, env: &mut Env, id: LinkId, seq: u64) -> bool {
        let me = env.own_life();
        let Some((link, life)) = env.links.get_mut(&id).and_then(Link::with_peer) else { return false };
        let begins = env.neighbours.contains(life.node) && !link.flow.cursors.contains_key(&me);
        if begins {
            link.flow.cursors.insert(me, Cursor::at(seq + 1));
        }
        // In a tree, the receivers below the peer may have had these events already.
        let mut matters = !Topology::of(&env.neighbours).has_direct_acks();
        if let Some(peer) = env.peers.get_mut(&life.node) {
            if begins {
                peer.resume_after(seq);
            }
            matters |= self.window.may_advance(peer.acked, seq) || peer.exclusion.is_excluded() || seq == 0;
            peer.acked = peer.acked.max(seq);
        }
        if begins {
            self.request_ack_of_new(env, id, me);
        }
        if matters {
            self.update_window(env);
        }
        begins
    }

    /// The peer has the events of another origin up to `seq`. Returns whether it lacks some that it gets only if it knows that this node has them.
    fn learn_position(&mut self, env: &mut Env, id: LinkId, (origin, seq): (Life, u64), asks: bool) -> bool {
        if self.is_settled(env, origin, seq) {
            return false; // there can be thousands
        }
        let has_forwarders = topology(env).has_forwarders();
        let Some(link) = env.links.get_mut(&id) else { return false };
        let known = link.flow.positions.insert(origin, seq);
        if let Some(later) = known.filter(|known| *known > seq) {
            link.flow.positions.insert(origin, later);
        }
        let gets_events = !asks && known.is_some_and(|known| seq > known);
        let goes_there = has_forwarders && link.flow.cursors.contains_key(&origin);
        let position = self.history.position(origin);
        if let Some(peer) = link.peer().filter(|_| seq > position) {
            self.ends.answered(origin, peer.node, seq); // another acknowledgement may be older than the question
        }
        self.start_repair(env, origin);
        if seq > position && !self.repairs.contains_key(&origin) {
            self.tree.others_are_ahead(origin);
        }
        self.trim_departed(env, origin);
        self.include_if_current(env, id, origin);
        self.subtree_changed(env, origin);
        position > seq && !goes_there && !gets_events
    }

    /// Counts an origin that the peer names and this node does not know. Returns whether to remember what the peer has of it.
    fn count_origin(&mut self, env: &mut Env, id: LinkId, origin: Life) -> bool {
        let known = self.knows(env, origin);
        let Some(link) = env.links.get_mut(&id) else { return false };
        let new = !known && !link.flow.positions.contains_key(&origin);
        link.flow.unknown += usize::from(new);
        !new || link.flow.unknown <= MAX_ORIGINS
    }

    /// Whether this node has events of `origin`, or has it in its view.
    pub(crate) fn knows(&self, env: &Env, origin: Life) -> bool {
        self.history.knows(origin) || env.members.is_alive(origin)
    }

    /// Drops what peers have of origins that this node does not know, unless it asks for their events.
    pub(crate) fn forget_unknown(&mut self, env: &mut Env) {
        let knows = |origin: &Life| self.history.knows(*origin) || env.members.is_alive(*origin);
        for flow in env.links.values_mut().map(|link| &mut link.flow) {
            flow.positions.retain(|origin, _| knows(origin) || self.repairs.contains_key(origin));
            flow.unknown = flow.positions.keys().filter(|origin| !knows(origin)).count();
        }
    }

    /// Drops events of a departed origin once all nodes have them, failed members included: they can return and ask.
    fn trim_departed(&mut self, env: &mut Env, origin: Life) {
        if env.members.is_alive(origin) || !topology(env).has_direct_acks() || env.members.awaits_return() {
            return;
        }
        let has = |peer: &Peer| {
            let link = peer.link.and_then(|link| env.links.get(&link));
            link.and_then(|link| link.flow.positions.get(&origin)).copied().unwrap_or(0)
        };
        let all = env.peers.values().filter(|peer| peer.life != origin).map(has).min().unwrap_or(0);
        self.history.retire(origin, all.min(self.history.position(origin)));
    }
}

/// Asks these links to acknowledge once they have been sent the events of `origin` up to `last`.
pub(crate) fn request_acks(env: &mut Env, links: Vec<LinkId>, origin: Life, last: u64) {
    for id in links {
        env.links.get_mut(&id).expect("the caller found it").ack_requests.insert(origin, last);
        env.request_control_write(id);
    }
}
