//! The *horizon*: the index up to which no disk will ask for the Raft log.
//!
//! Retaining an entry means writing it a second time. While all followers keep up, that is never needed, so
//! the leader notifies them of the index that every disk has reached, and nodes retain only what follows it.
//!
//! A horizon that is too low costs writes, and one that is too high costs a follower a snapshot. Neither
//! affects safety. Until it gets a notice, a node retains everything.

use crate::raft::replica::Replica;
use crate::storage::record::DiskId;
use devts::Event;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Every disk of the store has the committed entries up to `index`.
///
/// The response is not used. The notice is a request, so that it expires if a peer cannot take it in time.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.horizon", codec = "cbor", reply = (), background)]
pub(crate) struct HorizonNotice {
    pub(super) store_id: u64,
    pub(super) index: u64,
}

#[derive(Debug)]
pub(super) struct Horizon {
    index: u64,
    /// The disks of the configuration at the last review.
    disks: BTreeSet<DiskId>,
    /// The end of the log when a disk last left the configuration. No leader tracks that disk any more, but
    /// it may return. So the horizon stands still for as long as the log reaches back to this index.
    removed_at: Option<u64>,
}

impl Horizon {
    /// A node that has restarted cannot know which disks have left, so it assumes that one just has.
    pub(super) fn new(replica: &Replica, has_restarted: bool) -> Horizon {
        Horizon { index: 0, disks: replica.disks(), removed_at: has_restarted.then(|| replica.last().index) }
    }

    pub(super) fn index(&self) -> u64 {
        self.index
    }

    /// Detects disks that were removed from the configuration. A removal is forgotten once it precedes
    /// `oldest`, the start of this node's log, because the disk would then need a snapshot anyway.
    pub(super) fn review(&mut self, replica: &Replica, oldest: u64) {
        let before = std::mem::replace(&mut self.disks, replica.disks());
        if !before.is_subset(&self.disks) {
            self.removed_at = Some(replica.last().index);
        }
        self.removed_at.take_if(|index| *index < oldest);
    }

    /// Returns whether the horizon has moved. Call [`review`](Horizon::review) first, so that the horizon
    /// does not pass the log of a disk that was just removed.
    pub(super) fn advance(&mut self, index: u64) -> bool {
        let moves = self.removed_at.is_none() && index > self.index;
        if moves {
            self.index = index;
        }
        moves
    }
}
