//! State transfer: fetches a snapshot from another member (the *donor*) after a join or a gap, and serves
//! this node's snapshots to others. One attempt to fetch a snapshot, in which donors are tried one after
//! another, is called a *search*.
//!
//! [`StateTransfer`] owns the state of the protocol, and its fields are private to this module. The steps are
//! methods of [`Dispatch`](super::Dispatch), because they run the node's hooks and pause or resume its
//! handlers.
//!
//! | module | job |
//! |---|---|
//! | [`receiver`], [`received`] | request snapshots, and restore or merge them |
//! | [`blank`] | keeps a node without data from starting empty |
//! | [`catch_up`] | replaces the snapshot of a restart with the events that the node has missed |
//! | [`donor`] | answers the requests of other members |
//! | [`gaps`] | starts a search for missing events, and reports those that no member has |
//! | [`repair`] | starts a search for what this or an earlier binary could not read |
//! | [`generations`] | starts a search after another replica has restored a backup |
//! | [`lineages`] | reconciles states that have started empty at different times |
//! | [`search`], [`progress`] | the pending requests of one search, and their timeouts |
//! | [`candidates`], [`state_types`] | which members can be donors |
//! | [`joiners`] | which of several joiners without a state waits for which |
//! | [`compare`], [`queued`] | whether a snapshot can be taken without losing events |

mod blank;
mod candidates;
mod catch_up;
mod compare;
mod donor;
mod gaps;
mod generations;
mod joiners;
mod lineages;
mod progress;
mod queued;
mod received;
mod receiver;
mod repair;
mod search;
mod state_types;

use crate::node_core::Core;
use crate::queues::mailbox::JoinPoint;
use crate::unread::UnreadRank;
use candidates::Candidates;
use catch_up::CatchUp;
use devts_proto::Life;
use repair::Repairs;
use search::Search;
use std::sync::Arc;
use std::time::Duration;

pub(super) use donor::StateRequest;

/// Both sides of state transfer on one node.
pub(super) struct StateTransfer {
    /// The current search for a snapshot, while the state is missing or incomplete.
    search: Option<Search>,
    candidates: Candidates,
    generations: generations::Generations,
    lineages: lineages::Lineages,
    repairs: Repairs,
    join: JoinPoint,
    /// Whether the node has joined without a donor and is exchanging stored events with the other members.
    ///
    /// The exchange lasts until this node has received the stored events of a majority of the expected nodes,
    /// or until `donor_timeout` expires. In the meantime, only events are handled: calls and closures wait.
    is_exchanging: bool,
    /// Set while the node handles the events that it has missed. Calls and closures wait meanwhile.
    catch_up: Option<CatchUp>,
    /// Whether the node has recovered a state, but has not announced itself as ready yet.
    withholds_state: bool,
    /// The gap rank with which this node has last asked all donors again, before a return.
    retried_rank: u64,
    /// The id of this node's last snapshot request. Ids are never reused, so a late response to an earlier
    /// search is ignored.
    last_request: u64,
    /// The earliest time to log the progress of a snapshot again, on the runtime's clock.
    next_progress_log: Duration,
    /// Whether states of other members have been merged since the last checkpoint.
    has_unstored_merge: bool,
    /// Snapshot requests of other members that cannot be answered yet.
    incoming: Vec<StateRequest>,
    /// The snapshot that is being encoded for other members.
    donation: Option<donor::Donation>,
}

impl StateTransfer {
    pub(super) fn new(core: Arc<Core>) -> StateTransfer {
        StateTransfer {
            search: None,
            candidates: Candidates::new(core),
            repairs: Repairs::new(),
            generations: generations::Generations::default(),
            lineages: lineages::Lineages::default(),
            join: JoinPoint::default(),
            is_exchanging: false,
            catch_up: None,
            withholds_state: false,
            retried_rank: 0,
            last_request: 0,
            next_progress_log: Duration::ZERO,
            has_unstored_merge: false,
            incoming: Vec::new(),
            donation: None,
        }
    }

    /// Returns whether handlers are paused until a snapshot arrives.
    pub(super) fn awaits_snapshot(&self) -> bool {
        self.search.as_ref().is_some_and(|search| !search.is_in_background())
    }

    /// Returns whether the node is collecting states to merge into its own.
    pub(super) fn is_merging(&self) -> bool {
        self.search.as_ref().is_some_and(|search| search.merging)
    }

    pub(super) fn set_own_unread_rank(&mut self, rank: UnreadRank) {
        self.repairs.own_rank = rank;
    }

    /// Discards what is known about a departed process as a donor.
    pub(super) fn forget(&mut self, life: Life) {
        self.candidates.forget(life);
    }
}
