//! Reconciles states that have started empty at different times, such as those of an old disk and of its
//! replacement. Their events cannot show that one includes the other, so their [`Lineage`]s decide.
//!
//! - A node with `merge` never restores a snapshot that is missing one of its lineages. It merges the state
//!   of any peer that has a lineage which it is missing.
//! - A node with data and without `merge` restores such a snapshot only if that is of an older lineage, and
//!   if it knows of no change without an event. It fetches the state of a peer whose lineage is older.
//! - Any other node has no disk to protect, and could not converge if it refused. It fetches an older state
//!   too, but restores whatever the events permit.
//!
//! A restore must still lose no event. The first two sorts of nodes announce their lineages on each link.

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::event_set::{EventSet, Lineage};
use crate::members::announcement::Announcement;
use crate::members::info::evict_for;
use crate::members::views::View;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use crate::sync::backoff::Backoff;
use devts_proto::sorted::SortedMap;
use devts_proto::{Life, NodeId};
use log::Level;
use std::time::Duration;

/// The delays before each search. The first lets the events that the two sides have for each other arrive, so
/// that their handlers run. Later ones grow, because a search that has failed usually fails again.
const DELAYS: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_hours(1));
/// An announcement lists only this many of the youngest lineages, which are those that a peer may be missing.
const MAX_ANNOUNCED: usize = 64;

pub(super) struct Lineages {
    of_peers: SortedMap<Life, Vec<Lineage>>,
    /// Whether an `Item::CheckLineages` is scheduled.
    is_planned: bool,
    delays: Backoff,
}

impl Default for Lineages {
    fn default() -> Lineages {
        Lineages { of_peers: SortedMap::new(), is_planned: false, delays: DELAYS }
    }
}

fn includes(all: &[Lineage], part: &[Lineage]) -> bool {
    part.iter().all(|lineage| all.contains(lineage))
}

impl Dispatch {
    pub(in crate::dispatch) fn learn_lineages(&mut self, peer: Life, lineages: Vec<Lineage>) {
        if !self.hooks.restore {
            return;
        }
        let of_peers = &mut self.transfer.lineages.of_peers;
        evict_for(of_peers, &peer, |peer| self.core.views.view().member(peer.node).is_some());
        if self.transfer.candidates.may_be_donor(&self.core.views.view(), peer)
            && of_peers.get(&peer) != Some(&lineages)
        {
            self.transfer.lineages.delays.reset();
        }
        of_peers.insert(peer, lineages);
        self.plan_lineage_check();
    }

    fn protects_lineages(&self) -> bool {
        self.hooks.merge || self.core.log.is_some()
    }

    pub(super) fn announce_lineages(&self) {
        if self.protects_lineages() {
            let mut lineages = self.event_set.lineages();
            lineages.drain(..lineages.len().saturating_sub(MAX_ANNOUNCED));
            self.core.command(Command::Announce(Announcement::Lineages(lineages)));
        }
    }

    /// Returns whether a state with these lineages is worth having for their sake alone.
    pub(super) fn wants_any_of(&self, theirs: &[Lineage]) -> bool {
        let ours = self.event_set.lineages();
        match self.hooks.merge {
            _ if !self.event_set.has_lineage() => true,
            true => !includes(&ours, theirs),
            false => theirs[0] < ours[0],
        }
    }

    /// Returns whether restoring a snapshot could lose data of a lineage that it is missing. Without `merge`,
    /// the two states then stay apart, which is logged.
    pub(super) fn refuses_lineages(&mut self, donor: NodeId, snapshot: &EventSet) -> bool {
        let theirs = snapshot.lineages();
        let is_protected = self.event_set.has_lineage() && self.protects_lineages();
        if !is_protected || includes(&theirs, &self.event_set.lineages()) {
            return false;
        }
        if self.hooks.merge {
            return true;
        }
        if self.wants_any_of(&theirs) {
            self.detect_changes();
            if !self.event_set.has_changes_without_events() {
                return false;
            }
        }
        self.report_conflict(donor);
        true
    }

    fn report_conflict(&self, peer: NodeId) {
        let text = format!(
            "cannot take the state of node {peer}: it has started empty at another time than this node's state, \
             and may be missing its data. Each node keeps its state. Implement `merge`, or stop the nodes \
             with the unwanted state and move their data directories away"
        );
        self.core.log_problem(Level::Error, "devts::node", "lineage", text);
    }

    pub(super) fn has_wanted_lineage(&self, view: &View, peer: Life) -> bool {
        self.transfer.candidates.may_be_donor(view, peer)
            && self.transfer.lineages.of_peers.get(&peer).is_some_and(|theirs| self.wants_any_of(theirs))
    }

    fn lineage_donors(&self) -> Vec<Life> {
        let view = self.core.views.view();
        let peers = self.transfer.lineages.of_peers.keys().copied();
        peers.filter(|peer| self.has_wanted_lineage(&view, *peer)).collect()
    }

    /// Schedules a search if a peer has a lineage that this node wants. Every search ends with this call, so
    /// one that has failed is repeated.
    pub(super) fn plan_lineage_check(&mut self) {
        if self.joined && !self.transfer.lineages.is_planned && !self.lineage_donors().is_empty() {
            self.transfer.lineages.is_planned = true;
            let delay = self.transfer.lineages.delays.next_delay();
            self.push_after(delay, Item::CheckLineages);
        }
    }

    pub(in crate::dispatch) fn check_lineages(&mut self) {
        self.transfer.lineages.is_planned = false;
        let donors = self.lineage_donors();
        let Some(first) = donors.first().map(|donor| donor.node) else { return };
        if self.stop_progress.has_begun() {
            return;
        }
        if self.transfer.search.is_some() || self.core.catch_up.is_behind() {
            self.transfer.lineages.delays.reset();
            return self.plan_lineage_check();
        }
        let merging = self.hooks.merge;
        if !merging && self.event_set.has_changes_without_events() {
            self.report_conflict(first);
            return self.plan_lineage_check();
        }
        self.core.set_gate(Gate::Restoring, !merging);
        let mut search =
            Search { purpose: Purpose::Lineage, donors, merging, is_reported: true, ..Search::default() };
        self.request_state(first, &mut search);
        self.transfer.search = Some(search);
    }
}
