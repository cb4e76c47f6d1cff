//! Spreads a restored backup to all replicas, including those that return later.
//!
//! A node announces the [`Generation`] of its state on each link. A replica with a lower one is *outdated*,
//! and searches for a snapshot until it has caught up. The donor first handles the events that the replica
//! has, so events that are concurrent with a restore apply on top of the backup everywhere.
//!
//! A replacing restore discards only the states that existed before it. If a cluster was rebuilt on empty
//! disks, and an old disk then returns with such a restore, the two states are merged like any others.

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::event_set::{EventSet, Generation};
use crate::members::announcement::Announcement;
use crate::members::info::evict_for;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use crate::sync::backoff::Backoff;
use crate::unread::Unread;
use devts_proto::Life;
use devts_proto::sorted::SortedMap;
use log::Level;
use std::time::Duration;

/// The delays after searches that have failed. They grow, because each search pauses the handlers.
const DELAYS: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(60));

pub(super) struct Generations {
    of_peers: SortedMap<Life, Generation>,
    announced: Generation,
    /// The earliest boot number among the origins of the first state that this process had. Like the number
    /// of a restore, it is a wall-clock time in microseconds.
    oldest_boot: Option<u64>,
    /// Whether a search has started, and has not resulted in a new generation.
    has_searched: bool,
    delays: Backoff,
    retry_at: Duration,
}

impl Default for Generations {
    fn default() -> Generations {
        Generations {
            of_peers: SortedMap::new(),
            announced: Generation::default(),
            oldest_boot: None,
            has_searched: false,
            delays: DELAYS,
            retry_at: Duration::ZERO,
        }
    }
}

/// What the generations of two states mean for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Apply,
    Decline,
    CompareEvents,
}

impl Dispatch {
    pub(in crate::dispatch) fn learn_generation(&mut self, peer: Life, generation: Generation) {
        let of_peers = &mut self.transfer.generations.of_peers;
        evict_for(of_peers, &peer, |peer| self.core.views.view().member(peer.node).is_some());
        let known = of_peers.entry(peer).or_default();
        *known = generation.max(*known);
        self.fetch_newer_generation();
    }

    pub(super) fn announce_generation(&mut self) {
        let generation = self.event_set.generation();
        let generations = &mut self.transfer.generations;
        if generations.announced != generation {
            generations.announced = generation;
            generations.has_searched = false;
            generations.delays.reset();
            generations.retry_at = Duration::ZERO;
            self.core.command(Command::Announce(Announcement::Generation(generation)));
        }
    }

    /// Returns the replicas that have a later generation than this node.
    pub(super) fn newer_replicas(&self) -> Vec<Life> {
        let current = self.event_set.generation();
        let view = self.core.views.view();
        let newer = self.transfer.generations.of_peers.iter().filter(|(_, theirs)| **theirs > current);
        newer
            .map(|(peer, _)| *peer)
            .filter(|peer| self.transfer.candidates.may_be_donor(&view, *peer))
            .collect()
    }

    /// Starts a search if this node is outdated. Returns whether it is.
    pub(super) fn fetch_newer_generation(&mut self) -> bool {
        let donors = self.newer_replicas();
        let Some(&donor) = donors.first().filter(|_| self.hooks.restore) else { return false };
        let is_busy = !self.joined || self.stop_progress.has_begun() || self.transfer.awaits_snapshot();
        let generations = &mut self.transfer.generations;
        if is_busy || self.scheduler.now() < generations.retry_at {
            return true;
        }
        let generation = generations.of_peers[&donor];
        if std::mem::take(&mut generations.has_searched) {
            let delay = generations.delays.next_delay();
            generations.retry_at = self.scheduler.now() + delay;
            self.push_after(delay, Item::Generation { of: donor, generation });
            let text = "cannot get the backup that other replicas have restored: this node keeps its previous \
                        state, and retries. If this lasts, the node has events that the backup is missing. \
                        Choose one of the two states with `devts restore --replace`";
            self.core.log_problem(Level::Warn, "devts::node", "generation", text);
            return true;
        }
        generations.has_searched = true;
        self.core.set_gate(Gate::Restoring, true);
        let mut search = Search { purpose: Purpose::Generation, donors, ..Search::default() };
        self.request_state(donor.node, &mut search);
        self.transfer.search = Some(search);
        true
    }

    /// Records how old the state is, before the events of a returning replica can make it look older.
    pub(in crate::dispatch) fn note_age_of_state(&mut self) {
        let oldest_boot = self.local_events().origins().map(|origin| origin.boot).min();
        let generations = &mut self.transfer.generations;
        generations.oldest_boot = generations.oldest_boot.or(oldest_boot);
    }

    /// Returns whether a restore of the generation `theirs` was meant to discard this node's state.
    pub(super) fn is_discarded_by(&self, theirs: Generation) -> bool {
        let ours = self.event_set.generation();
        theirs.replaced
            > ours.replaced.max(ours.merged).max(self.transfer.generations.oldest_boot.unwrap_or(0))
    }

    pub(super) fn judge_generation(&self, snapshot: &EventSet, unread: &Unread, merging: bool) -> Verdict {
        let ours = self.event_set.generation();
        let theirs = snapshot.generation();
        if theirs == ours || !self.has_state() {
            return Verdict::CompareEvents;
        }
        let local = self.local_events();
        let should_apply = if self.is_discarded_by(theirs) {
            // A merge would bring back the discarded data, and positions must never move backwards.
            !merging && snapshot.dominates(&local)
        } else if theirs.replaced < ours.replaced {
            false
        } else if merging {
            return Verdict::CompareEvents;
        } else if ours.merged > 0 && (self.hooks.merge || ours.merged > theirs.replaced.max(theirs.merged)) {
            // The donor may be missing the backup that this node has, although it has the same events.
            false
        } else {
            theirs > ours
                && !snapshot.is_missing_any_of(&local)
                && !self.unread.would_lose(&local.ranges(), unread, self.hooks.merge)
        };
        if should_apply { Verdict::Apply } else { Verdict::Decline }
    }
}
