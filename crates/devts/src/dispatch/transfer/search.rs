//! The state of a *search*: one attempt to fetch a snapshot, in which donors are tried one after another.

use crate::dispatch::Dispatch;
use crate::event_set::{EventSet, Gap};
use crate::members::views::View;
use devts_proto::sorted::{SortedMap, SortedSet};
use devts_proto::{Life, NodeId};

/// What a search is for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Purpose {
    #[default]
    Join,
    /// The snapshot should supply these missed events.
    Gap(Gap),
    /// See [`super::repair`].
    Repair,
    /// See [`super::generations`].
    Generation,
    /// See [`super::lineages`].
    Lineage,
}

/// One search for a snapshot, from its first request until the node has a state or gives up.
#[derive(Debug, Default)]
pub(super) struct Search {
    pub(super) purpose: Purpose,
    /// The possible donors, in request order. They are identified by incarnation, because a restart may lose
    /// the state.
    pub(super) donors: Vec<Life>,
    /// The donors that have responded since the last retry delay.
    pub(super) tried: SortedSet<NodeId>,
    /// The donor of each pending request, and whether it has timed out. After a timeout the node tries the
    /// next donor, but still accepts a late response for `join_timeout`.
    pub(super) requests: SortedMap<u64, (NodeId, bool)>,
    /// The events that the node's own state contained before a snapshot first replaced it, or `None` if
    /// nothing has been restored. No handler has run since the restore.
    pub(super) replaced: Option<EventSet>,
    /// Whether the node merges the donors' states instead of restoring one of them.
    pub(super) merging: bool,
    /// Whether the gap has already been reported: see [`super::gaps`].
    pub(super) is_reported: bool,
    /// How many received snapshots ended before one of our gaps, because their donors were still catching up.
    /// Each one doubles the retry delay.
    pub(super) early_answers: u32,
    /// Whether a retry is scheduled.
    pub(super) retry_scheduled: bool,
    /// Why this node cannot restore a donor's state. Empty if it can.
    pub(super) mismatch: String,
}

impl Search {
    pub(super) fn gap(&self) -> Option<Gap> {
        if let Purpose::Gap(gap) = self.purpose { Some(gap) } else { None }
    }

    /// Returns the first allowed donor that has neither responded nor timed out.
    pub(super) fn untried(&self, allowed: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let timed_out = |donor: NodeId| self.requests.values().any(|request| *request == (donor, true));
        let mut donors = self.donors.iter().map(|donor| donor.node);
        donors.find(|donor| !self.tried.contains(donor) && !timed_out(*donor) && allowed(*donor))
    }

    /// Returns the donor whose response or timeout the search is waiting for.
    pub(super) fn pending_donor(&self) -> Option<NodeId> {
        self.requests.values().find(|(_, timed_out)| !timed_out).map(|(donor, _)| *donor)
    }

    pub(super) fn donor(&self, node: NodeId) -> Option<Life> {
        self.donors.iter().copied().find(|donor| donor.node == node)
    }

    pub(super) fn has_restored(&self) -> bool {
        self.replaced.is_some()
    }

    /// Returns whether handlers keep running during this search.
    pub(super) fn is_in_background(&self) -> bool {
        self.is_reported && self.merging
    }

    /// Returns whether this request to `donor` is still pending.
    pub(super) fn is_pending(&self, request_id: u64, donor: NodeId) -> bool {
        self.requests.get(&request_id).is_some_and(|(requested, _)| *requested == donor)
    }

    /// Removes a request that has been answered or abandoned, and marks its donor as tried.
    pub(super) fn end(&mut self, request_id: u64) {
        self.tried.extend(self.requests.remove(&request_id).map(|(donor, _)| donor));
    }
}

impl Dispatch {
    /// Updates the list of donors to match the current membership view. If a snapshot has already been
    /// restored, keeps only the donors that may have more events.
    pub(super) fn update_donors(&self, view: &View, search: &mut Search) {
        let candidates = &self.transfer.candidates;
        match search.purpose {
            Purpose::Repair => search
                .donors
                .retain(|life| candidates.may_be_donor(view, *life) && !search.tried.contains(&life.node)),
            Purpose::Lineage => search
                .donors
                .retain(|life| self.has_wanted_lineage(view, *life) && !search.tried.contains(&life.node)),
            _ if search.is_in_background() => {
                search.donors = candidates.with_fewer_gaps(view, &self.event_set)
            }
            Purpose::Generation => search.donors = self.newer_replicas(),
            // After a partition heals, the nodes of the other side rejoin one by one, so the list is rebuilt
            // each time.
            Purpose::Gap(gap) if !search.is_reported => {
                search.donors = candidates.donors_after_gap(view, gap.origin)
            }
            _ => search.donors.retain(|life| candidates.may_be_donor(view, *life)),
        }
        if !self.has_state() {
            let known: SortedSet<Life> = search.donors.iter().copied().collect();
            search.donors.extend(self.further_donors(view).filter(|life| !known.contains(life)));
        }
        if search.has_restored() {
            search.donors.retain(|life| self.may_have_more(*life, search.purpose));
        }
    }
}
