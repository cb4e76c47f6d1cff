//! Restores the engine from what a previous process of this node persisted, and exposes what to persist for
//! the next one.

use super::Engine;
use super::env::link::Link;
use super::events::expired::Needs;
use super::join::PartialWelcome;
use crate::claim::{Claim, TypeEntry, Vector};
use crate::emitter::Emitter;
use crate::id::Life;
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

impl Engine {
    /// Declares that this node keeps data on disk, so that members retain events for its next process. Must
    /// be called before [`Engine::join`].
    pub fn keep_data(&mut self) {
        self.env.members.keep_data([self.env.own_life().node]);
    }

    /// Sets the positions to `vector`, the version vector of the restored state. Must be called before
    /// [`Engine::join`].
    ///
    /// This node's previous processes are treated like any other origin. An empty vector means that they
    /// have stored no event.
    pub fn restore(&mut self, vector: &Vector) {
        self.join.is_restored = true;
        for (origin, last) in vector {
            self.events.history.skip_to(*origin, *last);
            self.events.departed.entry(*origin).or_insert(self.env.forget_at(Duration::ZERO));
        }
    }

    /// Restores the final position of a process that had been removed from the event history. Call this in
    /// the order in which the processes were removed.
    pub fn restore_forgotten(&mut self, origin: Life, last: u64) {
        self.events.forgotten.raise(origin, last);
    }

    /// Restores persisted events into the history, so that other members can fetch them.
    ///
    /// Returns `false` if earlier events are missing. This node then gets the events from other members, or
    /// their effects through a snapshot.
    pub fn restore_events(&mut self, origin: Life, first: u64, count: u32, events: &[u8]) -> bool {
        let history = &mut self.events.history;
        let is_next = history.restore(origin, first, count, events);
        if history.is_full() {
            history.evict(&Vector::new(), |_, _| false);
        }
        self.events.departed.insert(origin, self.env.forget_at(Duration::ZERO));
        is_next
    }

    /// Returns the events that no connected member has, as `(origin, first, count, events)`.
    ///
    /// A stopping node persists them, so that its next process can deliver them to members that return.
    pub fn only_here(&self) -> impl Iterator<Item = (Life, u64, u32, &[u8])> {
        let env = &self.env;
        // A standalone node has no peer that could be missing events.
        let is_alone = env.members.known().next().is_none() && self.join.seeds.is_empty();
        let logs = self.events.history.vector().into_keys().filter(move |_| !is_alone);
        let unreplicated = logs.filter(|origin| *origin == env.own_life() || !env.members.is_alive(*origin));
        unreplicated.flat_map(move |origin| {
            let has = |link: &Link| {
                let peer = env.peers.get(&link.active_peer()?.node)?;
                if origin == env.own_life() {
                    Some(peer.acked)
                } else {
                    link.flow.positions.get(&origin).copied()
                }
            };
            // An ignorer of this node also ignores its earlier processes, and has only their positions.
            let shared =
                env.links.values().filter(|link| !link.flow.is_ignorer).filter_map(has).max().unwrap_or(0);
            self.events
                .history
                .after(origin, shared)
                .map(move |(first, count, events)| (origin, first, count, events))
        })
    }

    /// Returns whether this joiner continues from the state on its disk, which it does if no member can send
    /// it a snapshot. It then fetches the missed events as it would after a partition.
    pub(super) fn resumes_from_disk(&self, arriving: &PartialWelcome) -> bool {
        let kind = &self.env.members.me().kind;
        let is_donor =
            |claim: &Claim| claim.kind == *kind && arriving.welcome.donors.contains(&claim.life.node);
        let has_events = self.events.history.vector().len() > 1;
        // A previous process that received no event stored none, but the node must not skip the later ones.
        let was_member = self.join.is_restored && !self.join.was_away;
        (has_events || was_member) && !self.env.members.others().chain(&arriving.claims).any(is_donor)
    }

    /// Makes this node continue from its restored positions when it joins, instead of skipping to those of
    /// its sponsor. Must be called before [`Engine::join`].
    ///
    /// The events in between are then delivered like any others, or reported as gaps.
    pub fn prefer_missed_events(&mut self) {
        self.join.prefers_events = true;
    }

    /// Returns whether [`Engine::prefer_missed_events`] has kept this node from skipping to its sponsor's
    /// positions. It has not if the node [was away](Engine::was_away), or has found no member of its kind.
    pub fn fetches_missed_events(&self) -> bool {
        self.join.fetches_events
    }

    /// Takes the version vector that the sponsor had when it admitted this node. It is empty for a founder.
    pub fn take_baseline(&mut self) -> Vector {
        core::mem::take(&mut self.join.baseline)
    }

    /// Returns the highest sequence number of `origin` that this node can no longer send to a peer.
    pub fn floor(&self, origin: Life) -> u64 {
        self.events.history.floor(origin)
    }

    /// Sets whether the handlers of a member are suspended, because it is starting or stopping.
    ///
    /// Such a member acknowledges events that may never reach its disk. If it keeps data, this node retains
    /// events for its next process as if it had already left.
    pub fn set_unavailable(&mut self, member: Life, is_unavailable: bool) {
        self.env.members.set_unavailable(member, is_unavailable);
    }

    /// Returns whether this node was away for so long that the members no longer remember any of its previous
    /// processes. The members may then also have discarded the positions of origins whose events this node
    /// has missed.
    pub fn was_away(&self) -> bool {
        self.join.was_away
    }

    /// Returns the departed processes, each with the time since its departure. Pass these to
    /// [`Engine::restore_age`] after a restart.
    pub fn ended(&self) -> impl Iterator<Item = (Life, Duration)> {
        self.events.departed.keys().map(move |origin| (*origin, self.events.age(&self.env, *origin)))
    }

    /// Restores the time that had passed since a process departed, as of when this node last ran.
    ///
    /// Without this, the process would count as having departed just now, and a node that restarts often
    /// would never garbage-collect it.
    pub fn restore_age(&mut self, origin: Life, age: Duration) {
        if let Some(until) = self.events.departed.get_mut(&origin) {
            *until = self.env.forget_at(age);
        }
    }

    /// Returns whether at least `others` members of this node's kind have sent their positions, and this node
    /// has caught up with all its peers.
    pub fn has_exchanged(&self, others: usize) -> bool {
        let kind = &self.env.members.me().kind;
        let peers = self
            .env
            .links
            .values()
            .filter_map(|link| Some((link, self.env.members.alive(link.active_peer()?.node)?)));
        let met =
            peers.filter(|(link, claim)| claim.kind == *kind && !link.flow.positions.is_empty()).count();
        let is_behind = |(origin, last): (&Life, &u64)| {
            self.events.history.position(*origin) < *last && !self.events.is_ignored(*origin)
        };
        met >= others && !self.env.links.values().any(|link| link.flow.positions.iter().any(is_behind))
    }

    /// Restores the type table of an origin.
    pub fn restore_types(&mut self, origin: Life, entries: Vec<TypeEntry>) {
        self.events.types.insert(origin, entries);
    }

    /// Returns the summaries of all origins. Pass these to [`Engine::restore_emitters`] after a restart.
    #[doc(hidden)]
    pub fn emitters(&self) -> impl Iterator<Item = &Emitter> {
        self.events.emitters.iter()
    }

    /// Sets the wall-clock time, since the Unix epoch, with which the summaries of origins are dated.
    #[doc(hidden)]
    pub fn set_wall_clock(&mut self, now: Instant, wall: Duration) {
        self.events.emitters.set_wall_clock(now, wall);
    }

    /// Restores the summaries of origins.
    #[doc(hidden)]
    pub fn restore_emitters(&mut self, emitters: Vec<Emitter>) {
        self.events.emitters.learn(emitters);
    }

    /// Makes the engine report a gap for an expired origin if `is_needed` accepts its summary, and if its
    /// events may have followed the first process of this node, which had the boot number `first_boot`.
    #[doc(hidden)]
    pub fn set_needs(&mut self, first_boot: u64, is_needed: impl Fn(&Emitter) -> bool + Send + 'static) {
        self.events.needs = Some(Needs { first_boot, is_needed: Box::new(is_needed) });
    }

    /// Returns whether, by [`Engine::set_needs`], this node needs the events of an expired origin up to
    /// `last`.
    #[doc(hidden)]
    pub fn needs_events(&self, origin: Life, last: u64) -> bool {
        self.events.needs(origin, last)
    }

    /// Returns whether the summary of an origin proves that, by [`Engine::set_needs`], this node needs none
    /// of its events up to `last`.
    #[doc(hidden)]
    pub fn are_events_irrelevant(&self, origin: Life, last: u64) -> bool {
        self.events.are_irrelevant(origin, last)
    }
}
