//! Donor selection: what this node knows about the states of other members, and which members to request a
//! snapshot from.
//!
//! A member's *gap rank* is a number that grows with the number of events missing from its state.

use crate::event_set::EventSet;
use crate::members::info::evict_for;
use crate::members::member::Member;
use crate::members::views::View;
use crate::node_core::Core;
use devts_proto::sorted::{SortedMap, SortedSet};
use devts_proto::{Life, NodeId};
use log::Level;
use std::sync::Arc;

/// After a gap the node tries up to this many donors.
const MAX_DONORS: usize = 64;
/// The number of donors to try if there are more than [`MAX_DONORS`]. It is small because handlers are
/// blocked until every donor has been tried, and each donor may take `donor_timeout`.
const DONORS_OF_MANY: usize = 4;
/// Once this many schema mismatches are recorded, the entries of nodes that have left are pruned. The value
/// is twice the maximum cluster size.
const MAX_MISMATCHES: usize = 4096;

/// What this node knows about possible donors. It is kept from one state transfer to the next.
pub(super) struct Candidates {
    core: Arc<Core>,
    /// The gap rank that each member has announced. An entry is removed once this node has tried that
    /// member's snapshot.
    ranks: SortedMap<NodeId, u64>,
    /// Members that have responded that they have no state.
    stateless: SortedSet<Life>,
    /// Members whose state this node would decode incorrectly, with the reason.
    mismatches: SortedMap<Life, String>,
}

impl Candidates {
    pub(super) fn new(core: Arc<Core>) -> Candidates {
        Candidates {
            core,
            ranks: SortedMap::new(),
            stateless: SortedSet::new(),
            mismatches: SortedMap::new(),
        }
    }

    /// Returns whether `life` is another member of the same kind that may have a state.
    pub(super) fn may_be_donor(&self, view: &View, life: Life) -> bool {
        let same = |member: &Member| member.life() == life && member.kind == self.core.kind;
        life.node != self.core.node
            && !self.stateless.contains(&life)
            && view.member(life.node).is_some_and(same)
    }

    /// Returns the possible donors that have completed their join.
    pub(super) fn ready_donors(&self, view: &View) -> impl Iterator<Item = Life> {
        let ready = view.iter().filter(|member| member.ready).map(Member::life);
        ready.filter(move |life| self.may_be_donor(view, *life))
    }

    /// Returns the members that may have the missing events of `origin`, in request order.
    pub(super) fn donors_after_gap(&self, view: &View, origin: Life) -> Vec<Life> {
        let mut donors: Vec<Life> = self.ready_donors(view).collect();
        // A joiner would take the request of a node that has stepped aside for that of another joiner, and
        // could start without a state: see `super::joiners`.
        if donors.is_empty() && !self.core.condition.is_aside() {
            // A node that restarts from its disk announces its events before it is ready.
            donors.extend(view.iter().map(Member::life).filter(|life| self.may_be_donor(view, *life)));
        }
        let many = donors.len() > MAX_DONORS;
        // The origin comes first, because its state contains all of its events. In a large cluster many nodes
        // may have the same gap, so each starts with the donors after its own id to spread the load.
        donors.sort_by_key(|donor| (*donor != origin, many && donor.node < self.core.node));
        donors.truncate(if many { DONORS_OF_MANY } else { MAX_DONORS });
        donors
    }

    /// Returns the members that have announced a lower gap rank than ours, and whose snapshot has not been
    /// tried since that announcement.
    pub(super) fn with_fewer_gaps(&self, view: &View, event_set: &EventSet) -> Vec<Life> {
        let local_rank = event_set.gaps.rank();
        let has_fewer = |life: &Life| self.ranks.get(&life.node).is_some_and(|rank| *rank < local_rank);
        self.readable_donors(view).filter(has_fewer).collect()
    }

    /// Returns the ready donors whose state is not known to be unreadable.
    pub(super) fn readable_donors(&self, view: &View) -> impl Iterator<Item = Life> {
        self.ready_donors(view).filter(|life| !self.mismatches.contains_key(life))
    }

    /// Removes from `donors` the members whose state has an incompatible schema. If one of those members is
    /// ready, returns the description of its mismatch.
    pub(super) fn remove_mismatched(&self, view: &View, donors: &mut Vec<Life>) -> Option<String> {
        let mut found = None;
        donors.retain(|donor| {
            let Some(why) = self.mismatches.get(donor) else { return true };
            self.core.log_problem(Level::Warn, "devts::node", why, why);
            if view.member(donor.node).is_some_and(|member| member.ready) {
                found = Some(why.clone());
            }
            false
        });
        found
    }

    /// Records the gap rank that a member has announced.
    pub(super) fn set_rank(&mut self, node: NodeId, rank: u64) {
        evict_for(&mut self.ranks, &node, |node| self.core.views.view().member(*node).is_some());
        self.ranks.insert(node, rank);
    }

    /// Gives a member the lowest rank, so that its state is requested again while this node has any gap.
    pub(super) fn request_again(&mut self, node: NodeId) {
        self.ranks.insert(node, 0);
    }

    /// Excludes a member from [`Self::with_fewer_gaps`] until it announces its rank again.
    pub(super) fn clear_rank(&mut self, node: NodeId) {
        self.ranks.remove(&node);
    }

    pub(super) fn set_stateless(&mut self, life: Life) {
        self.stateless.insert(life);
    }

    pub(super) fn set_mismatch(&mut self, life: Life, why: String) {
        if self.mismatches.len() >= MAX_MISMATCHES {
            let view = self.core.views.view();
            self.mismatches.retain(|life, _| view.member(life.node).is_some());
        }
        self.mismatches.insert(life, why);
    }

    pub(super) fn is_mismatched(&self, life: Life) -> bool {
        self.mismatches.contains_key(&life)
    }

    pub(super) fn clear_mismatch(&mut self, life: Life) {
        self.mismatches.remove(&life);
    }

    pub(super) fn forget(&mut self, life: Life) {
        self.mismatches.remove(&life);
        self.stateless.remove(&life);
    }
}
