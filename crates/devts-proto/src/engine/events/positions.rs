//! Anti-entropy for event positions, and garbage collection of departed origins.

use super::EventDelivery;
use super::topology::topology;
use crate::claim::Vector;
use crate::engine::Output;
use crate::engine::detector::view_sync;
use crate::engine::env::Env;
use crate::history::Cursor;
use crate::id::{Life, LinkId};
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;

impl EventDelivery {
    /// Advances the positions to those of a restored snapshot, so that its events are not delivered again.
    pub(crate) fn restored(&mut self, env: &mut Env, vector: &Vector) {
        let me = env.own_life();
        for (origin, seq) in vector.iter().filter(|(origin, _)| **origin != me) {
            if *seq > self.history.position(*origin) {
                self.history.skip_to(*origin, *seq);
                self.on_repair_progress(env, *origin);
                if let Some(id) = env.link_to(origin.node).filter(|_| env.members.is_alive(*origin)) {
                    env.send_frame(id, &Frame::Have(alloc::vec![(*origin, *seq)]));
                }
            }
        }
    }

    /// Sends the version vector and the view digest to a random neighbour. This periodic exchange makes up
    /// for lost frames. Returns the link to that neighbour.
    pub(crate) fn sync_with_random_neighbour(&mut self, env: &mut Env) -> Option<LinkId> {
        self.retry_stale_repairs(env);
        let links = env.active_links();
        if links.is_empty() {
            return None;
        }
        let chosen = links[env.rng.below(links.len() as u64) as usize];
        let have = self.advertised(env).collect();
        env.send_frame(chosen, &Frame::Have(have));
        view_sync::send_digest(env, chosen, false);
        Some(chosen)
    }

    /// Returns the positions to announce to peers.
    ///
    /// In a broadcast tree, origins without events are omitted. There are many such origins, and if one of
    /// them does have events, the nodes that received those events announce it.
    pub(crate) fn advertised(&self, env: &Env) -> impl Iterator<Item = (Life, u64)> {
        let lists_idle = topology(env).tracks_idle_origins();
        let vector = self.history.vector().into_iter();
        vector.filter(move |(origin, seq)| (lists_idle || *seq > 0) && !self.is_expired(env, *origin))
    }

    /// Returns whether the history retains any events of `origin`.
    pub(super) fn holds_events(&self, origin: Life) -> bool {
        self.history.floor(origin) < self.history.position(origin)
    }

    /// Returns whether a peer's position in a departed origin can be ignored. It can if the position equals
    /// ours and this node retains no events of the origin.
    pub(crate) fn is_settled(&self, env: &Env, origin: Life, seq: u64) -> bool {
        seq > 0
            && seq == self.history.position(origin)
            && !env.members.is_alive(origin)
            && !self.holds_events(origin)
            && !self.repairs.contains_key(&origin)
            && !self.tree.is_outstanding(origin)
    }

    /// Returns whether an origin departed more than `forget_after` ago, or is unknown.
    ///
    /// The position of an expired origin is not announced. A node that has already discarded its state about
    /// the origin would treat the origin as new, request its events, and report a gap.
    pub(crate) fn is_expired(&self, env: &Env, origin: Life) -> bool {
        let is_old = |until: &Instant| env.now + env.config.forget_after >= *until;
        let is_old = self.departed.get(&origin).map_or(!self.holds_events(origin), is_old);
        !env.members.is_alive(origin) && is_old
    }

    /// Garbage-collects departed origins: drops their events after `forget_after`, and their positions after
    /// twice that time.
    ///
    /// Keeping the position longer lets this node recognise a late duplicate.
    pub(crate) fn forget_origins(&mut self, env: &mut Env) {
        let now = env.now;
        // An origin may have returned to the view, or may have been counted as departed only because its
        // events arrived before its membership claim.
        self.departed.retain(|origin, _| !env.members.is_alive(*origin));
        self.record_all_departed(env);
        self.drop_partial_events();
        self.drop_excess_origins(env);
        self.expire_excess_departed(env);
        self.drop_unused_ages(env);
        self.open_streams.forget_finals(env);
        for (origin, until) in &self.departed {
            if now + env.config.forget_after >= *until {
                self.history.drop_events(*origin);
            }
            if now >= *until {
                self.forgotten.raise(*origin, self.history.position(*origin));
                self.history.forget(*origin);
                self.types.remove(origin);
                self.repairs.remove(origin);
                self.ignored.remove(origin);
                self.tree.forget(*origin);
                env.links.values_mut().for_each(|link| link.forget_origin(*origin));
                env.out.push_back(Output::Forgotten { origin: *origin });
            }
        }
        self.departed.retain(|_, until| now < *until);
        self.forget_unknown(env);
        self.update_window(env);
    }

    /// Drops partially received events of departed origins if no more fragments are arriving.
    fn drop_partial_events(&mut self) {
        let expected = |origin: &&Life| self.repairs.contains_key(origin);
        self.departed
            .keys()
            .filter(|origin| !expected(origin))
            .for_each(|origin| self.history.drop_stalled_event(*origin));
    }

    /// Drops the events of departed origins, except for those that departed most recently. Under high churn,
    /// these events would otherwise fill the history.
    ///
    /// Events are kept for as many origins as the membership table remembers. The positions of the other
    /// origins are still announced, so a returning member detects what it missed. This node's own previous
    /// processes are exempt, since this node may hold the only copy of their events.
    fn drop_excess_origins(&mut self, env: &mut Env) {
        let me = env.own_life().node;
        let mut ended: Vec<_> = self
            .departed
            .iter()
            .filter(|(origin, _)| origin.node != me && !self.repairs.contains_key(origin))
            // Break ties by boot number, since many origins restored from disk can have the same departure
            // time.
            .map(|(origin, until)| (self.holds_events(*origin), *until, origin.boot, *origin))
            .collect();
        ended.sort_unstable();
        ended.truncate(ended.len().saturating_sub(env.members.max_former_members()));
        for (holds_events, .., origin) in ended {
            if self.types.remove(&origin).is_some() || holds_events {
                self.history.drop_events(origin);
                self.tree.forget(origin);
                env.links.values_mut().for_each(|link| link.forget_origin(origin));
            }
        }
        self.remove_finished_cursors(env);
    }

    /// Removes the send cursors that have nothing left to send.
    ///
    /// A cursor is removed if its origin has departed, the history retains none of the origin's events, and
    /// the cursor has passed the last event.
    fn remove_finished_cursors(&self, env: &mut Env) {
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
