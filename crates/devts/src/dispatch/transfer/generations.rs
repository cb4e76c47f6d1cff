//! Spreads a restored backup to all replicas, including those that return later.
//!
//! A node announces the [`Generation`] of its state on each link. A replica with a lower one is *outdated*,
//! and searches for a snapshot until it has caught up. The donor first handles the events that the replica
//! has, so events that are concurrent with a restore apply on top of the backup everywhere.

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::event_set::{EventSet, Generation};
use crate::members::announcement::Announcement;
use crate::members::info::evict_for;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use crate::unread::Unread;
use devts_proto::Life;
use log::Level;
use std::collections::BTreeMap;
use std::time::Duration;

/// The delay after the first search that has failed. It doubles, because each search pauses the handlers.
const FIRST_RETRY: Duration = Duration::from_millis(250);
const MAX_RETRY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Generations {
    of_peers: BTreeMap<Life, Generation>,
    announced: Generation,
    /// Whether a search has started, and has not resulted in a new generation.
    has_searched: bool,
    retry_delay: Duration,
    retry_at: Duration,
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
            let of_peers = std::mem::take(&mut generations.of_peers);
            *generations = Generations { of_peers, announced: generation, ..Generations::default() };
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
        let is_busy = !self.joined || self.stopping || self.transfer.awaits_snapshot();
        let generations = &mut self.transfer.generations;
        if is_busy || self.now < generations.retry_at {
            return true;
        }
        let generation = generations.of_peers[&donor];
        if std::mem::take(&mut generations.has_searched) {
            let delay = (generations.retry_delay * 2).clamp(FIRST_RETRY, MAX_RETRY);
            generations.retry_delay = delay;
            generations.retry_at = self.now + delay;
            self.push_after(delay, Item::Generation { of: donor, generation });
            let text = "cannot get the backup that other replicas have restored: this node keeps its previous \
                        state, and retries";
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

    /// Returns whether to apply a snapshot, or `None` if the generations leave that to the events.
    pub(super) fn judge_generation(
        &self,
        snapshot: &EventSet,
        unread: &Unread,
        merging: bool,
    ) -> Option<bool> {
        let ours = self.event_set.generation();
        let theirs = snapshot.generation();
        let local = || self.local_events();
        match merging {
            _ if theirs == ours || !self.has_state() => None,
            // A merge would bring back the data that a restore has discarded.
            true => (theirs.replaced != ours.replaced).then_some(false),
            false if theirs.replaced > ours.replaced => Some(snapshot.dominates(&local())),
            // The donor may be missing the backup that this node has merged, although it has the same events.
            false if self.hooks.merge && ours.merged > 0 => Some(false),
            false => Some(
                theirs > ours
                    && !snapshot.is_missing_any_of(&local())
                    && !self.unread.would_lose(&local().ranges(), unread, self.hooks.merge),
            ),
        }
    }
}
