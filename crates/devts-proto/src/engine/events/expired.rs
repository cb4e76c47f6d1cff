//! Exchanges the positions of *expired* origins, which departed more than `forget_after` ago. Regular `Have`
//! frames omit these positions.
//!
//! A node that was offline for days, or that founded its own cluster, may have missed events of such origins.
//! Each link therefore carries these positions once, and the receiver reports a gap for the events that it
//! has missed.

use super::EventDelivery;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::history::LAST_SEQUENCE;
use crate::id::{Life, LinkId};
use crate::wire::Hint;
use alloc::vec::Vec;
use core::time::Duration;

/// Delay before the positions are sent on a new link. The delay lets repairs start first, and avoids sending
/// the positions on short-lived links.
const SEND_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of positions per frame. Frames are kept small because, on a slow link, a whole frame must
/// arrive before the peer considers this node silent.
const PER_FRAME: usize = 256;
/// Maximum number of origins with missed events that are stored per link. One gap is enough to trigger a
/// snapshot transfer, and the snapshot covers the other origins.
const MAX_MISSED: usize = 1024;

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
        for link in env.links.values_mut().filter(|link| is_due(link)) {
            link.flow.sent_expired = true;
            for positions in expired.chunks(PER_FRAME) {
                link.push_hint(&Hint::Expired {
                    has_state: self.takes_states,
                    positions: positions.to_vec(),
                });
                link.request_write(&mut env.out);
            }
        }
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
        // The events of an unknown origin may have been emitted before this node joined. They matter only if
        // a snapshot from this peer would contain them.
        positions.retain(|(origin, _)| *origin != me.life && (is_donor || self.last_known(*origin) > 0));
        positions.retain(self.is_missed());
        if let Some(link) = env.links.get_mut(&id) {
            positions.truncate(MAX_MISSED - link.flow.missed.len());
            link.flow.missed.extend(positions);
        }
    }

    /// Reports a gap for one origin whose missed events can no longer arrive.
    ///
    /// Only one gap is reported per call, because the snapshot that the gap triggers usually covers the other
    /// origins.
    pub(crate) fn report_missed(&mut self, env: &mut Env) {
        let is_missed = self.is_missed();
        env.links.values_mut().for_each(move |link| link.flow.missed.retain(&is_missed));
        // A joiner is about to restore a snapshot anyway.
        if self.takes_states && !env.members.me().ready {
            return;
        }
        let may_arrive = |origin: &Life| env.members.is_alive(*origin) || self.repairs.contains_key(origin);
        let next =
            env.links.values().flat_map(|link| &link.flow.missed).find(|(origin, _)| !may_arrive(origin));
        let Some(&(origin, last)) = next else { return };
        self.skip_as_gap(env, origin, self.last_known(origin) + 1, last);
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
