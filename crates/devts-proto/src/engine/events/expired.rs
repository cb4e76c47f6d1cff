//! Exchanges the positions of *expired* origins, which departed more than `forget_after` ago. Regular `Have`
//! frames omit these positions.
//!
//! A node that was offline for days, or that founded its own cluster, may have missed events of such origins.
//! Each link therefore carries these positions once, and the receiver reports a gap for the events that it
//! has missed. It may never have heard of such an origin, and then decides by its [summary](super::emitters).

use super::EventDelivery;
use crate::emitter::Emitter;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::history::{Forgotten, LAST_SEQUENCE};
use crate::id::{Life, LinkId};
use crate::wire::Hint;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

/// Delay before the positions are sent on a new link. The delay lets repairs start first, and avoids sending
/// the positions on short-lived links.
const SEND_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of positions per frame. Frames are kept small because, on a slow link, a whole frame must
/// arrive before the peer considers this node silent.
const PER_FRAME: usize = 256;
/// Maximum number of origins with missed events that are stored per link, which is as many as a peer
/// remembers once it has forgotten them.
const MAX_MISSED: usize = Forgotten::MAX;

/// Which events of expired origins a node needs.
pub(crate) struct Needs {
    /// The boot number of the node's first process. The node has skipped the events before that on purpose.
    pub(crate) first_boot: u64,
    pub(crate) is_needed: Box<dyn Fn(&Emitter) -> bool + Send>,
}

impl fmt::Debug for Needs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Needs").field("first_boot", &self.first_boot).finish_non_exhaustive()
    }
}

impl EventDelivery {
    /// Sends the positions of expired and forgotten origins on the links that have not carried them yet.
    pub(crate) fn send_expired(&self, env: &mut Env) {
        let now = env.now;
        let is_due =
            |link: &Link| link.flow.synced && !link.flow.sent_expired && now >= link.since + SEND_AFTER;
        if !env.links.values().any(is_due) {
            return;
        }
        let is_expired = |(origin, last): &(Life, u64)| *last > 0 && self.is_expired(env, *origin);
        let listed = self.history.vector().into_iter().filter(is_expired);
        let expired: Vec<(Life, u64)> = listed.chain(self.forgotten.in_order().rev()).collect();
        let heard_of = self.only_heard_of(env);
        for link in env.links.values_mut().filter(|link| is_due(link)) {
            link.flow.sent_expired = true;
            self.emitters.send(link);
            for (has_state, positions) in [(self.takes_states, &expired), (false, &heard_of)] {
                for positions in positions.chunks(PER_FRAME) {
                    link.push_hint(&Hint::Expired { has_state, positions: positions.to_vec() });
                }
            }
            if !link.control.is_empty() {
                link.request_write(&mut env.out);
            }
        }
    }

    /// Returns the positions that this node knows only from summaries, because the members had forgotten
    /// their origins when it joined.
    ///
    /// The age of the last event decides, and not [`Self::is_expired`]. An origin counts as recent again if a
    /// returning node brings some of its events back.
    fn only_heard_of(&self, env: &Env) -> Vec<(Life, u64)> {
        let old = self.emitters.older_than(env.now, env.config.forget_after);
        let positions = old.map(|emitter| (emitter.origin, emitter.last));
        positions
            .filter(|(origin, last)| *last > self.last_known(*origin) && !env.members.is_alive(*origin))
            .collect()
    }

    /// Handles the peer's positions in expired origins, and stores those that show that this node has missed
    /// events.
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
        // A snapshot from a donor also supplies the events from before this node's first join.
        positions.retain(|(origin, last)| *origin != me.life && (is_donor || self.needs(*origin, *last)));
        positions.retain(self.is_missed());
        if let Some(link) = env.links.get_mut(&id) {
            positions.truncate(MAX_MISSED - link.flow.missed.len());
            link.flow.missed.extend(positions);
        }
    }

    /// Returns whether this node should have handled some of the events of an expired origin up to `last`.
    pub(crate) fn needs(&self, origin: Life, last: u64) -> bool {
        let is_known = self.last_known(origin) > 0;
        let Some(needs) = &self.needs else { return is_known };
        let emitted_at = self.emitters.get(origin).map_or(0, |emitter| emitter.time).max(origin.boot);
        (is_known || emitted_at > needs.first_boot) && !self.are_irrelevant(origin, last)
    }

    /// Returns whether the summary of an origin covers its events up to `last`, and this node needs none of
    /// them.
    pub(crate) fn are_irrelevant(&self, origin: Life, last: u64) -> bool {
        let Some(Needs { is_needed, .. }) = &self.needs else { return false };
        self.emitters.get(origin).is_some_and(|emitter| emitter.last >= last && !is_needed(emitter))
    }

    /// Reports gaps for the origins whose missed events can no longer arrive.
    ///
    /// The first call reports only one, because the snapshot that its gap triggers usually covers the other
    /// origins. The next call reports all that are left.
    pub(crate) fn report_missed(&mut self, env: &mut Env) {
        let is_missed = self.is_missed();
        env.links.values_mut().for_each(move |link| link.flow.missed.retain(&is_missed));
        // A joiner is about to restore a snapshot anyway.
        if self.takes_states && !env.members.me().ready {
            return;
        }
        let may_arrive = |origin: &Life| env.members.is_alive(*origin) || self.repairs.contains_key(origin);
        let missed = env.links.values().flat_map(|link| &link.flow.missed).copied();
        let mut missed: Vec<(Life, u64)> = missed.filter(|(origin, _)| !may_arrive(origin)).collect();
        if !core::mem::replace(&mut self.has_reported_missed, !missed.is_empty()) {
            missed.truncate(1);
        }
        for (origin, last) in missed {
            // Several links can list the same origin.
            let known = self.last_known(origin);
            if known < last {
                self.skip_as_gap(env, origin, known + 1, last);
                // Without an age, peers would learn of the origin as one that has just departed.
                self.record_departed(env, origin);
                self.repeat_expired(env);
            }
        }
    }

    /// A replica may have taken this node's state before this node knew what it had missed. It needs those
    /// events too, but only a position from a donor tells it so.
    fn repeat_expired(&self, env: &mut Env) {
        let Env { links, members, .. } = env;
        let is_replica =
            |peer: Life| members.alive(peer.node).is_some_and(|peer| peer.kind == members.me().kind);
        for link in
            links.values_mut().filter(|link| self.takes_states && link.active_peer().is_some_and(is_replica))
        {
            link.flow.sent_expired = false;
        }
    }

    /// Returns a predicate that takes an origin and a peer's position in it, and tests whether this node has
    /// definitely missed some of those events.
    fn is_missed(&self) -> impl Fn(&(Life, u64)) -> bool {
        let evicted_upto = self.forgotten.evicted_upto();
        move |(origin, last)| {
            let known = self.last_known(*origin);
            // Having no position for the origin does not always mean that its events were missed. This node
            // may have received them, and later evicted the origin from the bounded table of final positions.
            (known + 1..=LAST_SEQUENCE).contains(last) && (known > 0 || Some(origin.boot) > evicted_upto)
        }
    }

    /// Returns this node's position in an origin, even if the origin has been removed from the event history.
    pub(crate) fn last_known(&self, origin: Life) -> u64 {
        self.history.position(origin).max(self.forgotten.get(origin).unwrap_or(0))
    }
}
