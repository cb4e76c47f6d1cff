//! Reconciles states that have started empty at different times, such as those of an old disk and of its
//! replacement. Their events cannot show that one includes the other, so their [`Lineage`]s decide.
//!
//! - A node with `merge` never restores a snapshot that is missing one of its lineages. It merges the state
//!   of any peer that has a lineage which it is missing.
//! - A node with data and without `merge` restores such a snapshot only if its own state is
//!   [expendable](Content). It fetches the state of a peer to which it could give way.
//! - Any other node has no disk to protect, and could not converge if it refused. It fetches an older state
//!   too, but restores whatever the events permit.
//!
//! A restore must still lose no event. The first two sorts of nodes announce their lineages on each link.

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::dispatch::encoding::{encode_in_background, is_all_zeros};
use crate::dispatch::store::SMALL_STATE;
use crate::event_set::{EventSet, Lineage};
use crate::members::announcement::Announcement;
use crate::members::info::evict_for;
use crate::members::views::View;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use crate::sync::backoff::Backoff;
use bytes::Bytes;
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

/// What a persistent state without `merge` would lose by giving up its lineage.
enum Content {
    /// At most its initial state. It gives way to an older lineage, and to a younger one that has data.
    Unchanged { is_empty: bool, encoded: Vec<u8> },
    /// Its initial state and the effects of events. It gives way only to an older lineage, because a younger
    /// one counts as containing events that it has skipped.
    FromEvents,
    /// Possibly changes that no event has made. It never gives way.
    Irreplaceable,
}

/// What the lineages of a snapshot mean for restoring it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineageVerdict {
    Refuse,
    CompareEvents,
    /// The snapshot is useful even if it has no event that this node is missing.
    Wanted,
}

/// Both lists must be sorted.
fn includes(all: &[Lineage], part: &[Lineage]) -> bool {
    part.iter().all(|lineage| all.binary_search(lineage).is_ok())
}

impl Dispatch {
    pub(in crate::dispatch) fn learn_lineages(&mut self, peer: Life, mut lineages: Vec<Lineage>) {
        if !self.hooks.restore {
            return;
        }
        lineages.sort();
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

    /// Returns whether a state with these lineages may be worth having for their sake alone.
    fn may_want(&self, theirs: &[Lineage]) -> bool {
        if !self.event_set.has_lineage() {
            true
        } else if self.protects_lineages() {
            !includes(&self.event_set.lineages(), theirs)
        } else {
            self.is_younger_than(theirs)
        }
    }

    pub(super) fn is_younger_than(&self, theirs: &[Lineage]) -> bool {
        theirs[0] < self.event_set.lineages()[0]
    }

    /// Classifies the state, which it encodes unless it is known to be large.
    async fn examine_content(&mut self) -> Content {
        self.detect_direct_changes();
        let checkpoint_len = self.core.log.as_ref().and_then(|log| log.checkpoint_len());
        let is_large = self.persistence.is_large() || checkpoint_len.is_some_and(|len| len > SMALL_STATE);
        if !is_large
            && self.unread.is_empty()
            && let Ok(snapshot) = self.run_snapshot_hook(Ok)
        {
            let initial = self.event_set.initial_checksums();
            let versions = self.hooks.versions.clone();
            let examine = move |(state, schema): (Vec<u8>, String)| {
                let is_empty = is_all_zeros(&state);
                if !is_empty && !initial.contains(&crc32c::crc32c(&state)) {
                    return None;
                }
                let (encoded, _) = versions.write((state, schema)).ok()?;
                Some(Content::Unchanged { is_empty, encoded })
            };
            if let Ok(Some(unchanged)) = encode_in_background(&self.core, snapshot, examine).await {
                return unchanged;
            }
        }
        if self.event_set.may_have_changes_without_events() {
            Content::Irreplaceable
        } else {
            Content::FromEvents
        }
    }

    /// Decides whether a snapshot, which consists of `events` and `state`, may replace this node's lineages.
    pub(super) async fn judge_lineages(&mut self, events: &EventSet, state: &Bytes) -> LineageVerdict {
        let theirs = events.lineages();
        let is_protected = self.event_set.has_lineage() && self.protects_lineages();
        if !is_protected || includes(&theirs, &self.event_set.lineages()) {
            let is_wanted = self.may_want(&theirs);
            return if is_wanted { LineageVerdict::Wanted } else { LineageVerdict::CompareEvents };
        }
        if self.hooks.merge {
            return LineageVerdict::Refuse;
        }
        let is_younger = self.is_younger_than(&theirs);
        let (is_empty, may_give_way) = match self.examine_content().await {
            // If both states are unchanged, only the younger gives way. Otherwise they would swap lineages.
            Content::Unchanged { encoded, .. } if !is_younger && encoded == *state => {
                return LineageVerdict::CompareEvents;
            }
            Content::Unchanged { is_empty, .. } => (is_empty, true),
            Content::FromEvents => (false, is_younger),
            Content::Irreplaceable => (false, false),
        };
        // The `joined` hook may have imported data, which the snapshot has only if it has started the same.
        let their_initial = events.initial_checksums();
        let has_our_initial_state =
            is_empty || self.event_set.initial_checksums().iter().all(|ours| their_initial.contains(ours));
        if !may_give_way {
            LineageVerdict::Refuse
        } else if has_our_initial_state {
            LineageVerdict::Wanted
        } else if theirs == [Lineage::UNMARKED] {
            // 0.1.6 has not recorded its initial states, so a default value cannot be told from an import.
            LineageVerdict::CompareEvents
        } else {
            LineageVerdict::Refuse
        }
    }

    /// Logs that this node keeps its state, if the reason is that the two have started apart.
    pub(super) fn report_declined(&self, donor: NodeId, snapshot: &EventSet) {
        if !self.hooks.merge
            && self.protects_lineages()
            && !includes(&snapshot.lineages(), &self.event_set.lineages())
        {
            self.report_conflict(donor);
        }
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
            && self.transfer.lineages.of_peers.get(&peer).is_some_and(|theirs| self.may_want(theirs))
    }

    fn lineage_donors(&self) -> Vec<Life> {
        let view = self.core.views.view();
        let peers = self.transfer.lineages.of_peers.keys().copied();
        let candidates = &self.transfer.candidates;
        peers
            .filter(|peer| self.has_wanted_lineage(&view, *peer) && !candidates.is_mismatched(*peer))
            .collect()
    }

    /// Schedules a search if a peer has a lineage that this node wants. A search that finishes makes this
    /// call, so one that has failed is repeated.
    pub(super) fn plan_lineage_check(&mut self) {
        if self.joined && !self.transfer.lineages.is_planned && !self.lineage_donors().is_empty() {
            self.transfer.lineages.is_planned = true;
            let delay = self.transfer.lineages.delays.next_delay();
            self.push_after(delay, Item::CheckLineages);
        }
    }

    pub(in crate::dispatch) async fn check_lineages(&mut self) {
        self.transfer.lineages.is_planned = false;
        let mut donors = self.lineage_donors();
        if donors.is_empty() || self.stop_progress.has_begun() {
            return;
        }
        if self.transfer.search.is_some() || self.core.catch_up.is_behind() {
            self.transfer.lineages.delays.reset();
            return self.plan_lineage_check();
        }
        let merging = self.hooks.merge;
        if !merging && self.protects_lineages() {
            self.keep_donors_to_give_way_to(&mut donors).await;
        }
        let Some(first) = donors.first().map(|donor| donor.node) else { return self.plan_lineage_check() };
        self.core.set_gate(Gate::Restoring, !merging);
        let mut search =
            Search { purpose: Purpose::Lineage, donors, merging, is_reported: true, ..Search::default() };
        self.request_state(first, &mut search);
        self.transfer.search = Some(search);
    }

    /// Removes the donors whose snapshots would be refused, because a search pauses the handlers.
    async fn keep_donors_to_give_way_to(&mut self, donors: &mut Vec<Life>) {
        let content = self.examine_content().await;
        let is_older = |donor: &Life| self.is_younger_than(&self.transfer.lineages.of_peers[donor]);
        match content {
            Content::Unchanged { .. } => {}
            Content::FromEvents => donors.retain(is_older),
            Content::Irreplaceable => {
                if let Some(donor) = donors.iter().copied().find(is_older) {
                    self.report_conflict(donor.node);
                }
                donors.clear();
            }
        }
    }
}
