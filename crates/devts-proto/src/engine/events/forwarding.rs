//! Connects the [broadcast tree](super::tree) to the rest of event delivery.
//!
//! The tree cannot start a repair, update the send window or send acknowledgements itself. It returns which
//! of these actions are due, and the methods in this file perform them.

use super::topology::direct_link;
use super::{EventDelivery, acks, tree};
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::engine::env::receivers::Subtree;
use crate::id::{Life, LinkId, NodeId};

impl EventDelivery {
    /// Returns the node from which this node receives the events of `origin`, if any.
    pub(crate) fn source_of(&self, env: &Env, origin: Life) -> Option<NodeId> {
        let link = direct_link(env, origin).or_else(|| self.tree.parent_link(origin));
        let link = link.or_else(|| self.repairs.get(&origin)?.link)?;
        Some(env.links.get(&link)?.peer()?.node)
    }

    /// Returns whether events of `origin` are arriving unrequested, from the origin itself or from this
    /// node's parent in the broadcast tree.
    pub(super) fn is_arriving(&self, env: &Env, origin: Life) -> bool {
        direct_link(env, origin).is_some() || self.tree.is_parent_delivering(env, origin)
    }

    /// Requests the events that other neighbours have and that the parent has not delivered in time.
    pub(crate) fn graft_overdue(&mut self, env: &mut Env) {
        for origin in self.tree.take_overdue(env.now) {
            self.start_repair(env, origin);
        }
    }

    /// Finds a new parent for each origin whose events arrived over a link that has closed.
    pub(crate) fn replace_parent(&mut self, env: &mut Env, closed: LinkId) {
        for origin in self.tree.remove_parent(closed) {
            if let Some(link) = tree::best_parent(env, origin) {
                self.request_from(env, link, origin);
            }
        }
    }

    /// Announces new positions to the neighbours outside of the tree.
    pub(crate) fn announce_positions(&mut self, env: &mut Env) {
        self.tree.announce_positions(env, &self.history);
    }

    /// Handles a peer's report of the progress of the receivers below it.
    pub(crate) fn on_behind(&mut self, env: &mut Env, id: LinkId, origin: Life, subtree: Subtree) {
        let me = env.own_life();
        let Some(link) = env.links.get_mut(&id).filter(|link| link.carries_events_of(origin)) else { return };
        if subtree.members == 0 {
            link.flow.subtrees.remove(&origin);
        } else {
            link.flow.subtrees.insert(origin, subtree);
        }
        if origin == me {
            self.update_window(env);
        } else {
            self.subtree_changed(env, origin);
        }
    }

    /// Notifies the parent that a receiver in this node's subtree has made progress or has been removed.
    pub(super) fn subtree_changed(&mut self, env: &mut Env, origin: Life) {
        if let Some(parent) = self.tree.update_subtree(env, &self.history, origin) {
            self.ack_now(env, parent);
        }
    }

    /// Updates all subtrees after receivers were removed from them.
    pub(crate) fn recount_receivers(&mut self, env: &mut Env) {
        for origin in self.tree.outstanding_origins() {
            self.subtree_changed(env, origin);
        }
    }

    /// Stops waiting for the receivers that lost their link and have not returned in time.
    pub(crate) fn expire_detached(&mut self, env: &mut Env) {
        if self.tree.expire_detached(env.now) {
            self.recount_receivers(env);
        }
    }

    /// Passes the parent's request for acknowledgements on to the receivers below this node.
    pub(crate) fn forward_ack_request(&mut self, env: &mut Env, id: LinkId) {
        for (origin, last) in self.tree.record_ack_request(&self.history, id) {
            let is_behind =
                |link: &&Link| link.carries_events_of(origin) && link.subtree_position(origin) < last;
            let behind = env.links.values().filter(is_behind).map(|link| link.id);
            acks::request_acks(env, behind.collect(), origin, last);
        }
    }

    /// Excludes receivers that have been lagging for too long. The forwarder closest to a slow receiver times
    /// out first, so that no healthy subtree is excluded along with that receiver.
    pub(crate) fn check_lag(&mut self, env: &mut Env) {
        for (origin, positions) in self.tree.due_lag_checks(env.now) {
            let has_excluded = self.exclude_laggards(env, origin, &positions);
            self.tree.finish_lag_check(env, origin, self.history.position(origin), has_excluded);
            self.subtree_changed(env, origin);
        }
    }
}
