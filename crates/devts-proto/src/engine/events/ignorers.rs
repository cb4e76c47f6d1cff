//! Spares a node the events of an origin that it ignores.
//!
//! An *ignorer* of an origin is a node that ignores it, and a *recipient* is a node that does not. An
//! ignorer announces itself with [`Hint::Ignores`]. In a full mesh, the origin then sends it an occasional
//! [`Hint::Skip`] in place of its events. Three rules keep the guarantees for recipients:
//!
//! - **The origin still waits for ignorers.** A sponsor's positions become a joiner's baseline, so the
//!   origin must retain its events until every possible sponsor has acknowledged them. This also lets an
//!   ignorer become a recipient at any time.
//! - **A skip never passes the highest position that a recipient in another process has acknowledged.**
//!   Otherwise, after the origin crashes, an ignorer could announce events that no node has, and every
//!   recipient would report a gap. The limit is lifted while the origin waits for no such recipient.
//! - **Ignorers count neither as fast receivers nor as copies**, and are blamed only for the skips that
//!   they were sent.

use super::EventDelivery;
use super::topology::{Topology, topology};
use super::window::is_awaited;
use crate::checksum::Checksum;
use crate::engine::Output;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::engine::env::neighbours::Neighbours;
use crate::engine::env::peer::Peer;
use crate::history::{Cursor, LAST_SEQUENCE};
use crate::id::{Life, LinkId};
use crate::table::Table;
use crate::time::Instant;
use crate::wire::{Hint, Outgoing};
use alloc::vec::Vec;

/// The number of emitted bytes after which a skip is due. Capped at a quarter of the send window.
const SKIP_BYTES: u64 = 256 * 1024;
/// The number of heartbeat intervals after which a skip is due. Most members of a service are ignorers, so
/// frequent skips and their acknowledgements would cost as much as the events.
const SKIP_HEARTBEATS: u32 = 2;

/// What an ignorer knows about the events of an origin that it ignores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ignored {
    /// It needs none of them.
    AllEvents,
    /// It needs none with the types in its copy of the origin's type table. Only the origin's own skips are
    /// certain to follow the newest types, so events that are missing for any other reason are repaired.
    KnownTypes,
}

/// How far the ignorers of this node may skip its events.
#[derive(Debug, Default)]
pub(super) struct Skips {
    /// Whether any link has ever had an ignorer. Without one, this module costs a single branch.
    has_ignorers: bool,
    /// The position to which ignorers should advance, as soon as a recipient has acknowledged it.
    due: u64,
    /// The time, and the cumulative emitted bytes, at which `due` was last raised.
    due_at: Instant,
    due_after_bytes: u64,
    /// The position to which ignorers may advance now.
    allowed: u64,
}

impl Skips {
    pub(super) fn has_ignorers(&self) -> bool {
        self.has_ignorers
    }

    /// Returns the highest position that a peer could have acknowledged, if the peer is an ignorer.
    pub(super) fn limit_for(
        &self,
        links: &Table<LinkId, Link>,
        neighbours: &Neighbours,
        peer: &Peer,
    ) -> Option<u64> {
        gets_skips(links, neighbours, peer).then_some(self.allowed)
    }

    /// Writes a skip in place of this node's events, if the link's cursor is behind.
    pub(super) fn write(&self, link: &mut Link, me: Life, checksum: Checksum, out: &mut Outgoing) {
        if let Some(cursor) = link.flow.cursors.get_mut(&me).filter(|cursor| cursor.next <= self.allowed) {
            *cursor = Cursor::at(self.allowed + 1);
            Hint::Skip { last: self.allowed }.encode(checksum, out.buffer());
        }
    }
}

// ---- The origin's side ----

impl EventDelivery {
    /// Handles a peer's announcement of whether it ignores this node's events.
    pub(crate) fn on_ignores(&mut self, env: &mut Env, id: LinkId, ignores: bool) {
        let Some(link) = env.links.get_mut(&id) else { return };
        link.flow.is_ignorer = ignores;
        self.skips.has_ignorers |= ignores;
        env.request_write(id);
        self.update_window(env);
    }

    /// Lets ignorers advance if a skip is due and a recipient has the events.
    #[inline]
    pub(crate) fn release_skips(&mut self, env: &mut Env) {
        if self.skips.has_ignorers && self.skips.allowed < self.window.last {
            self.advance_skips(env);
        }
    }

    fn advance_skips(&mut self, env: &mut Env) {
        let skips = &mut self.skips;
        let last = self.window.last;
        let is_large = self.window.emitted() - skips.due_after_bytes >= SKIP_BYTES.min(self.window.bound / 4);
        if is_large || env.now >= skips.due_at + env.config.heartbeat * SKIP_HEARTBEATS {
            skips.due = last;
            skips.due_at = env.now;
            skips.due_after_bytes = self.window.emitted();
        }
        if skips.allowed >= skips.due.max(self.window.ack_requested) {
            return;
        }
        let replicated = highest_replicated(env).unwrap_or(last).min(last);
        // A cluster that has just become a tree owes its ignorers the events that they have not skipped.
        if replicated > skips.allowed || !topology(env).may_skip_events() {
            skips.allowed = skips.allowed.max(replicated);
            for link in env.links.values_mut().filter(|link| link.flow.is_ignorer) {
                link.has_payload = true;
                link.request_write(&mut env.out);
            }
        }
    }
}

/// Returns the highest position that would survive a crash of this process, or `None` if this node waits for
/// no recipient outside of it.
fn highest_replicated(env: &Env) -> Option<u64> {
    let address = env.members.me().address;
    let is_elsewhere =
        |peer: &&Peer| env.members.alive(peer.life.node).is_some_and(|claim| claim.address != address);
    let recipients = env.peers.values().filter(|peer| is_awaited_recipient(env, peer));
    recipients.filter(is_elsewhere).map(|peer| peer.acked).max()
}

/// Returns whether a peer gets skips in place of this node's events.
fn gets_skips(links: &Table<LinkId, Link>, neighbours: &Neighbours, peer: &Peer) -> bool {
    let link = peer.link.and_then(|link| links.get(&link));
    link.is_some_and(|link| link.flow.is_ignorer) && Topology::of(neighbours).may_skip_events()
}

/// Returns whether a peer receives this node's events, and the emitters wait for it.
pub(super) fn is_awaited_recipient(env: &Env, peer: &Peer) -> bool {
    !peer.exclusion.is_excluded()
        && !gets_skips(&env.links, &env.neighbours, peer)
        && is_awaited(&env.links, &env.members, &env.neighbours, peer)
}

// ---- The ignorer's side ----

impl EventDelivery {
    pub(crate) fn is_ignored(&self, origin: Life) -> bool {
        self.ignored.contains_key(&origin)
    }

    pub(super) fn ignores_all_events(&self, origin: Life) -> bool {
        self.ignored.get(&origin) == Some(&Ignored::AllEvents)
    }

    /// Starts or stops ignoring an origin, and notifies the origin.
    pub(crate) fn ignore(&mut self, env: &mut Env, origin: Life, ignored: Option<Ignored>) {
        let previous = match ignored {
            Some(ignored) => self.ignored.insert(origin, ignored),
            None => self.ignored.remove(&origin),
        };
        let ignores = ignored.is_some();
        if previous.is_some() == ignores {
            return;
        }
        let is_to_origin = |link: &&Link| link.flow.synced && link.active_peer() == Some(origin);
        let links: Vec<LinkId> = env.links.values().filter(is_to_origin).map(|link| link.id).collect();
        for id in links {
            let link = env.links.get_mut(&id).expect("the link was listed above");
            link.push_hint(&Hint::Ignores(ignores));
            env.request_control_write(id);
            if !ignores {
                // Skips that are in flight will be discarded, so the origin has to rewind its cursor.
                self.request_from(env, id, origin);
            }
        }
    }

    /// Handles a skip from the origin itself.
    pub(crate) fn on_skip(&mut self, env: &mut Env, id: LinkId, last: u64) {
        if last > LAST_SEQUENCE {
            return env.close_misbehaving(id, "sent a skip with an invalid sequence number");
        }
        let origin = env.links.get(&id).and_then(Link::active_peer);
        if let Some(origin) = origin.filter(|origin| self.is_ignored(*origin)) {
            self.summarize(env.now, origin, last);
            self.skip_ignored(env, origin, last);
            // Handling zero duplicates just acknowledges the current position.
            self.on_duplicate(env, id, origin, 0);
        }
    }

    /// Takes the place of a repair: advances to the highest position that a peer has reported. An origin that
    /// is still a member sends its own skips.
    pub(super) fn skip_departed(&mut self, env: &mut Env, origin: Life) {
        let reported = env.links.values().filter_map(|link| link.flow.positions.get(&origin)).max().copied();
        if let Some(last) = reported.filter(|_| !env.members.is_alive(origin)) {
            self.skip_ignored(env, origin, last);
        }
    }

    fn skip_ignored(&mut self, env: &mut Env, origin: Life, last: u64) {
        if last > self.history.position(origin) {
            self.history.skip_to(origin, last);
            env.out.push_back(Output::Skipped { origin, last });
            self.on_repair_progress(env, origin);
        }
    }
}
