//! The search for a snapshot: why there is one, the possible donors, and the requests to them.

use super::Dispatch;
use crate::contents::{Contents, Gap};
use crate::types::member::Member;
use crate::types::views::View;
use devts_proto::{Life, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// After a gap the node asks up to this many donors.
const MAX_DONORS: usize = 64;
/// The number of donors to ask if there are more than [`MAX_DONORS`]. Turns wait until all have refused, and each may
/// take `donor_timeout`.
const DONORS_OF_MANY: usize = 4;

/// The search for a snapshot.
#[derive(Debug, Default)]
pub(super) struct Transfer {
    /// The events that no history holds any more. `None`: this node joins.
    pub(super) gap: Option<Gap>,
    /// The possible donors, in the order of the requests. Lives, because a restarted donor has lost its state.
    pub(super) donors: Vec<Life>,
    /// The donors that have answered since the last pause.
    pub(super) tried: BTreeSet<NodeId>,
    /// The donor of each request without an answer, and whether it fell silent. Then the node asks the next one, and the answer still counts for
    /// `join_timeout`.
    pub(super) requests: BTreeMap<u64, (NodeId, bool)>,
    /// What the node's own state contained, once a snapshot has replaced it. No turn has run since.
    pub(super) replaced: Option<Contents>,
    /// Whether the node merges the donors' states, because none contains the missing events.
    pub(super) merging: bool,
    /// Whether the gap was reported before: see `gaps`.
    pub(super) heals: bool,
    /// How many states have come from donors that had not reached a gap yet. Each doubles the next pause.
    pub(super) early_answers: u32,
    /// Whether a retry is scheduled.
    pub(super) paused: bool,
    /// Why this node cannot restore the state of a donor. Empty if it can.
    pub(super) mismatch: String,
}

impl Transfer {
    /// The first donor for which `allowed` holds and that has neither answered nor fallen silent.
    pub(super) fn untried(&self, allowed: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let is_silent = |donor: NodeId| self.requests.values().any(|request| *request == (donor, true));
        let mut donors = self.donors.iter().map(|donor| donor.node);
        donors.find(|donor| !self.tried.contains(donor) && !is_silent(*donor) && allowed(*donor))
    }

    /// The donor that must answer or fall silent before the node asks the next one.
    pub(super) fn asked(&self) -> Option<NodeId> {
        self.requests.values().find(|(_, is_silent)| !is_silent).map(|(donor, _)| *donor)
    }

    pub(super) fn donor(&self, node: NodeId) -> Option<Life> {
        self.donors.iter().copied().find(|donor| donor.node == node)
    }

    pub(super) fn has_restored(&self) -> bool {
        self.replaced.is_some()
    }

    /// Whether turns go on meanwhile.
    pub(super) fn is_in_background(&self) -> bool {
        self.heals && self.merging
    }

    /// Whether an answer to this request counts.
    pub(super) fn has_asked(&self, ask: u64, donor: NodeId) -> bool {
        self.requests.get(&ask).is_some_and(|(asked, _)| *asked == donor)
    }

    /// The donor has answered this request, or never will.
    pub(super) fn end(&mut self, ask: u64) {
        self.tried.extend(self.requests.remove(&ask).map(|(donor, _)| donor));
    }
}

impl Dispatch {
    /// Adapts the possible donors to the view, and to the snapshot that was restored.
    pub(super) fn update_donors(&self, view: &View, transfer: &mut Transfer) {
        match transfer.gap {
            _ if transfer.is_in_background() => transfer.donors = self.with_fewer_gaps(view),
            // After a partition the nodes of the other side return one by one.
            Some(gap) if !transfer.heals => transfer.donors = self.donors_after_gap(view, gap.origin),
            _ => transfer.donors.retain(|life| self.may_be_donor(view, *life)),
        }
        if !self.has_state() {
            // Members that joined later may have got the state before this node.
            let known: BTreeSet<Life> = transfer.donors.iter().copied().collect();
            transfer.donors.extend(self.ready_donors(view).filter(|life| !known.contains(life)));
        }
        if transfer.has_restored() {
            transfer.donors.retain(|life| self.may_have_more(*life, transfer.gap));
        }
    }

    /// The members that may have the events of a gap.
    pub(super) fn donors_after_gap(&self, view: &View, origin: Life) -> Vec<Life> {
        let mut donors: Vec<Life> = self.ready_donors(view).collect();
        if donors.is_empty() {
            // A node that returns with its disk announces its events before it is ready.
            donors.extend(view.iter().map(Member::life).filter(|life| self.may_be_donor(view, *life)));
        }
        let many = donors.len() > MAX_DONORS;
        // The origin comes first: its state contains all its events. Of many donors each node begins with those after
        // itself, because many nodes may have the same gap.
        donors.sort_by_key(|donor| (*donor != origin, many && donor.node < self.core.node));
        donors.truncate(if many { DONORS_OF_MANY } else { MAX_DONORS });
        donors
    }

    /// Whether turns wait for the state of another member.
    pub(super) fn awaits_snapshot(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| !transfer.is_in_background())
    }

    /// The other members of the same kind that have a state.
    pub(super) fn ready_donors(&self, view: &View) -> impl Iterator<Item = Life> {
        let ready = view.iter().filter(|member| member.ready).map(Member::life);
        ready.filter(move |life| self.may_be_donor(view, *life))
    }

    /// Whether this life is another member of the same kind, and may have a state.
    pub(super) fn may_be_donor(&self, view: &View, life: Life) -> bool {
        let same = |member: &Member| member.life() == life && member.kind == self.core.kind;
        life.node != self.core.node
            && !self.stateless.contains(&life)
            && view.member(life.node).is_some_and(same)
    }
}
