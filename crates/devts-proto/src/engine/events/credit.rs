//! Credit-based flow control, which limits the received bytes that handlers have not consumed yet.
//!
//! Credit for events is tracked per link, and credit for calls per session.

use super::acks::ACK_BYTES;
use crate::config::MAX_RUN;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::engine::env::peer::Peer;
use crate::id::{LinkId, NodeId};
use crate::wire::Frame;

/// Minimum receive window of a peer, regardless of the number of links. Events of up to `MAX_RUN` bytes are
/// not fragmented, so a smaller window could block such an event forever.
const MIN_WINDOW: usize = 128 * 1024;
const _: () = assert!(
    MIN_WINDOW >= MAX_RUN + MIN_WINDOW / 4,
    "a run must fit even while a quarter of the window is withheld"
);

/// Returns the receive window of one peer, which applies separately to events and to calls.
///
/// If the configured windows of all links exceed the budget, each link gets an equal share. Unconsumed bytes
/// from disconnected nodes are subtracted from the budget first.
pub(crate) fn receive_window(env: &Env) -> usize {
    let budget = env.config.receive_budget.saturating_sub(env.disconnected_backlog);
    // Each link has two windows, one for events and one for calls.
    let share = budget / (2 * env.links.len().max(1));
    env.config.receive_window.min(share.max(MIN_WINDOW))
}

/// Recomputes how many bytes from disconnected nodes are still waiting for handlers.
fn recount_disconnected_backlog(env: &mut Env) {
    let absent = env.peers.values().filter(|peer| peer.link.is_none());
    let absent: usize = absent.map(|peer| peer.unconsumed + peer.session.unconsumed()).sum();
    env.disconnected_backlog =
        absent + env.orphaned_backlog.values().map(|(events, calls)| events + calls).sum::<usize>();
}

/// Continues to count a removed peer's unconsumed bytes against the receive budget until handlers have
/// consumed them.
pub(crate) fn keep_orphaned_backlog(env: &mut Env, peer: &Peer) {
    let events = peer.unconsumed;
    let calls = peer.session.unconsumed();
    if events + calls > 0 {
        let left = env.orphaned_backlog.entry(peer.life.node).or_default();
        *left = (left.0 + events, left.1 + calls);
    }
}

/// Sets the initial credit of a new link. It stays at the minimum until the first event or call, so that idle
/// peers reserve little of the budget.
pub(crate) fn initial_credit(env: &mut Env, id: LinkId) {
    recount_disconnected_backlog(env);
    let window = receive_window(env).min(MIN_WINDOW);
    let Some(link) = env.links.get_mut(&id) else { return };
    let Some(peer) = link.peer().and_then(|life| env.peers.get_mut(&life.node)) else { return };
    // Bytes from earlier links count against the window, so reconnecting does not gain a peer more credit.
    link.flow.granted = window.saturating_sub(peer.unconsumed) as u64;
    peer.session.set_window(window);
}

/// Returns credit for event and call bytes from `via` that handlers have consumed.
pub(crate) fn consumed(env: &mut Env, via: NodeId, mut events: usize, mut calls: usize) {
    let link = env.link_to(via);
    if let Some(peer) = env.peers.get_mut(&via).filter(|_| events > 0) {
        peer.consumed_at = env.now;
    }
    let needs_recount = link.is_none() || !env.orphaned_backlog.is_empty();
    // Bytes are consumed in arrival order, so the backlog left by the node's previous processes is reduced
    // first.
    if let Some(left) = env.orphaned_backlog.get_mut(&via) {
        let first = (events.min(left.0), calls.min(left.1));
        (events, calls) = (events - first.0, calls - first.1);
        *left = (left.0 - first.0, left.1 - first.1);
        if *left == (0, 0) {
            env.orphaned_backlog.remove(&via);
        }
    }
    if let Some(peer) = env.peers.get_mut(&via) {
        peer.unconsumed = peer.unconsumed.saturating_sub(events);
        peer.session.consumed(calls);
    }
    if needs_recount {
        recount_disconnected_backlog(env);
    }
    if let Some(link) = link {
        grant(env, link);
    }
}

/// Returns whether the peer is low on credit, which means that local handlers are the bottleneck.
pub(super) fn is_low_on_credit(env: &Env, link: &Link) -> bool {
    let credit = link.flow.granted.saturating_sub(link.flow.received);
    credit < receive_window(env) as u64 / 4
}

/// Charges received event bytes against the credit. Closes the link and returns `false` if the peer exceeded
/// it.
pub(crate) fn charge_credit(env: &mut Env, id: LinkId, bytes: usize) -> bool {
    let Some(link) = env.links.get_mut(&id) else { return false };
    link.flow.received += bytes as u64;
    if link.flow.received > link.flow.granted {
        env.close_misbehaving(id, "exceeded its flow control credit for events");
        return false;
    }
    true
}

/// Grants enough credit to complete a fragmented event.
pub(crate) fn grant_rest_of_event(env: &mut Env, id: LinkId, missing: usize) {
    let Some(link) = env.links.get_mut(&id) else { return };
    // Handlers cannot consume a partial event, so an event larger than the window would otherwise deadlock.
    if link.flow.received + missing as u64 > link.flow.granted {
        link.flow.granted = link.flow.received + missing as u64;
        send_credit(env, id);
    }
}

/// Grants the peer more credit, but only once the increase justifies a frame. The threshold is a quarter of
/// the window or [`ACK_BYTES`], whichever is less.
pub(crate) fn grant(env: &mut Env, id: LinkId) {
    let window = receive_window(env) as u64;
    let Some(link) = env.links.get_mut(&id) else { return };
    let Some(peer) = link.active_peer().and_then(|life| env.peers.get_mut(&life.node)) else {
        return;
    };
    let limit = link.flow.received + window.saturating_sub(peer.unconsumed as u64);
    let worth = limit >= link.flow.granted + (window / 4).min(ACK_BYTES as u64) || peer.session.credit_due();
    if link.flow.synced && worth {
        // Credit is never revoked, even if the window has shrunk, since the peer may already have used it.
        link.flow.granted = limit.max(link.flow.granted);
        send_credit(env, id);
    }
}

/// Sends the peer its current credit limits.
pub(crate) fn send_credit(env: &mut Env, id: LinkId) {
    let Some(link) = env.links.get(&id) else { return };
    let Some(peer) = link.peer().and_then(|life| env.peers.get_mut(&life.node)) else { return };
    let (calls, bulk) = peer.session.take_credit();
    let events = link.flow.granted;
    env.send_frame(id, &Frame::Credit { events, calls, bulk });
}
