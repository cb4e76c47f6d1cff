//! Point-to-point calls: connects this node's commands and outputs to the session with each peer.
//!
//! [`crate::session`] provides ordering, acknowledgements and flow control. [`deadlock`] detects cyclic
//! waits.

pub(super) mod deadlock;

use super::env::link::{AckKind, Link};
use super::env::{Env, neighbours};
use super::events::{EventDelivery, credit};
use super::{CallError, ChannelEnd, Outcome, Output, RequestError, Room, StateRefusal, Undeliverable};
use crate::claim::Vector;
use crate::id::{ChannelId, Life, LinkId, NodeId, RequestId};
use crate::session::{Ended, Incoming, Lane, Session, SessionError};
use crate::sorted::SortedMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;
use deadlock::{Probe, WaitGraph};

/// The arguments of [`Engine::request`](super::Engine::request).
#[derive(Clone, Copy, Debug)]
pub struct RequestArgs<'a> {
    /// The event's index in this node's type table.
    pub ty: u16,
    /// The encoded event.
    pub body: &'a [u8],
    /// How long to wait for the reply.
    pub timeout: Duration,
    /// Whether the caller is a handler, hook or `with` closure of this node. The node then runs no other
    /// handler until the reply arrives.
    pub in_turn: bool,
}

impl<'a> RequestArgs<'a> {
    /// Creates the arguments for a request that does not block this node's handlers.
    pub fn new(ty: u16, body: &'a [u8], timeout: Duration) -> RequestArgs<'a> {
        RequestArgs { ty, body, timeout, in_turn: false }
    }
}

/// Call state that is shared across peers. The sessions themselves are in the peer records.
#[derive(Debug, Default)]
pub(super) struct Rpc {
    pub(super) wait_graph: WaitGraph,
    pub(super) refuses_requests: bool,
    pub(super) refuses_calls: bool,
    /// The schemas that this node announces outside its table of event types, such as the snapshot schema, by
    /// name.
    pub(super) shapes: SortedMap<String, String>,
    /// A scratch buffer, kept to reuse its allocation.
    incoming: Vec<Incoming>,
}

impl Rpc {
    /// Sends a request. If the caller blocks this node's handlers, the wait is recorded for deadlock
    /// detection.
    pub(super) fn request(
        &mut self,
        env: &mut Env,
        to: NodeId,
        args: RequestArgs<'_>,
        is_of_quorum: bool,
    ) -> Result<RequestId, CallError> {
        let now = env.now;
        let session = member_session(env, to)?;
        let request = session.request_for(now, (args.ty, args.body), args.timeout, is_of_quorum);
        let request = call_queued(env, to, request)?;
        if args.in_turn {
            self.begin_wait(env, to, request);
        }
        Ok(request)
    }

    /// Cancels a request, so that no `Reply` is output for it.
    pub(super) fn cancel(&mut self, env: &mut Env, to: NodeId, request: RequestId) {
        self.end_wait(to, request);
        if let Some(peer) = env.peers.get_mut(&to) {
            peer.session.cancel(request);
            env.request_write_to(to);
        }
    }

    /// Handles a `Data` frame. Returns the peer, or `None` after a protocol violation.
    pub(super) fn on_data(
        &mut self,
        env: &mut Env,
        id: LinkId,
        lane: Lane,
        offset: u64,
        bytes: Bytes,
    ) -> Option<NodeId> {
        let now = env.now;
        let (link, life) = env.links.get_mut(&id)?.with_peer()?;
        link.schedule_ack(now, AckKind::Calls, bytes.len());
        neighbours::dial_on_demand(env, life.node);
        let window = credit::receive_window(env);
        let peer = env.peers.get_mut(&life.node)?;
        if lane == Lane::Calls {
            peer.session.set_window(window);
            if self.refuses_requests {
                peer.session.refuse_requests();
            }
            if self.refuses_calls {
                peer.session.refuse_calls();
            }
        }
        let mut incoming = core::mem::take(&mut self.incoming);
        let before = peer.session.counters();
        let received = peer.session.receive(now, lane, offset, bytes, &mut incoming);
        let after = peer.session.counters();
        let arriving = peer.session.state_arriving().filter(|_| lane == Lane::Bulk);
        env.counters.requests_busy += after.busy - before.busy;
        env.counters.channels_refused += after.channels_refused - before.channels_refused;
        env.counters.replies_ignored += after.replies_ignored - before.replies_ignored;
        env.counters.states_refused += after.states_refused - before.states_refused;
        self.take(env, life, &mut incoming);
        self.incoming = incoming;
        if let Some((ask, received, len)) = arriving {
            env.out.push_back(Output::StateArriving { from: life.node, ask, received, len });
        }
        if let Err(error) = received {
            self.session_broken(env, id, life.node, error);
            return None;
        }
        Some(life.node)
    }

    pub(super) fn on_ack(&mut self, env: &mut Env, id: LinkId, received: [u64; 3]) {
        let Some((link, life)) = env.links.get_mut(&id).and_then(Link::with_peer) else { return };
        let Some(peer) = env.peers.get_mut(&life.node) else { return };
        let mut incoming = Vec::new();
        let held_back = peer.session.has_unacked_refusals();
        let acked = peer.session.acked(env.now, received, &mut incoming);
        // Sends that this node refused are acknowledged only after the peer has received the refusals. The
        // peer has now received them, so schedule the acknowledgement.
        if held_back && !peer.session.has_unacked_refusals() {
            link.schedule_ack(env.now, AckKind::Calls, 0);
        }
        self.take(env, life, &mut incoming);
        match acked {
            Ok(()) => session_updated(env, id, life.node),
            Err(error) => self.session_broken(env, id, life.node, error),
        }
    }

    /// Handles a protocol violation within a session. A new link would resume the same session, so the
    /// session is ended and pending calls fail on both nodes.
    pub(super) fn session_broken(&mut self, env: &mut Env, id: LinkId, node: NodeId, error: SessionError) {
        env.close_misbehaving(id, &error.to_string());
        if let Some(peer) = env.peers.get_mut(&node) {
            let ended = peer.session.end();
            self.session_ended(env, node, ended, Undeliverable::PeerDown);
        }
    }

    /// Converts the messages that a session received into outputs.
    pub(super) fn take(&mut self, env: &mut Env, from: Life, incoming: &mut Vec<Incoming>) {
        for message in incoming.drain(..) {
            self.output_message(env, from, message);
        }
    }

    fn output_message(&mut self, env: &mut Env, from: Life, message: Incoming) {
        let peer = from.node;
        let output = match message {
            Incoming::Call { call, cost } => {
                env.counters.calls_delivered += 1;
                Output::Call { from, call, cost }
            }
            Incoming::Interest { request, interest } => Output::Interest { from, request, interest },
            Incoming::Reply { request, outcome, body } => {
                self.end_wait(peer, request);
                Output::Reply { from: peer, request, result: result_of(outcome, body) }
            }
            Incoming::ChannelData { channel, body } => Output::ChannelData { peer, channel, body },
            Incoming::ChannelClosed { channel, why } => Output::ChannelClosed { peer, channel, why },
            Incoming::ChannelFailed { channel, text } => {
                env.out.push_back(Output::ChannelFailed { peer, channel, text });
                Output::ChannelClosed { peer, channel, why: ChannelEnd::PeerGone }
            }
            Incoming::ChannelRoom { channel } => Output::Room(Room::Channel(peer, channel)),
            Incoming::StateAsked { ask, vector, merge } => Output::StateAsked { from, ask, vector, merge },
            Incoming::StateGiven { ask, vector, state } => {
                Output::StateGiven { from: peer, ask, vector, state }
            }
            Incoming::StateRefused { ask, why } => Output::StateRefused { from: peer, ask, why },
            Incoming::Delivered { receipt } => Output::Delivered { to: peer, receipt },
            Incoming::Refused { ty, receipt } => {
                env.counters.calls_undeliverable += 1;
                if let Some(peer) = env.peers.get_mut(&peer) {
                    peer.is_stopping = true;
                }
                let receipts = receipt.into_iter().collect();
                Output::Undeliverable { to: peer, why: Undeliverable::PeerDown, types: [ty].into(), receipts }
            }
            Incoming::Probe { initiator, wait, request } => {
                return self.on_probe(env, Probe { from: peer, initiator, wait, request });
            }
        };
        env.out.push_back(output);
    }

    /// Fails the requests whose deadline has passed.
    pub(super) fn expire_requests(&mut self, env: &mut Env) {
        let nodes: Vec<NodeId> = env.peers.keys().copied().collect();
        for from in nodes {
            let expired = |env: &mut Env| env.peers.get_mut(&from)?.session.take_expired(env.now);
            while let Some((request, may_run)) = expired(env) {
                self.end_wait(from, request);
                let error = if may_run { RequestError::Timeout } else { RequestError::Unreachable };
                env.out.push_back(Output::Reply { from, request, result: Err(error) });
            }
        }
    }

    /// Fails all operations that were pending in a session that has ended.
    pub(super) fn session_ended(&mut self, env: &mut Env, peer: NodeId, ended: Ended, why: Undeliverable) {
        let error = match why {
            Undeliverable::PeerRestarted => RequestError::PeerRestarted,
            _ => RequestError::PeerDown,
        };
        for request in ended.requests {
            self.end_wait(peer, request);
            env.out.push_back(Output::Reply { from: peer, request, result: Err(error.clone()) });
        }
        for channel in ended.channels {
            env.out.push_back(Output::ChannelClosed { peer, channel, why: ChannelEnd::PeerGone });
        }
        for ask in ended.asks {
            state_refused(env, peer, ask, StateRefusal::PeerDown);
        }
        if !ended.types.is_empty() || !ended.receipts.is_empty() {
            env.counters.calls_undeliverable += ended.types.len() as u64;
            let types = ended.types;
            let receipts = ended.receipts;
            env.out.push_back(Output::Undeliverable { to: peer, why, types, receipts });
        }
        // Wake callers that were blocked on the session's buffer, which is now empty.
        env.out.push_back(Output::Room(Room::Calls(peer)));
    }
}

pub(super) fn send_with(
    env: &mut Env,
    to: NodeId,
    ty: u16,
    body: &[u8],
    receipt: Option<u64>,
) -> Result<(), CallError> {
    let sent = member_session(env, to)?.send(ty, body, receipt);
    call_queued(env, to, sent)
}

/// Declares a request a straggler.
pub(super) fn leave_behind(env: &mut Env, to: NodeId, request: RequestId) {
    if let Some(peer) = env.peers.get_mut(&to) {
        peer.session.leave_behind(request);
        env.request_write_to(to);
    }
}

/// Sends a message on a channel.
pub(super) fn channel_send(
    env: &mut Env,
    peer: NodeId,
    channel: ChannelId,
    body: &[u8],
) -> Result<(), CallError> {
    let session = env.peers.get_mut(&peer).map(|peer| &mut peer.session).ok_or(CallError::Closed)?;
    let sent = session.channel_send(channel, body);
    env.request_write_to(peer);
    sent
}

/// Closes a channel. See [`Session::channel_close`].
pub(super) fn channel_close(env: &mut Env, peer: NodeId, channel: ChannelId, why: ChannelEnd) {
    if let Some(open) = env.peers.get_mut(&peer) {
        open.session.channel_close(channel, why);
        env.request_write_to(peer);
    }
}

/// Ends a channel with the error of its handler.
pub(super) fn channel_fail(env: &mut Env, peer: NodeId, channel: ChannelId, text: &str) {
    if let Some(open) = env.peers.get_mut(&peer) {
        open.session.channel_fail(channel, text);
        env.request_write_to(peer);
    }
}

/// Returns credit for a channel message of `bytes` bytes that the application has consumed.
pub(super) fn channel_consumed(env: &mut Env, peer: NodeId, channel: ChannelId, bytes: usize) {
    if let Some(open) = env.peers.get_mut(&peer) {
        open.session.channel_consumed(channel, bytes);
        env.request_write_to(peer);
    }
}

/// Requests a snapshot from `donor`.
pub(super) fn ask_state(
    env: &mut Env,
    events: &mut EventDelivery,
    donor: NodeId,
    ask: u64,
    mut vector: Vector,
    merge: bool,
) {
    vector.retain(|origin, _| !events.is_expired(env, *origin));
    let asked = member_session(env, donor).and_then(|session| session.ask_state(ask, &vector, merge));
    match asked {
        Ok(()) => env.request_write_to(donor),
        Err(CallError::NotMember) => state_refused(env, donor, ask, StateRefusal::PeerDown),
        Err(_) => state_refused(env, donor, ask, StateRefusal::NotReady),
    }
}

fn state_refused(env: &mut Env, from: NodeId, ask: u64, why: StateRefusal) {
    env.out.push_back(Output::StateRefused { from, ask, why });
}

/// Sends the snapshot that `to` requested, with its version vector.
pub(super) fn give_state(
    env: &mut Env,
    events: &mut EventDelivery,
    to: Life,
    ask: u64,
    vector: Vector,
    state: Bytes,
) {
    if let Some(link) = env.link_to(to.node) {
        events.send_ages(env, link, vector.keys().copied());
    }
    events.window.covered_by_snapshot(vector.get(&env.own_life()).copied().unwrap_or(0));
    with_session(env, to, |session| session.give_state(ask, vector, state));
}

pub(super) fn member_session(env: &mut Env, node: NodeId) -> Result<&mut Session, CallError> {
    if env.members.alive(node).is_none() {
        return Err(CallError::NotMember);
    }
    neighbours::ensure_tracked(env, node);
    neighbours::dial_on_demand(env, node);
    env.peers.get_mut(&node).map(|peer| &mut peer.session).ok_or(CallError::NotMember)
}

pub(super) fn with_session(env: &mut Env, life: Life, act: impl FnOnce(&mut Session)) {
    neighbours::dial_on_demand(env, life.node);
    if let Some(peer) = env.peers.get_mut(&life.node).filter(|peer| peer.life == life) {
        act(&mut peer.session);
        env.request_write_to(life.node);
    }
}

/// Counts an accepted call and requests a write. If the call failed with `Full`, the write asks the peer for
/// an acknowledgement, which frees buffer capacity.
pub(super) fn call_queued<T>(
    env: &mut Env,
    to: NodeId,
    queued: Result<T, CallError>,
) -> Result<T, CallError> {
    env.counters.calls_sent += u64::from(queued.is_ok());
    env.request_write_to(to);
    queued
}

pub(super) fn on_credit(env: &mut Env, id: LinkId, events: u64, calls: u64, bulk: u64) {
    let Some(link) = env.links.get_mut(&id) else { return };
    link.flow.limit = link.flow.limit.max(events);
    if let Some(peer) = link.peer().and_then(|life| env.peers.get_mut(&life.node)) {
        peer.session.granted(calls, bulk);
    }
    env.request_write(id);
}

/// Follows up on a change to the session: wakes blocked callers, sends credit and requests a write, as
/// needed.
pub(super) fn session_updated(env: &mut Env, id: LinkId, node: NodeId) {
    let Some(peer) = env.peers.get_mut(&node) else { return };
    if peer.session.take_room() {
        env.out.push_back(Output::Room(Room::Calls(node)));
    }
    let has_data = peer.session.has_any_data();
    if peer.session.credit_due() {
        credit::send_credit(env, id);
    }
    if has_data {
        env.request_write(id);
    }
}

fn result_of(outcome: Outcome, body: Bytes) -> Result<Bytes, RequestError> {
    match outcome {
        Outcome::Ok => Ok(body),
        Outcome::NoHandler => Err(RequestError::NoHandler),
        Outcome::Busy => Err(RequestError::Busy),
        Outcome::Remote => Err(RequestError::Remote(String::from_utf8_lossy(&body).into_owned())),
    }
}

#[cfg(test)]
mod tests;
