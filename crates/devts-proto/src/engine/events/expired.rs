//! Exchanges the positions of expired origins, which regular `Have` frames omit.
//!
//! A node that was offline for days, or that founded its own cluster, may have missed their events. Each link
//! therefore carries these positions once, and the receiver reports a gap for what it has missed.

use super::EventDelivery;
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::history::LAST_SEQUENCE;
use crate::id::{Life, LinkId};
use crate::wire::Hint;
use alloc::vec::Vec;
use core::time::Duration;

/// Delay before a new link carries the positions. It lets repairs start first and skips short-lived links.
const SEND_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of positions per frame. On a slow link a whole frame must arrive before the peer considers
/// this node silent.
const PER_FRAME: usize = 256;
/// Maximum number of missed origins stored per link. One gap is enough to trigger a snapshot, which covers
/// the rest.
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

    /// Stores those of the peer's expired positions that show that this node has missed events.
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
        // The events of an unknown origin may predate this node's join. They matter only if a snapshot from
        // this peer would contain them.
        positions.retain(|(origin, _)| *origin != me.life && (is_donor || self.last_known(*origin) > 0));
        positions.retain(self.is_missed());
        if let Some(link) = env.links.get_mut(&id) {
            positions.truncate(MAX_MISSED - link.flow.missed.len());
            link.flow.missed.extend(positions);
        }
    }

    /// Reports a gap for one missed origin whose events can no longer arrive.
    ///
    /// Only one is reported per call, because the snapshot that the gap triggers usually covers the other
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

    /// Returns a predicate that tests whether this node has definitely missed events up to a position.
    fn is_missed(&self) -> impl Fn(&(Life, u64)) -> bool {
        let evicted_upto = self.forgotten.evicted_upto();
        move |(origin, last)| {
            let known = self.last_known(*origin);
            // An unknown origin proves nothing if it may have been evicted from the table of forgotten
            // processes.
            (known + 1..=LAST_SEQUENCE).contains(last) && (known > 0 || Some(origin.boot) > evicted_upto)
        }
    }

    /// Returns this node's position in an origin, even if the origin has been forgotten.
    fn last_known(&self, origin: Life) -> u64 {
        self.history.position(origin).max(self.forgotten.get(origin).unwrap_or(0))
    }
}
