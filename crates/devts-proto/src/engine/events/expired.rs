//! The positions of origins that ended too long ago to be announced. A node that was away for days, or has founded a cluster, may lack their events. So
//! each link carries them once, and the receiver has a gap for those that it has missed.

use super::EventDelivery;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::history::LAST_SEQUENCE;
use crate::id::{Life, LinkId};
use crate::wire::Hint;
use alloc::vec::Vec;
use core::time::Duration;

/// Younger links do not carry the positions. By then a member that still has the events has announced them, and most short links have ended.
const TELL_AFTER: Duration = Duration::from_secs(10);
/// The most positions in one frame. A peer on a narrow link must get a whole one before this node counts as silent.
const PER_FRAME: usize = 256;
/// The most missed origins that are kept for one link. The first is enough for a snapshot, which has the others.
const MAX_MISSED: usize = 1024;

impl EventDelivery {
    /// Sends the positions over the links that have not carried them yet.
    pub(crate) fn tell_expired(&self, env: &mut Env) {
        let is_new = |link: &&Link| link.flow.synced && !link.flow.told_expired;
        let due = env.links.values().filter(is_new).filter(|link| env.now >= link.since + TELL_AFTER);
        let due: Vec<LinkId> = due.map(|link| link.id).collect();
        if due.is_empty() {
            return;
        }
        let is_expired = |(origin, last): &(Life, u64)| *last > 0 && self.is_expired(env, *origin);
        let listed = self.history.vector().into_iter().filter(is_expired);
        let expired: Vec<(Life, u64)> = listed.chain(self.forgotten.in_order().rev()).collect();
        for id in due {
            let link = env.links.get_mut(&id).expect("found above");
            link.flow.told_expired = true;
            for positions in expired.chunks(PER_FRAME) {
                link.push_hint(&Hint::Expired(positions.to_vec()));
                link.request_write(&mut env.out);
            }
        }
    }

    /// The peer of a link has these positions. Keeps those that concern this node.
    pub(crate) fn learn_expired(&self, env: &mut Env, id: LinkId, mut positions: Vec<(Life, u64)>) {
        let me = env.members.me();
        let peer = env.links.get(&id).and_then(|link| env.members.alive(link.active_peer()?.node));
        let takes_state = self.takes_states && peer.is_some_and(|peer| peer.kind == me.kind);
        let dropped_upto = self.forgotten.dropped_upto();
        positions.retain(|(origin, last)| {
            let known = self.last_known(*origin);
            // The events of an unknown origin may be from before this node's join. They concern it only as a part of its state.
            let concerns = known > 0 || (takes_state && Some(origin.boot) > dropped_upto);
            concerns && *origin != me.life && (known + 1..=LAST_SEQUENCE).contains(last)
        });
        if let Some(link) = env.links.get_mut(&id) {
            positions.truncate(MAX_MISSED - link.flow.missed.len());
            link.flow.missed.extend(positions);
        }
    }

    /// Reports a gap for one missed origin whose events nobody sends. The snapshot for that gap usually has the others, as does that of a joiner.
    pub(crate) fn report_missed(&mut self, env: &mut Env) {
        for link in env.links.values_mut() {
            link.flow.missed.retain(|(origin, last)| *last > self.last_known(*origin));
        }
        let awaits_state = self.takes_states && !env.members.me().ready;
        let may_arrive = |origin: Life| env.members.is_alive(origin) || self.repairs.contains_key(&origin);
        let mut missed = env.links.values().flat_map(|link| link.flow.missed.iter().copied());
        let next = missed.find(|(origin, _)| !awaits_state && !may_arrive(*origin));
        drop(missed);
        if let Some((origin, last)) = next {
            self.give_up(env, origin, self.last_known(origin) + 1, last);
        }
    }

    /// This node's position of an origin, which may be forgotten.
    fn last_known(&self, origin: Life) -> u64 {
        self.history.position(origin).max(self.forgotten.get(origin).unwrap_or(0))
    }
}
