//! The table of peers, which caches their earliest deadline.
//!
//! Every mutable access marks a peer as changed, so only changed peers need their deadline recomputed.

use super::peer::Peer;
use crate::id::NodeId;
use crate::table::Table;
use crate::time::Instant;
use alloc::vec::Vec;
use core::ops::Deref;

/// The peer records, with change tracking.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    records: Table<NodeId, Peer>,
    /// Peers whose deadline may have changed since it was computed. May contain duplicates.
    changed: Vec<NodeId>,
    /// A lower bound of the deadlines of all peers that are not in `changed`.
    due: Instant,
}

impl Deref for Peers {
    type Target = Table<NodeId, Peer>;

    fn deref(&self) -> &Table<NodeId, Peer> {
        &self.records
    }
}

impl Peers {
    /// Returns a peer mutably and marks it as changed.
    #[inline]
    pub(crate) fn get_mut(&mut self, node: &NodeId) -> Option<&mut Peer> {
        if self.changed.last() != Some(node) {
            self.mark_changed(*node);
        }
        self.records.get_mut(node)
    }

    /// Iterates mutably over all peers, which invalidates the cached deadline.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&NodeId, &mut Peer)> {
        self.invalidate_deadline();
        self.records.iter_mut()
    }

    /// Invalidates the cached deadline, so that those of all peers are recomputed.
    pub(crate) fn invalidate_deadline(&mut self) {
        self.due = Instant::ZERO;
    }

    /// Like [`Self::iter_mut`], without the node ids.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.iter_mut().map(|(_, peer)| peer)
    }

    pub(crate) fn insert(&mut self, node: NodeId, peer: Peer) {
        self.mark_changed(node);
        self.records.insert(node, peer);
    }

    pub(crate) fn remove(&mut self, node: &NodeId) -> Option<Peer> {
        self.records.remove(node)
    }

    fn mark_changed(&mut self, node: NodeId) {
        if self.changed.len() > self.records.len() {
            // Recomputing all deadlines is now cheaper than working through the list.
            self.invalidate_deadline();
            self.changed.clear();
        }
        self.changed.push(node);
    }

    /// Returns the peers whose deadline must be recomputed, and the cached deadline of the rest.
    pub(crate) fn take_changed(&mut self, now: Instant) -> (Vec<NodeId>, Instant) {
        let mut changed = core::mem::take(&mut self.changed);
        if now >= self.due {
            changed.clear();
            changed.extend(self.records.keys());
            self.due = Instant::NEVER;
        }
        (changed, self.due)
    }

    /// Caches `due` as the earliest deadline of all peers except those in `changed`.
    pub(crate) fn cache_deadline(&mut self, changed: Vec<NodeId>, due: Instant) {
        self.changed = changed;
        self.due = due;
    }
}
