//! Exchanges the [`ClusterRecord`] with peers, and changes it on behalf of the driver.

use super::Engine;
use super::env::link::Phase;
use crate::cluster_record::{ClusterId, ClusterRecord, IdState, Kind, KindState, MAX_KINDS};
use crate::id::LinkId;
use crate::time::Instant;
use crate::wire::{CLUSTER_ID, Hello, cluster_hash};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

/// For how long a peer with an id keeps this node from creating a cluster. A peer that has only voted for
/// this node needs a moment to join it.
const AWAIT_PEER_WITH_ID: Duration = Duration::from_secs(10);

#[doc(hidden)]
impl Engine {
    /// Sets the record that this node has stored. Must be called before [`Engine::join`].
    ///
    /// With `needs_id`, this node gives a provisional id to a cluster that has data without one.
    pub fn restore_cluster_record(&mut self, stored: &ClusterRecord, needs_id: bool) {
        self.env.cluster.needs_id = needs_id;
        self.env.merge_record(stored.id, stored.entries());
    }

    /// Returns this node's copy of the record. [`Output::ClusterRecord`](super::Output::ClusterRecord)
    /// reports its changes.
    pub fn cluster_record(&self) -> &ClusterRecord {
        &self.env.cluster.record
    }

    /// Creates the cluster with these kinds. Returns `false`, and changes nothing, if the cluster exists or a
    /// node of an existing cluster is about to join.
    pub fn create_cluster(&mut self, now: Instant, kinds: &[(&str, KindState)]) -> bool {
        let cluster = &self.env.cluster;
        if cluster.record.exists() || cluster.id_seen_at.is_some_and(|at| now < at + AWAIT_PEER_WITH_ID) {
            return false;
        }
        let state = if cluster.needs_id { IdState::Created } else { IdState::Draft };
        self.env.advance_record(state, self.entries_for(kinds));
        self.settle();
        true
    }

    /// Puts kinds into a state.
    pub fn record_kinds(&mut self, kinds: &[(&str, KindState)]) {
        self.env.merge_record(ClusterId::default(), self.entries_for(kinds));
    }

    fn entries_for(&self, kinds: &[(&str, KindState)]) -> Vec<Kind> {
        kinds.iter().map(|(kind, state)| self.env.cluster.record.entry_for(kind, *state)).collect()
    }
}

impl Engine {
    /// Handles a `Hello` frame. If an id follows it, the `Hello` waits for that id, so that a node of another
    /// cluster is refused before it can even vote.
    pub(super) fn on_hello_frame(&mut self, id: LinkId, hello: Box<Hello>) {
        let link = self.env.links.get_mut(&id).expect("the link that delivered the frame is still open");
        if hello.features & CLUSTER_ID == 0 {
            self.on_hello(id, *hello);
        } else {
            link.hello = Some(hello);
        }
    }

    pub(super) fn on_kinds(&mut self, id: LinkId, kinds: Vec<Kind>) {
        let link = self.env.links.get_mut(&id).expect("the link that delivered the frame is still open");
        link.kinds.extend(kinds);
        if link.kinds.len() > MAX_KINDS {
            self.env.close_misbehaving(id, "sent a cluster record with too many kinds");
        }
    }

    pub(super) fn on_cluster_id(&mut self, id: LinkId, peer: ClusterId) {
        let link = self.env.links.get_mut(&id).expect("the link that delivered the frame is still open");
        link.cluster = Some(peer);
        match (link.hello.take(), link.phase) {
            (Some(hello), _) => {
                self.note_introduced_id(peer, &hello);
                self.on_hello(id, *hello);
            }
            (None, Phase::Active(_)) => _ = self.adopt_record(id),
            (None, Phase::Identified(_)) => {} // the record counts only once its sender is admitted
            (None, _) => self.env.close_misbehaving(id, "sent a cluster id without a Hello"),
        }
    }

    fn note_introduced_id(&mut self, peer: ClusterId, hello: &Hello) {
        let env = &mut self.env;
        if peer.state != IdState::Draft && hello.cluster() == cluster_hash(&env.config.cluster) {
            env.cluster.id_seen_at = Some(env.now);
        }
        // A guest has no data, so it follows its seed addresses to a cluster that has replaced its own.
        let is_lost_guest = env.members.me().is_guest() && env.links.values().all(|link| !link.is_active());
        if is_lost_guest && env.cluster.record.id.conflicts_with(peer) {
            env.cluster.record = ClusterRecord::default();
        }
    }

    /// Merges what a peer has sent of its record. If the peer belongs to another cluster, closes the link and
    /// returns `false`.
    pub(super) fn adopt_record(&mut self, id: LinkId) -> bool {
        let link = self.env.links.get_mut(&id).expect("the link that delivered the frame is still open");
        let kinds = core::mem::take(&mut link.kinds);
        match link.cluster {
            peer if self.env.cluster.excludes(peer, link.is_guest) => {
                self.join.refuse_other_id(&mut self.env, id);
                return false;
            }
            _ if link.is_guest => {} // a guest could bring the record of its previous cluster
            Some(peer) => self.env.merge_record(peer, kinds),
            // A cluster with a member of 0.1.6 is older than `devts init`, and does not need it.
            None if self.env.cluster.needs_id => self.env.advance_record(IdState::Provisional, Vec::new()),
            None => {}
        }
        true
    }
}
