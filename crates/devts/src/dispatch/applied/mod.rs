//! Tracks which events the node's state contains.
//!
//! All of dispatch may read the event set, but only the operations of [`AppliedEvents`] change it. They keep
//! these invariants:
//!
//! - A handled event, a gap and a forgotten origin enter the journal together with the set, so that recovery
//!   arrives at the same set. Skipped events and snapshots have no records, and need a checkpoint.
//! - A checkpoint is requested as soon as a record follows the skipped events of its origin ([`ignored`]).
//! - Subscribers get `Lagged` for the events that a gap or a donor's snapshot takes from them.
//!
//! `me` is this node's incarnation throughout, or `None` until it is a member.

mod ignored;

use crate::event_set::{EventSet, Gap, Gaps, Generation, Lineage};
use crate::members::origins::Route;
use crate::node_core::Core;
use crate::queues::command::Command;
use devts_proto::Life;
use devts_proto::sorted::SortedSet;
use std::ops::Deref;

/// The events that have been applied to the node's state. See the module documentation.
#[derive(Default)]
pub(super) struct AppliedEvents {
    /// Events that this node emitted itself are normally tracked by the outbox, and appear here only if a
    /// restored snapshot contained them.
    set: EventSet,
    /// The origins that are not ignored, but whose last events were skipped and are missing from the journal.
    unrecorded: SortedSet<Life>,
    /// Whether the lineages of `set` are valid. They are not until the node has restored a stored state or a
    /// snapshot, or has founded a lineage.
    has_lineage: bool,
}

impl Deref for AppliedEvents {
    type Target = EventSet;

    fn deref(&self) -> &EventSet {
        &self.set
    }
}

impl AppliedEvents {
    /// Adopts the set of the journal, which has just been replayed.
    ///
    /// A journal without a state is left by a crash during the first checkpoint. It holds only events, so the
    /// node can still adopt the lineage of its peers.
    pub(super) fn replayed(&mut self, stored: EventSet, has_stored_state: bool) {
        self.set = stored;
        self.has_lineage = has_stored_state;
    }

    pub(super) fn has_lineage(&self) -> bool {
        self.has_lineage
    }

    /// Gives a state that has started empty a lineage of its own. It needs a checkpoint.
    pub(super) fn found_lineage(&mut self, me: Life) {
        self.set.add_lineages(&[Lineage::founded_by(me)]);
        self.has_lineage = true;
    }

    pub(super) fn note_change_without_event(&mut self) {
        self.set.note_change_without_event();
    }

    pub(super) fn note_initial_checksum(&mut self, checksum: u32) {
        self.set.note_initial_checksum(checksum);
    }

    /// Returns the position of `origin`. If it had been forgotten as departed, it is tracked again.
    #[inline]
    pub(super) fn track(&mut self, origin: Life) -> u64 {
        self.set.position(origin)
    }

    /// Records that the handlers have run for `events`. `run` is their origin, first number and count.
    #[inline]
    pub(super) fn record_handled(&mut self, core: &Core, run: (Life, u64, u32), events: &[u8]) {
        let (origin, first, count) = run;
        let last = first + u64::from(count) - 1;
        self.set.listed.insert(origin, last);
        core.monitor.handled(origin, first, last);
        core.log.iter().for_each(|log| log.handled(run, events));
        self.close_hole_in_journal(core, origin);
    }

    /// Marks the events of `origin` up to sequence number `last` as processed, without running their
    /// handlers. Returns the last sequence number that had been processed before.
    pub(super) fn advance_to(&mut self, core: &Core, me: Option<Life>, origin: Life, last: u64) -> u64 {
        let known = self.set.advance(origin, last);
        if reaches_subscribers(core, me, origin) {
            core.subscribers.skip(last.saturating_sub(known));
        }
        known
    }

    /// Records a gap in the set and in the journal.
    pub(super) fn add_gap(&mut self, core: &Core, gap: Gap) {
        self.set.gaps.add(gap);
        if let Some(log) = &core.log {
            log.record(|records| records.gap(gap.origin, gap.first, gap.last));
        }
    }

    /// Keeps only the position of a departed origin that the cluster no longer tracks.
    pub(super) fn forget(&mut self, core: &Core, origin: Life) {
        if let Some(last) = self.set.listed.get(&origin).copied() {
            self.set.forget(origin, last);
            core.log.iter().for_each(|log| log.record(|records| records.forgotten(origin, last)));
        }
        core.log.iter().for_each(|log| log.forget(origin));
        self.unrecorded.remove(&origin);
    }

    // ---- Snapshots and backups ----

    /// Updates the set after the `restore` hook has accepted a donor's snapshot.
    pub(super) fn restored(&mut self, core: &Core, me: Option<Life>, snapshot: EventSet, forgotten: &[Life]) {
        self.skip_contained(core, me, &snapshot);
        self.set.replace(snapshot);
        self.has_lineage = true;
        self.note_restored(core, forgotten);
    }

    /// Updates the set after the `merge` hook has accepted a donor's snapshot. Returns the new gaps.
    pub(super) fn merged(
        &mut self,
        core: &Core,
        me: Option<Life>,
        mut snapshot: EventSet,
        forgotten: &[Life],
    ) -> Vec<Gap> {
        me.iter().for_each(|me| snapshot.gaps.forget(*me)); // we always have our own events
        self.skip_contained(core, me, &snapshot);
        let generation = self.set.generation_after_merge(&snapshot);
        if !self.has_lineage {
            self.set.add_lineages(&snapshot.lineages());
            self.has_lineage = true;
        }
        let gaps = self.set.merge(snapshot);
        generation.into_iter().for_each(|generation| self.set.raise_generation(generation));
        self.note_restored(core, forgotten);
        gaps
    }

    /// Notifies subscribers of how many events they will never receive because `snapshot` already contains
    /// them. Must be called before the snapshot is added to the set.
    fn skip_contained(&self, core: &Core, me: Option<Life>, snapshot: &EventSet) {
        let others = snapshot.listed.iter().filter(|(origin, _)| reaches_subscribers(core, me, **origin));
        let new = others.map(|(origin, last)| last.saturating_sub(self.set.last(*origin)));
        core.subscribers.skip(new.sum());
    }

    /// Passes the new version vector to the engine, so that the engine drops late events that the snapshot
    /// already contained. The origins in `forgotten` are removed from the vector only afterwards, so that the
    /// engine learns their sequence numbers too.
    fn note_restored(&mut self, core: &Core, forgotten: &[Life]) {
        core.monitor.restored(&self.set.listed);
        core.command(Command::Restored(self.set.listed.clone()));
        forgotten.iter().for_each(|origin| self.set.forget(*origin, 0));
    }

    /// Adds the events of a backup, because a replica that returns with an old disk resends them.
    ///
    /// With `adopts_lineages`, that replica restores this state. Otherwise it has to merge it.
    pub(super) fn add_saved_events(&mut self, me: Option<Life>, mut saved: EventSet, adopts_lineages: bool) {
        if !adopts_lineages {
            saved.clear_lineages();
            saved.add_lineages(&self.set.lineages());
        }
        saved.listed.retain(|origin, _| Some(*origin) != me);
        let is_untracked = |origin: &Life| !self.set.listed.contains_key(origin);
        let untracked: Vec<Life> = saved.listed.keys().copied().filter(is_untracked).collect();
        self.set.merge(saved);
        untracked.into_iter().for_each(|origin| self.set.forget(origin, 0));
    }

    /// Starts the generation of a backup that has just been installed.
    pub(super) fn start_generation(&mut self, core: &Core, keeps_data: bool) {
        let current = self.set.generation();
        // The wall clock orders this restore after those that only an absent replica knows of.
        let wall = u64::try_from(core.runtime.wall().as_micros()).unwrap_or(0);
        // Even if that clock is behind, the number must exceed those of all known processes and restores.
        let known =
            self.set.origins().map(|origin| origin.boot).chain([current.replaced, current.merged]).max();
        let number = wall.max(known.unwrap_or(0).saturating_add(1));
        if keeps_data {
            self.set.raise_generation(Generation { merged: number, ..current });
        } else {
            self.set.raise_generation(Generation { replaced: number, merged: 0 });
            self.set.gaps = Gaps::default(); // their events are discarded like all others
        }
    }
}

/// Returns whether subscribers get `Lagged` for the events of `origin` that they miss.
fn reaches_subscribers(core: &Core, me: Option<Life>, origin: Life) -> bool {
    Some(origin) != me && core.origins.route(origin) != Some(Route::Nowhere)
}
