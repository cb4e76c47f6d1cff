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

/// The delay before a link carries the positions. A repair can begin first, and short links carry none.
const TELL_AFTER: Duration = Duration::from_secs(10);
/// The most positions in one frame. A peer on a narrow link must get a whole one before this node counts as silent.
const PER_FRAME: usize = 256;
/// The most missed origins that are kept for one link. The first is enough for a snapshot, which has the others.
const MAX_MISSED: usize = 1024;

impl EventDelivery {
    /// Sends the positions over the links that have not carried them yet.
    pub(crate) fn tell_expired(&self, env: &mut Env) {
        let now = env.now;
        let is_due =
            |link: &Link| link.flow.synced && !link.flow.told_expired && now >= link.since + TELL_AFTER;
        if !env.links.values().any(is_due) {
            return;
        }
        let is_expired = |(origin, last): &(Life, u64)| *last > 0 && self.is_expired(env, *origin);
        let listed = self.history.vector().into_iter().filter(is_expired);
        let expired: Vec<(Life, u64)> = listed.chain(self.forgotten.in_order().rev()).collect();
        for link in env.links.values_mut().filter(|link| is_due(link)) {
            link.flow.told_expired = true;
            for positions in expired.chunks(PER_FRAME) {
                link.push_hint(&Hint::Expired {
                    has_state: self.takes_states,
                    positions: positions.to_vec(),
                });
                link.request_write(&mut env.out);
            }
        }
    }

    /// The peer of a link has these positions, and perhaps a state with their events. Keeps those that concern this node.
    pub(crate) fn learn_expired(
        &self,
        env: &mut Env,
        id: LinkId,
        has_state: bool,
        mut positions: Vec<(Life, u64)>,
    ) {
        let me = env.members.me();
        let peer = env.links.get(&id).and_then(|link| env.members.get(link.active_peer()?.node));
        let is_donor = has_state && self.takes_states && peer.is_some_and(|peer| peer.claim.kind == me.kind);
        // The events of an unknown origin may be from before this node's join. They concern it only as a part of a state.
        positions.retain(|(origin, _)| *origin != me.life && (is_donor || self.last_known(*origin) > 0));
        positions.retain(self.is_missed());
        if let Some(link) = env.links.get_mut(&id) {
            positions.truncate(MAX_MISSED - link.flow.missed.len());
            link.flow.missed.extend(positions);
        }
    }

    /// Reports a gap for one missed origin whose events nobody sends. Its snapshot usually covers the other origins, as does that of a joiner.
    pub(crate) fn report_missed(&mut self, env: &mut Env) {
        let is_missed = self.is_missed();
        env.links.values_mut().for_each(move |link| link.flow.missed.retain(&is_missed));
        if self.takes_states && !env.members.me().ready {
            return;
        }
        let may_arrive = |origin: &Life| env.members.is_alive(*origin) || self.repairs.contains_key(origin);
        let next =
            env.links.values().flat_map(|link| &link.flow.missed).find(|(origin, _)| !may_arrive(origin));
        let Some(&(origin, last)) = next else { return };
        self.give_up(env, origin, self.last_known(origin) + 1, last);
    }

    /// Tests whether this node surely lacks events up to a position.
    fn is_missed(&self) -> impl Fn(&(Life, u64)) -> bool {
        let evicted_upto = self.forgotten.evicted_upto();
        move |(origin, last)| {
            let known = self.last_known(*origin);
            (known + 1..=LAST_SEQUENCE).contains(last) && (known > 0 || Some(origin.boot) > evicted_upto)
        }
    }

    /// This node's position of an origin, which may be forgotten.
    fn last_known(&self, origin: Life) -> u64 {
        self.history.position(origin).max(self.forgotten.get(origin).unwrap_or(0))
    }
}
