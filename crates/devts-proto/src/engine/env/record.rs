//! This node's copy of the [`ClusterRecord`], and how its changes reach the peers.
//!
//! A change is queued on every link before any data that this node receives afterwards. So a node that has
//! just adopted an id cannot relay that cluster's data to a peer of another cluster: the peer learns of the
//! id first, and closes the link.

use super::Env;
use super::link::Link;
use crate::cluster_record::{ClusterId, ClusterRecord, IdState, Kind};
use crate::engine::{CloseReason, Output, Refusal};
use crate::id::LinkId;
use crate::time::Instant;
use crate::wire::{Frame, Hello, Hint};
use alloc::vec::Vec;

/// As many kinds of the greatest length as fit into a frame.
const KINDS_PER_FRAME: usize = 200;

#[derive(Debug)]
pub(crate) struct OwnRecord {
    pub(crate) record: ClusterRecord,
    /// Whether this node gives an id to a cluster that has data without one.
    pub(crate) needs_id: bool,
    /// The number that this node proposes if no peer has supplied one.
    random: u64,
    /// When a peer last introduced itself with an id.
    pub(crate) id_seen_at: Option<Instant>,
}

impl OwnRecord {
    pub(super) fn new(random: u64) -> OwnRecord {
        OwnRecord {
            record: ClusterRecord::default(),
            needs_id: false,
            random: random.max(1),
            id_seen_at: None,
        }
    }

    /// Returns the id, advanced to `state` and with a number.
    pub(crate) fn id_in(&self, state: IdState) -> ClusterId {
        let ClusterId { state: own_state, number } = self.record.id;
        ClusterId { state: state.max(own_state), number: if number == 0 { self.random } else { number } }
    }

    /// Returns whether the peer of a link belongs to another cluster.
    ///
    /// A node of 0.1.6 announces no id. As a member, it cannot belong to a cluster that was created with one.
    pub(crate) fn excludes(&self, peer: Option<ClusterId>, is_guest: bool) -> bool {
        let own = self.record.id;
        peer.map_or(own.state == IdState::Created && !is_guest, |peer| own.conflicts_with(peer))
    }
}

impl Link {
    /// Queues kinds and an id. The id comes last, and makes the peer apply both at once. Otherwise a node
    /// could learn that its cluster exists, and take a kind for new whose entry has yet to arrive.
    pub(crate) fn push_record(&mut self, id: ClusterId, kinds: &[Kind]) {
        kinds.chunks(KINDS_PER_FRAME).for_each(|kinds| self.push_hint(&Hint::Kinds(kinds.to_vec())));
        self.push_hint(&Hint::ClusterId(id));
    }
}

impl Env {
    /// Queues a `Hello`, and the id that belongs to it. A guest announces none, so that every cluster
    /// responds with its own, and the guest can decide whether to follow it.
    pub(crate) fn send_hello(&mut self, link: LinkId, hello: Hello) {
        self.send_frame(link, &Frame::Hello(hello.into()));
        let id = if self.members.me().is_guest() { ClusterId::default() } else { self.cluster.record.id };
        if let Some(link) = self.links.get_mut(&link) {
            link.push_record(id, &[]);
        }
    }

    /// Merges an id that does not conflict with this node's, and kinds. Passes on what has changed.
    pub(crate) fn merge_record(&mut self, id: ClusterId, kinds: Vec<Kind>) {
        let cluster = &mut self.cluster;
        let before = cluster.record.id;
        debug_assert!(!before.conflicts_with(id), "the caller has compared the ids");
        let news = cluster.record.merge_kinds(kinds);
        cluster.record.id = before.merged(id);
        if cluster.needs_id && cluster.record.exists() {
            cluster.record.id = cluster.id_in(IdState::Provisional);
        }
        let id = cluster.record.id;
        if id == before && news.is_empty() {
            return;
        }
        self.out.push_back(Output::ClusterRecord);
        let mut excluded = Vec::new();
        for link in self.links.values_mut().filter(|link| link.peer().is_some()) {
            if self.cluster.excludes(link.cluster, link.is_guest) {
                excluded.push(link.id);
            } else if link.cluster.is_some() {
                link.push_record(id, &news);
                link.request_write(&mut self.out);
            }
        }
        excluded.into_iter().for_each(|link| self.close(link, CloseReason::Refused(Refusal::NotThatNode)));
    }

    /// Advances this node's id to `state`, and merges kinds.
    pub(crate) fn advance_record(&mut self, state: IdState, kinds: Vec<Kind>) {
        self.merge_record(self.cluster.id_in(state), kinds);
    }
}
