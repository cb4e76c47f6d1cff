//! Sends heartbeats, and lowers their rate on links that no observer depends on.

use super::env::Env;
use super::env::link::Link;
use super::events::EventDelivery;
use crate::id::{LinkId, NodeId};
use crate::time::Instant;
use alloc::vec::Vec;

/// Sends a heartbeat on every link on which one is due soon.
///
/// This also runs when a heartbeat arrives. The heartbeats of idle members therefore become synchronised, and
/// each member wakes up a few times per second instead of once per link.
pub(super) fn send(env: &mut Env, events: &mut EventDelivery) {
    let now = env.now;
    let early = env.config.heartbeat - env.config.heartbeat / 4;
    let due = |link: &&mut Link| link.is_active() && now >= link.next_heartbeat(early);
    let mut beats = Vec::new();
    for link in env.links.values_mut().filter(due) {
        // Do not pile up heartbeats on a stalled link. The queued frame is just as good a sign of life.
        if !link.control.is_empty() {
            link.last_sent = now;
            continue;
        }
        link.add_heartbeat(now);
        beats.push(link.id);
    }
    for link in &beats {
        env.request_control_write(*link);
    }
    events.release_skips(env);
    if !beats.is_empty() {
        events.announce_stable(env);
        events.announce_positions(env);
    }
}

/// Switches a link to the longer, relaxed heartbeat interval if this node does not observe the peer and has
/// nothing in flight to it.
pub(super) fn relax(env: &mut Env, events: &mut EventDelivery, id: LinkId, node: NodeId) {
    let now = env.now;
    if env.neighbours.observes(node) || env.neighbours_outdated() || events.awaits_events(id) {
        return;
    }
    let Some(link) = env.links.get_mut(&id).filter(|link| !link.relaxed && !link.relayed && !link.draining)
    else {
        return;
    };
    let Some(peer) = env.peers.get_mut(&node).filter(|peer| peer.link == Some(id)) else { return };
    let sent = link.flow.cursors.get(&env.members.me().life).map_or(0, |cursor| cursor.next - 1);
    if peer.acked >= sent && peer.session.is_idle() {
        link.relaxed = true;
        peer.set_relaxed(now, true);
    }
}

/// Returns the time at which the next heartbeat is due.
pub(super) fn next_due(env: &Env) -> Instant {
    let up = env.links.values().filter(|link| link.is_active());
    up.map(|link| link.next_heartbeat(env.config.heartbeat)).min().unwrap_or(Instant::NEVER)
}
