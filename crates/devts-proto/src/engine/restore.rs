//! Begins with what an earlier process of this node has stored.

use super::Engine;
use super::env::link::Link;
use super::join::Arriving;
use crate::claim::{Claim, TypeEntry, Vector};
use crate::id::Life;
use alloc::vec::Vec;
use core::time::Duration;

impl Engine {
    /// This node keeps data on disk, so the others keep events for its next process. Must precede [`Engine::join`].
    pub fn keep_data(&mut self) {
        self.env.members.keep_data([self.env.own_life().node]);
    }

    /// This node's state contains the events up to `vector`, and no others are kept. Its own former lives are origins like all others. Must
    /// precede [`Engine::join`].
    pub fn restore(&mut self, vector: &Vector) {
        for (origin, last) in vector {
            self.events.history.skip_to(*origin, *last);
            self.events.departed.entry(*origin).or_insert(self.env.forget_at(Duration::ZERO));
        }
    }

    /// The state also contains the events of this life up to `last`, which was forgotten. Call it in the order in which lives were forgotten.
    pub fn restore_forgotten(&mut self, origin: Life, last: u64) {
        self.events.forgotten.raise(origin, last);
    }

    /// These events follow, and members that lack them can get them from this node. `false` if events before them are missing: then this node gets
    /// all of them from the members, or their effects with a state.
    pub fn restore_events(&mut self, origin: Life, first: u64, count: u32, events: &[u8]) -> bool {
        let history = &mut self.events.history;
        let is_next = history.restore(origin, first, count, events);
        if history.is_full() {
            history.evict(&Vector::new(), |_, _| false);
        }
        self.events.departed.insert(origin, self.env.forget_at(Duration::ZERO));
        is_next
    }

    /// The events that no other member has, although some may return without them: the origin, the first number, the count and the events. A node that
    /// stops leaves them on its disk, where its next process finds them.
    pub fn only_here(&self) -> impl Iterator<Item = (Life, u64, u32, &[u8])> {
        let env = &self.env;
        let is_alone = env.members.known().next().is_none() && self.join.seeds.is_empty(); // nobody lacks anything
        let logs = self.events.history.vector().into_keys().filter(move |_| !is_alone);
        let own = logs.filter(|origin| *origin == env.own_life() || !env.members.is_alive(*origin));
        own.flat_map(move |origin| {
            let has = |link: &Link| {
                let peer = env.peers.get(&link.active_peer()?.node)?;
                if origin == env.own_life() {
                    Some(peer.acked)
                } else {
                    link.flow.positions.get(&origin).copied()
                }
            };
            let shared = env.links.values().filter_map(has).max().unwrap_or(0);
            self.events
                .history
                .after(origin, shared)
                .map(move |(first, count, events)| (origin, first, count, events))
        })
    }

    /// Whether this joiner goes on from its disk, because no member can give it a later state. Then it requests the events after that, as if a
    /// partition had cut it off.
    pub(super) fn goes_on_from_disk(&self, arriving: &Arriving) -> bool {
        let kind = &self.env.members.me().kind;
        let is_donor =
            |claim: &Claim| claim.kind == *kind && arriving.welcome.donors.contains(&claim.life.node);
        let has_stored = self.events.history.vector().len() > 1;
        has_stored && !self.env.members.others().chain(&arriving.claims).any(is_donor)
    }

    /// Whether the members may have forgotten processes whose events this node lacks, since it was away for days. They have not if they remember an
    /// earlier process of this node.
    pub fn was_away(&self) -> bool {
        self.join.was_away
    }

    /// The lives that are over, and for how long this node has known that. A later process of it goes on from there: see
    /// [`Engine::restore_age`].
    pub fn ended(&self) -> impl Iterator<Item = (Life, Duration)> {
        self.events.departed.keys().map(move |origin| (*origin, self.events.age(&self.env, *origin)))
    }

    /// A restored life was over for so long when this node last ran. Else it counts as ended now, and a node that restarts often would never
    /// forget it.
    pub fn restore_age(&mut self, origin: Life, age: Duration) {
        if let Some(until) = self.events.departed.get_mut(&origin) {
            *until = self.env.forget_at(age);
        }
    }

    /// Whether so many other members of this node's kind have said what they have, and this node has all of it.
    pub fn has_exchanged(&self, others: usize) -> bool {
        let kind = &self.env.members.me().kind;
        let peers = self
            .env
            .links
            .values()
            .filter_map(|link| Some((link, self.env.members.alive(link.active_peer()?.node)?)));
        let met =
            peers.filter(|(link, claim)| claim.kind == *kind && !link.flow.positions.is_empty()).count();
        let lacks = |(origin, last): (&Life, &u64)| self.events.history.position(*origin) < *last;
        met >= others && !self.env.links.values().any(|link| link.flow.positions.iter().any(lacks))
    }

    /// The event types of an origin.
    pub fn restore_types(&mut self, origin: Life, entries: Vec<TypeEntry>) {
        self.events.types.insert(origin, entries);
    }
}
