//! Makes emitters keep waiting for a receiver for a short time after the receiver loses its link.
//!
//! Most such receivers reconnect immediately or find another parent in the broadcast tree. They would see a
//! gap if the events that they need were evicted in the meantime.

use super::BroadcastTree;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::engine::events::topology::topology;
use crate::id::{Life, NodeId};
use crate::sorted::SortedMap;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// How long emitters wait for a disconnected receiver. This is enough for an immediate redial, or for a
/// switch to another parent, which happens after one second.
const REATTACH_TIMEOUT: Duration = Duration::from_secs(2);

/// The position of a disconnected receiver in the events of one origin.
#[derive(Debug)]
struct Detached {
    node: NodeId,
    /// The last event that the receiver and its subtree have acknowledged.
    upto: u64,
    /// This node's own position at the time when the receiver first reported again. The receiver counts as
    /// reattached once it has caught up to that position.
    last: Option<u64>,
    until: Instant,
}

/// The disconnected receivers of each origin. A node occurs at most once per origin.
#[derive(Debug, Default)]
pub(super) struct DetachedReceivers(SortedMap<Life, Vec<Detached>>);

impl DetachedReceivers {
    /// Records that `node` has the events of `origin` up to `seq`, while this node has them up to `position`.
    fn reattach(&mut self, node: NodeId, origin: Life, seq: u64, position: u64) {
        let Some(all) = self.0.get_mut(&origin) else { return };
        if let Some(at) = all.iter().position(|receiver| receiver.node == node) {
            let receiver = &mut all[at];
            receiver.upto = receiver.upto.max(seq);
            // The target is fixed at the first report. A receiver might never reach a target that moves with
            // a busy origin.
            if seq >= *receiver.last.get_or_insert(position) {
                all.swap_remove(at);
            }
        }
        if all.is_empty() {
            self.0.remove(&origin);
        }
    }

    /// Returns the time at which the next disconnected receiver times out.
    pub(super) fn next_expiry(&self) -> Instant {
        self.0.values().flatten().map(|receiver| receiver.until).min().unwrap_or(Instant::NEVER)
    }
}

impl BroadcastTree {
    /// Keeps waiting for the receivers behind a link that has closed.
    pub(crate) fn detach_receivers(&mut self, env: &Env, link: &Link) {
        // A draining link has already been replaced, and the new link serves the same receivers.
        let Some(life) = link.active_peer().filter(|_| topology(env).has_forwarders() && !link.draining)
        else {
            return;
        };
        let Some(peer) = env.peers.get(&life.node) else { return };
        for origin in link.flow.cursors.keys().copied() {
            let (upto, waited) = match origin == env.own_life() {
                true => (
                    link.subtree_position_with(origin, peer.acked),
                    !peer.exclusion.is_excluded() && !link.is_guest,
                ),
                false => (link.subtree_position(origin), !link.is_excluded(origin)),
            };
            let all = self.detached.0.entry(origin).or_default();
            all.retain(|receiver| receiver.node != life.node);
            // An excluded receiver must not start blocking the emitter by losing its link.
            if waited {
                all.push(Detached { node: life.node, upto, last: None, until: env.now + REATTACH_TIMEOUT });
            }
        }
        self.detached.0.retain(|_, all| !all.is_empty());
    }

    /// Returns the positions of the disconnected receivers of `origin` that are still members.
    pub(crate) fn detached_positions(&self, env: &Env, origin: Life) -> impl Iterator<Item = u64> {
        let all = self.detached.0.get(&origin).into_iter().flatten();
        all.filter(|receiver| env.members.alive(receiver.node).is_some()).map(|receiver| receiver.upto)
    }

    /// Records that `node` has the events of `origin` up to `seq`, while this node has them up to `position`.
    pub(crate) fn reattach(&mut self, node: NodeId, origin: Life, seq: u64, position: u64) {
        self.detached.reattach(node, origin, seq, position);
    }

    /// Extends the deadlines by `late`, the time for which this process was suspended. No receiver could
    /// reconnect during that time.
    pub(crate) fn forgive_suspension(&mut self, late: Duration) {
        self.detached.0.values_mut().flatten().for_each(|receiver| receiver.until = receiver.until + late);
    }

    /// Drops the receivers that have not returned in time. Returns whether there were any.
    pub(crate) fn expire_detached(&mut self, now: Instant) -> bool {
        if now < self.detached.next_expiry() {
            return false;
        }
        self.detached.0.retain(|_, all| {
            all.retain(|receiver| now < receiver.until);
            !all.is_empty()
        });
        true
    }
}
