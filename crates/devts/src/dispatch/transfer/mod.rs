//! State transfer: fetches a snapshot from another member after a join or a gap, and serves its own.
//!
//! [`StateTransfer`] owns the state of the protocol, and its fields are private to this module. The steps are
//! methods of [`Dispatch`](super::Dispatch), because they run the node's hooks and hold or release its turns.
//!
//! | module | job |
//! |---|---|
//! | [`receiver`] | requests snapshots, and restores or merges them |
//! | [`donor`] | answers the requests of other members |
//! | [`gaps`] | starts a search for missing events, and reports those that no member has |
//! | [`search`], [`progress`] | the pending requests of one search, and their timeouts |
//! | [`candidates`], [`state_types`] | which members can be donors |
//! | [`compare`], [`queued`] | whether a snapshot can be taken without losing events |

mod candidates;
mod compare;
mod donor;
mod gaps;
mod progress;
mod queued;
mod receiver;
mod search;
mod state_types;

use crate::node_core::Core;
use candidates::Candidates;
use devts_proto::Life;
use devts_proto::claim::Vector;
use search::Search;
use std::sync::Arc;
use std::time::Duration;

pub(super) use donor::StateRequest;

/// Both sides of state transfer on one node.
pub(super) struct StateTransfer {
    /// The current search for a snapshot, while the state is missing or incomplete.
    search: Option<Search>,
    candidates: Candidates,
    join: JoinPoint,
    /// See [`StateTransfer::is_exchanging`].
    is_exchanging: bool,
    /// The id of this node's last snapshot request. Ids are never reused, so a late response to an earlier
    /// search is ignored.
    last_request: u64,
    /// The earliest time to log the progress of a snapshot again, on the runtime's clock.
    next_progress_log: Duration,
    /// Whether states of other members have been merged since the last checkpoint.
    has_unstored_merge: bool,
    /// Snapshot requests of other members that cannot be answered yet.
    incoming: Vec<StateRequest>,
}

/// The state of the cluster at the time when this node joined it.
#[derive(Debug, Default)]
pub(super) struct JoinPoint {
    /// The events emitted before the join, which are not sent to this node. Cleared when the join completes.
    pub(super) baseline: Vector,
    /// Whether a node of this kind has ever had a state. If so, and this node cannot obtain it, the events
    /// before the join are recorded as a gap.
    pub(super) state_existed: bool,
    /// Whether this node was absent for so long that origins may have emitted events and been forgotten in
    /// the meantime.
    pub(super) was_away: bool,
}

impl StateTransfer {
    pub(super) fn new(core: Arc<Core>) -> StateTransfer {
        StateTransfer {
            search: None,
            candidates: Candidates::new(core),
            join: JoinPoint::default(),
            is_exchanging: false,
            last_request: 0,
            next_progress_log: Duration::ZERO,
            has_unstored_merge: false,
            incoming: Vec::new(),
        }
    }

    /// Returns whether turns are held back until a snapshot arrives.
    pub(super) fn awaits_snapshot(&self) -> bool {
        self.search.as_ref().is_some_and(|search| !search.is_in_background())
    }

    /// Returns whether the node is collecting states to merge into its own.
    pub(super) fn is_merging(&self) -> bool {
        self.search.as_ref().is_some_and(|search| search.merging)
    }

    /// Returns whether the node has joined without a donor and is exchanging stored events with the other
    /// members.
    ///
    /// The exchange lasts until it has the events from the disks of a majority of the expected nodes, or for
    /// `donor_timeout`. Until then, only the events that complete its state are handled.
    pub(super) fn is_exchanging(&self) -> bool {
        self.is_exchanging
    }

    /// Drops what is known about the state of a process that the cluster has forgotten.
    pub(super) fn forget(&mut self, life: Life) {
        self.candidates.forget(life);
    }
}
