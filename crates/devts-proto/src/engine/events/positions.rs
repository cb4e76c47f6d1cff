//! Exchange of positions: on a new link, from time to time, and after a restored state.

use super::EventDelivery;
use super::topology::topology;
use crate::claim::Vector;
use crate::engine::Output;
use crate::engine::detector::view_sync;
use crate::engine::env::Env;
use crate::history::Cursor;
use crate::id::Life;
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;

impl EventDelivery {
    /// The node has restored a state that contains the events up to `vector`, so they are not delivered again.
    pub(crate) fn restored(&mut self, env: &mut Env, vector: &Vector) {
        let me = env.own_life();
        for (origin, seq) in vector.iter().filter(|(origin, _)| **origin != me) {
            if *seq > self.history.position(*origin) {
                self.history.skip_to(*origin, *seq);
                self.repair_progressed(env, *origin);
                if let Some(id) = env.link_to(origin.node).filter(|_| env.members.is_alive(*origin)) {
                    env.send_frame(id, &Frame::Have(alloc::vec![(*origin, *seq)]));
                }
            }
        }
    }

    /// Compares vectors with a random neighbour, which finds whatever a lost frame would have told.
    pub(crate) fn sync_with_one(&mut self, env: &mut Env) {
        self.retry_stale(env);
        let links = env.active_links();
        if links.is_empty() {
            return;
        }
        let chosen = links[env.rng.below(links.len() as u64) as usize];
        let have = self.advertised(env).collect();
        env.send_frame(chosen, &Frame::Have(have));
        view_sync::send_digest(env, chosen, false);
    }

    /// The positions of this node. Above the full mesh, origins without events are left out: there are many, and a node with events of them
    /// announces that.
    pub(crate) fn advertised(&self, env: &Env) -> impl Iterator<Item = (Life, u64)> {
        let lists_idle = topology(env).tracks_idle_origins();
        let vector = self.history.vector().into_iter();
        vector.filter(move |(origin, seq)| (lists_idle || *seq > 0) && !self.is_expired(env, *origin))
    }

    /// Whether events of this origin are kept here.
    pub(super) fn holds_events(&self, origin: Life) -> bool {
        self.history.floor(origin) < self.history.position(origin)
    }

    /// Whether nothing follows from a peer's position of an ended origin: both have the same one, and no events are kept here.
    pub(crate) fn is_settled(&self, env: &Env, origin: Life, seq: u64) -> bool {
        seq > 0
            && seq == self.history.position(origin)
            && !env.members.is_alive(origin)
            && !self.holds_events(origin)
            && !self.repairs.contains_key(&origin)
            && !self.tree.is_outstanding(origin)
    }

    /// Whether an origin departed longer ago than events are kept, or is unknown. Its position is not announced: nodes that have forgotten it would
    /// take it for new, ask for its events, and report a gap.
    pub(crate) fn is_expired(&self, env: &Env, origin: Life) -> bool {
        let is_old = |until: &Instant| env.now + env.config.forget_after >= *until;
        let is_old = self.departed.get(&origin).map_or(!self.holds_events(origin), is_old);
        !env.members.is_alive(origin) && is_old
    }

    /// Forgets origins that departed long ago: their events after `forget_after`, and their existence after twice that. Until then a late
    /// copy of an event is not taken for a new one.
    pub(crate) fn forget_origins(&mut self, env: &mut Env) {
        let now = env.now;
        // Some were known from others before they were members, or have returned.
        self.departed.retain(|origin, _| !env.members.is_alive(*origin));
        self.note_all_ended(env);
        self.drop_partial_events();
        self.let_go(env);
        self.age_excess(env);
        self.drop_unused_ages(env);
        for (origin, until) in &self.departed {
            if now + env.config.forget_after >= *until {
                self.history.drop_events(*origin);
            }
            if now >= *until {
                self.forgotten.raise(*origin, self.history.position(*origin));
                self.history.forget(*origin);
                self.types.remove(origin);
                self.repairs.remove(origin);
                self.tree.forget(*origin);
                env.links.values_mut().for_each(|link| link.forget_origin(*origin));
                env.out.push_back(Output::Forgotten { origin: *origin });
            }
        }
        self.departed.retain(|_, until| now < *until);
        self.forget_unknown(env);
        self.update_window(env);
    }

    /// Drops the received part of events whose rest no longer arrives.
    fn drop_partial_events(&mut self) {
        let expected = |origin: &&Life| self.repairs.contains_key(origin);
        self.departed
            .keys()
            .filter(|origin| !expected(origin))
            .for_each(|origin| self.history.drop_stalled_event(*origin));
    }

    /// Of the origins that ended, events are kept for the last alone, as many as members are remembered: where nodes come and go all the time, theirs
    /// would fill the history. The others' positions are still announced, so a member that was away learns that it lacks events. The earlier
    /// processes of this node are not counted: nobody else may have their events.
    fn let_go(&mut self, env: &mut Env) {
        let me = env.own_life().node;
        let mut ended: Vec<_> = self
            .departed
            .iter()
            .filter(|(origin, _)| origin.node != me && !self.repairs.contains_key(origin))
            // Many that this node has restored may have ended "now".
            .map(|(origin, until)| (self.holds_events(*origin), *until, origin.boot, *origin))
            .collect();
        ended.sort_unstable();
        ended.truncate(ended.len().saturating_sub(env.members.remembered()));
        for (holds_events, .., origin) in ended {
            if self.types.remove(&origin).is_some() || holds_events {
                self.history.drop_events(origin);
                self.tree.forget(origin);
                env.links.values_mut().for_each(|link| link.forget_origin(origin));
            }
        }
        self.end_read_cursors(env);
    }

    /// Removes the cursors of peers that have got their gap in the events of an ended origin, and all events after it.
    fn end_read_cursors(&self, env: &mut Env) {
        for link in env.links.values_mut() {
            let is_over = |(origin, cursor): &(&Life, &Cursor)| {
                !env.members.is_alive(**origin)
                    && !self.holds_events(**origin)
                    && cursor.next > self.history.position(**origin)
            };
            let over: Vec<Life> =
                link.flow.cursors.iter().filter(is_over).map(|(origin, _)| *origin).collect();
            over.iter().for_each(|origin| _ = link.flow.cursors.remove(origin));
        }
    }
}
