//! Decodes received bytes into frames and dispatches each frame to its component.
//!
//! A protocol violation closes the link. A violation within the session also ends the session.

use super::detector::view_sync;
use super::env::link::Phase;
use super::env::receivers::Subtree;
use super::env::{Env, infos};
use super::events::EventDelivery;
use super::join::{Join, handshake};
use super::relay::tunnels::WINDOW;
use super::relay::{forward, paths};
use super::{Engine, Output, Refusal, heartbeats, rpc};
use crate::id::LinkId;
use crate::session::{Lane, Resume};
use crate::time::Instant;
use crate::wire::{DecodeError, Frame, Hint, Piped, Route};
use alloc::string::ToString;
use bytes::Bytes;

impl Engine {
    /// Processes bytes received on a link, which may be split at any point. Bytes for a closed link are
    /// ignored.
    pub fn handle_received(&mut self, now: Instant, id: LinkId, bytes: Bytes) {
        self.set_now(now);
        self.decode_frames(id, bytes);
        self.settle();
    }

    fn decode_frames(&mut self, id: LinkId, bytes: Bytes) {
        let Some(link) = self.env.links.get_mut(&id) else { return };
        link.decoder.push(bytes);
        let mut heard = false;
        // Look the link up again for each frame, since the previous frame may have closed it.
        while let Some(link) = self.env.links.get_mut(&id) {
            match link.decoder.next() {
                Ok(Some(frame)) => {
                    heard = true;
                    self.on_frame(id, frame);
                    self.settle();
                }
                Ok(None) => break,
                // The refusal includes this node's version range, so that the peer can report both ranges.
                Err(DecodeError::Version { .. }) => {
                    return handshake::refuse(&mut self.env, id, Refusal::Version);
                }
                Err(error) => return self.env.close_misbehaving(id, &error.to_string()),
            }
        }
        // Only a complete frame is a sign of life.
        if heard {
            self.heard(id);
        }
    }

    fn heard(&mut self, id: LinkId) {
        let now = self.env.now;
        let Some(link) = self.env.links.get_mut(&id) else { return };
        let life = link.active_peer();
        let relayed = link.relayed;
        let Some(node) = life.map(|life| life.node) else { return };
        if let Some(peer) = self.env.peers.get_mut(&node) {
            if peer.has_refused_us {
                return;
            }
            peer.any_link.heard(now);
            if !relayed {
                peer.direct_link.heard(now);
            }
        }
        if !relayed && self.detector.accused.contains_key(&node) {
            self.detector.on_frame_from_accused(&mut self.env, node);
        } else {
            heartbeats::relax(&mut self.env, &mut self.events, id, node);
        }
    }

    fn on_frame(&mut self, id: LinkId, frame: Frame) {
        let link = &self.env.links[&id];
        let phase = link.phase;
        if link.draining && !matches!(frame, Frame::Leave | Frame::Pipe { .. }) {
            // The frame only counts as a sign of life. The peer resends its content on the active link.
            return;
        }
        match frame {
            Frame::Hello(hello) if phase == Phase::Handshake && link.hello.is_none() => {
                self.on_hello_frame(id, hello)
            }
            Frame::Hello(_) => self.env.close_misbehaving(id, "sent a second Hello"),
            // A refusal can abort a join or stop this node, so it is not accepted from an unidentified
            // dialler, which might belong to another cluster.
            Frame::Refuse { .. } if phase == Phase::Handshake && !link.dialled => {
                self.env.close_misbehaving(id, "sent a refusal before Hello");
            }
            Frame::Refuse { reason, min_version, max_version, text, at } => {
                self.on_refuse(id, reason, (min_version, max_version), text, at);
            }
            Frame::Skipped(_) => self.on_skipped(id),
            Frame::Members(claims) => self.on_members(id, claims),
            Frame::Resume { down, generation, peer_generation, received } => {
                self.admitted_by_peer(id);
                let resume = Resume { generation, peer_generation, received };
                handshake::on_resume(&mut self.env, &mut self.rpc, id, down, resume);
            }
            frame if link.is_active() => self.on_active(id, frame),
            _ => self.env.close_misbehaving(id, "sent a frame before the handshake was complete"),
        }
    }

    /// Handles the hint that the link's decoder has just read.
    fn on_skipped(&mut self, id: LinkId) {
        let link = self.env.links.get_mut(&id).expect("the link that delivered the frame is still open");
        match link.decoder.take_hint() {
            Some(Hint::ClusterId(peer)) => self.on_cluster_id(id, peer),
            Some(Hint::Kinds(kinds)) if link.peer().is_some() => self.on_kinds(id, kinds),
            hint => on_hint(&mut self.env, &mut self.events, &mut self.join, id, hint),
        }
    }

    /// Handles a frame that is valid only on an active link.
    fn on_active(&mut self, id: LinkId, frame: Frame) {
        let env = &mut self.env;
        match frame {
            Frame::Run { origin, first, count, events } => {
                self.events.on_run(env, id, origin, first, count, &events);
            }
            Frame::Fragment { origin, seq, total, offset, bytes } => {
                self.events.on_fragment(env, id, origin, seq, total, offset, &bytes);
            }
            Frame::Data { lane, offset, bytes } => match Lane::from_number(lane) {
                Some(lane) => {
                    if let Some(peer) = self.rpc.on_data(env, id, lane, offset, bytes) {
                        self.events.ack_if_threshold_reached(env, id);
                        rpc::session_updated(env, id, peer);
                    }
                }
                None => env.close_misbehaving(id, "sent data on an unknown lane"),
            },
            Frame::Have(entries) => self.events.on_have(env, id, entries),
            Frame::Behind { origin, upto, members, depth } => {
                self.events.on_behind(env, id, origin, Subtree { upto, members, depth });
            }
            Frame::Want { origin, from } => self.events.on_want(env, id, origin, from),
            Frame::Stable { origin, upto } => self.events.on_stable(env, id, origin, upto),
            Frame::Gap { origin, next } => self.events.on_gap(env, id, origin, next),
            Frame::Lacks { origin, from, told } => self.events.on_lacks(env, id, origin, from, !told),
            Frame::Types { origin, first, entries } => self.events.on_types(env, id, origin, first, entries),
            Frame::Credit { events, calls, bulk } => {
                rpc::on_credit(env, id, events, calls, bulk);
                self.events.evaluate_trial(env, id);
            }
            Frame::Ack { received } => self.rpc.on_ack(env, id, received),
            Frame::Heartbeat => on_heartbeat(env, &mut self.events, id),
            Frame::Alive => {
                env.links
                    .get_mut(&id)
                    .expect("the link that delivered the frame is still open")
                    .peer_is_relaxed = true
            }
            Frame::Reports(reports) => {
                let due = self.detector.on_reports(env, id, &reports);
                self.evaluate(due);
            }
            Frame::Digest { view, told } => {
                view_sync::on_digest(env, &mut self.detector, id, view, told);
            }
            Frame::Pipe { route, what } => self.on_relayed_frame(id, &route, what),
            Frame::Welcome { baseline, donors, last } => self.on_welcome(id, baseline, donors, last),
            Frame::Remembered(claims) => self.on_remembered(id, claims),
            Frame::Leave => self.on_leave(id),
            Frame::Hello(_)
            | Frame::Refuse { .. }
            | Frame::Skipped(_)
            | Frame::Members(_)
            | Frame::Resume { .. } => unreachable!("`on_frame` handles these"),
        }
    }

    /// Handles a tunnel frame, which is either for this node or to be forwarded.
    pub(super) fn on_relayed_frame(&mut self, id: LinkId, route: &Route, what: Piped) {
        let Some(link) = self.env.links.get(&id) else { return };
        let peer = link.active_peer().map(|life| life.node);
        if link.relayed {
            return self.env.close_misbehaving(id, "sent a tunnel frame inside a tunnel");
        }
        // Each hop verifies the previous one, so a frame cannot be injected in the middle of a path.
        if route.receiver() != Some(self.env.own_life().node) || route.sender() != peer {
            return self
                .env
                .close_misbehaving(id, "sent a tunnel frame whose path does not include this link");
        }
        match route.next() {
            None => self.on_tunnel_frame(route, what),
            Some(next) => forward::forward(&mut self.env, route, next, what),
        }
    }

    /// Handles a frame for a tunnel that ends at this node.
    pub(super) fn on_tunnel_frame(&mut self, route: &Route, what: Piped) {
        let known = self.relay.tunnels.by_connection.get(&(route.dialler(), route.number)).copied();
        let known = known.filter(|link| self.relay.tunnels.by_link[link].path == route.way);
        match (known, what) {
            (Some(link), Piped::Bytes { offset, bytes }) => self.on_chunk(link, offset, bytes),
            (Some(link), Piped::Credit { upto }) => self.relay.on_tunnel_credit(&mut self.env, link, upto),
            (Some(link), Piped::End { broken }) => {
                if let Some(at) = broken {
                    self.relay.hop_broken(&mut self.env, link, route, at);
                }
                self.relay.tunnel_closed(&mut self.env, link);
            }
            (None, Piped::Bytes { offset: 0, bytes }) if !route.back => {
                match self.relay.accept_tunnel(&mut self.env, route) {
                    Some(link) => self.on_chunk(link, 0, bytes),
                    None => forward::send_back(&mut self.env, route, Piped::End { broken: None }),
                }
            }
            // The tunnel is unknown, for example after a restart. Notify the sender, so that it need not wait
            // for a timeout.
            (None, Piped::Bytes { .. }) => {
                forward::send_back(&mut self.env, route, Piped::End { broken: None })
            }
            (None, _) => {}
        }
    }

    fn on_chunk(&mut self, link: LinkId, offset: u64, bytes: Bytes) {
        let now = self.env.now;
        let Some(tunnel) = self.relay.tunnels.by_link.get_mut(&link) else { return };
        let end = tunnel.received + bytes.len() as u64;
        if offset != tunnel.received {
            // Bytes were dropped or reordered when a link on the path was replaced. Tunnels do not
            // retransmit, so close this one and let the session resume on the next link.
            return self.relay.tunnel_failed(&mut self.env, link);
        }
        if end > tunnel.granted {
            return self.env.close_misbehaving(link, "exceeded its flow control credit in a tunnel");
        }
        tunnel.received = end;
        tunnel.heard = now;
        if end + WINDOW / 2 >= tunnel.granted {
            let hop = tunnel.next_hop();
            let route = tunnel.route();
            // If the queue is full, the next chunk retries the grant.
            if forward::queue_for(&mut self.env, hop, route, Piped::Credit { upto: end + WINDOW }) {
                tunnel.granted = end + WINDOW;
            }
        }
        self.handle_received(now, link, bytes);
    }
}

/// Handles a hint that does not concern the cluster record.
fn on_hint(env: &mut Env, events: &mut EventDelivery, join: &mut Join, id: LinkId, hint: Option<Hint>) {
    let link = &env.links[&id];
    // During the handshake, accept only padding and the info schema that precedes the peer's own membership
    // claim.
    let may_be_early = |hint: &Hint| match hint {
        Hint::Padding { .. } => true,
        Hint::Info { of, .. } => link.peer().is_some_and(|life| life.node == *of),
        _ => false,
    };
    let Some(hint) = hint.filter(|hint| link.is_active() || may_be_early(hint)) else {
        env.counters.frames_skipped += 1;
        return;
    };
    match hint {
        Hint::Padding { .. } => {}
        Hint::ClusterId(_) | Hint::Kinds(_) => unreachable!("`on_skipped` handles these"),
        Hint::DialledBack { address, result } => join.on_dialled_back(env, id, address, result),
        Hint::Info { of, info, shape } => infos::learn(env, of, info, shape),
        Hint::SeenAt { node, address } => paths::dial_observed_address(env, node, address),
        Hint::Ended(ages) => events.learn_ages(env, ages),
        Hint::Expired { has_state, positions } => events.learn_expired(env, id, has_state, positions),
        Hint::Ignores(ignores) => events.on_ignores(env, id, ignores),
        Hint::Skip { last } => events.on_skip(env, id, last),
        Hint::Predecessor { origin, last } => events.on_predecessor(env, origin, last),
        Hint::Emitters(emitters) => events.emitters.learn(emitters),
        Hint::KeepData(nodes) => env.members.keep_data(nodes),
        Hint::Shape { of, shape } => {
            env.out.extend(link.active_peer().map(|by| Output::Shape { by, of, shape }));
        }
    }
}

/// Responds to a `Heartbeat` with pending acknowledgements or a heartbeat of our own.
fn on_heartbeat(env: &mut Env, events: &mut EventDelivery, id: LinkId) {
    let now = env.now;
    events.forward_ack_request(env, id);
    let link = env.links.get_mut(&id).expect("the link that delivered the frame is still open");
    link.peer_is_relaxed = false;
    if link.acks.any() {
        events.ack_now(env, id);
    } else if now >= link.last_sent + env.config.heartbeat / 2 {
        link.add_heartbeat(now);
        env.request_control_write(id);
    }
    heartbeats::send(env, events);
}
