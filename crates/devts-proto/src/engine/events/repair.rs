//! Repair: fetches missing events from other peers when their origin has failed or is unreachable.
//!
//! Each origin has at most one [`Repair`], which is in one of two states:
//!
//! - *Fetching* (`link` is set): one peer has been sent a `Want`, and this node waits for the events.
//! - *Searching* (`link` is `None`): no peer is known to have the events. All neighbours have been sent a
//!   `Lacks` query, and this node waits for their responses.
//!
//! A search that finds nothing ends in a gap, and the position skips the missing events for good. Events that
//! one member has evicted may still be in the history of another member, so this module prefers reporting a
//! gap late to reporting a false one.

use super::acks::MAX_ORIGINS;
use super::topology::{direct_link, topology};
use super::{EventDelivery, origins_where};
use crate::claim::Claim;
use crate::config::MAX_FRAME;
use crate::engine::Output;
use crate::engine::detector::view_sync;
use crate::engine::env::link::Link;
use crate::engine::env::peer::Peer;
use crate::engine::env::{Env, neighbours};
use crate::history::LAST_SEQUENCE;
use crate::id::{Life, LinkId, NodeId};
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;
use core::time::Duration;

/// In a broadcast tree, the minimum time for which a repair looks for a peer that has the missing events. A
/// node two hops away may have them, and each node on the way first waits for its own parent to deliver them.
const MULTI_HOP_WAIT: Duration = Duration::from_secs(2);
/// Timeout after which an unanswered request is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// State of the repair of one origin's events.
#[derive(Debug)]
pub(crate) struct Repair {
    /// The link on which the events were requested, or `None` while searching for a peer that has them.
    pub(crate) link: Option<LinkId>,
    /// Time of the last request or progress. Timeouts are measured from here.
    since: Instant,
    /// When the repair started.
    started_at: Instant,
    /// Peers that responded with `Gap`, each with the oldest sequence number that it still retains.
    tried: Vec<(LinkId, u64)>,
    /// Peers that reported that they are missing the same events.
    also_missing: Vec<LinkId>,
    /// Peers that sent later events, a `Gap` or a query. The acknowledgements to these peers are deferred
    /// until the repair completes.
    deferred_acks: Vec<LinkId>,
}

impl Repair {
    fn new(now: Instant) -> Repair {
        Repair {
            link: None,
            since: now,
            started_at: now,
            tried: Vec::new(),
            also_missing: Vec::new(),
            deferred_acks: Vec::new(),
        }
    }

    /// Extends the timeouts by `late`, the time for which this node was suspended.
    pub(crate) fn forgive_suspension(&mut self, late: Duration) {
        self.since = self.since + late;
        self.started_at = self.started_at + late;
    }

    /// Returns whether this peer has responded that it evicted the missing events.
    fn has_tried(&self, link: LinkId) -> bool {
        self.tried.iter().any(|(tried, _)| *tried == link)
    }

    /// Defers the acknowledgement to this peer until the repair completes.
    pub(crate) fn defer_ack(&mut self, link: LinkId) {
        if !self.deferred_acks.contains(&link) {
            self.deferred_acks.push(link);
        }
    }
}

impl EventDelivery {
    /// Requests events of `origin` from a peer that is ahead, unless they are already arriving.
    pub(crate) fn start_repair(&mut self, env: &mut Env, origin: Life) {
        // At most one request is outstanding per origin. A repair that has no source yet falls through,
        // because a peer may have announced a higher position since the last attempt.
        match self.repairs.get(&origin) {
            Some(Repair { link: Some(_), .. }) => return,
            None if origin == env.own_life() || self.is_arriving(env, origin) => return,
            _ => {}
        }
        if self.ignores_all_events(origin) && topology(env).may_skip_events() {
            return self.skip_departed(env, origin);
        }
        if let Some(link) = self.peer_ahead(env, origin) {
            self.start_request(env, link, origin);
            // If the origin has restarted, its old events must be delivered before those of its new process.
            self.reopen_stream(env, origin, link);
        }
    }

    /// Requests the missing events on `link` and puts the repair into the fetching state.
    fn start_request(&mut self, env: &mut Env, link: LinkId, origin: Life) {
        let repair = self.repairs.entry(origin).or_insert_with(|| Repair::new(env.now));
        repair.link = Some(link);
        repair.since = env.now;
        self.request_from(env, link, origin);
    }

    /// Returns whether a repair is waiting for events on this link.
    pub(crate) fn awaits_events(&self, link: LinkId) -> bool {
        self.repairs.values().any(|repair| repair.link == Some(link))
    }

    /// Picks a peer that is ahead in the events of `origin` and has not evicted the missing ones.
    ///
    /// Peers whose last request timed out are tried last, so retries rotate among the candidates.
    fn peer_ahead(&self, env: &Env, origin: Life) -> Option<LinkId> {
        let position = self.history.position(origin);
        let repair = self.repairs.get(&origin);
        let is_ahead = |link: &&Link| {
            link.active_peer().is_some()
                && !repair.is_some_and(|repair| repair.has_tried(link.id))
                && link.flow.positions.get(&origin).is_some_and(|have| *have > position)
        };
        env.links
            .values()
            .filter(is_ahead)
            .min_by_key(|link| link.flow.request_timed_out_at)
            .map(|link| link.id)
    }

    /// Asks the peer of `link` to send all events of `origin` after this node's position.
    pub(crate) fn request_from(&mut self, env: &mut Env, link: LinkId, origin: Life) {
        let from = self.history.position(origin) + 1;
        // A `Want` subscribes this node to the origin's events, even if it had unsubscribed on this link
        // before.
        if let Some(link) = env.links.get_mut(&link) {
            link.flow.pruned_by_us.remove(&origin);
        }
        env.send_frame(link, &Frame::Want { origin, from });
        // Switch to the normal heartbeat rate, so that a stalled link is detected quickly.
        if let Some(life) = env.links.get(&link).and_then(|link| link.peer()) {
            env.expect_heartbeats(life.node);
        }
    }

    /// Counts a received fragment as progress. A large event on a slow link can take longer than
    /// [`REQUEST_TIMEOUT`].
    pub(crate) fn on_fragment_progress(&mut self, env: &Env, link: LinkId, origin: Life) {
        self.open_streams.record_progress(env.now, origin);
        if let Some(repair) = self.repairs.get_mut(&origin).filter(|repair| repair.link == Some(link)) {
            repair.since = env.now;
        }
        self.tree.on_fragment(env.now, link, origin);
    }

    /// Completes the repair of `origin` if this node has caught up with the peer that it asked.
    pub(crate) fn on_repair_progress(&mut self, env: &mut Env, origin: Life) {
        let now = env.now;
        self.open_streams.record_progress(now, origin);
        let (next, Some(repair)) = (self.history.position(origin) + 1, self.repairs.get_mut(&origin)) else {
            return;
        };
        repair.since = now;
        // A peer that had evicted the missing events becomes a candidate again once this node's position
        // reaches the oldest event that the peer retains.
        repair.tried.retain(|(_, first)| *first > next);
        let asked = repair.link.and_then(|link| env.links.get(&link));
        let upto = asked.and_then(|link| link.flow.positions.get(&origin)).copied().unwrap_or(0);
        // If the repair has no source yet, `upto` is 0, so any progress completes the repair. `resume_origin`
        // starts a new one if events are still missing.
        if self.history.position(origin) >= upto {
            let deferred = self.repairs.remove(&origin).map_or(Vec::new(), |repair| repair.deferred_acks);
            self.send_deferred_acks(env, origin, deferred);
            self.resume_origin(env, origin);
        }
    }

    /// Sends the deferred acknowledgements, or hands them over to the next repair if one has started.
    fn send_deferred_acks(&mut self, env: &mut Env, origin: Life, deferred: Vec<LinkId>) {
        let lacks = Frame::Lacks { origin, from: self.history.position(origin) + 1, told: true };
        for id in deferred {
            match self.repairs.get_mut(&origin) {
                Some(repair) => repair.defer_ack(id),
                // The peer may be waiting for this response before it declares the departed origin's event
                // stream complete.
                None if topology(env).reaches_all_members() && self.departed.contains_key(&origin) => {
                    env.send_frame(id, &lacks)
                }
                // Handling zero duplicates just acknowledges the current position.
                None => self.on_duplicate(env, id, origin, 0),
            }
        }
    }

    /// Resubscribes to the origin after a repair, or starts the next repair if there is no direct link.
    ///
    /// Events that the origin sent during the repair arrived out of order and were dropped, so the origin
    /// must rewind its cursor.
    fn resume_origin(&mut self, env: &mut Env, origin: Life) {
        match direct_link(env, origin) {
            Some(direct) => self.request_from(env, direct, origin),
            None => self.start_repair(env, origin),
        }
    }

    /// Handles a `Gap` frame: the peer has evicted the events of `origin` before `next`.
    pub(crate) fn on_gap(&mut self, env: &mut Env, id: LinkId, origin: Life, next: u64) {
        let now = env.now;
        if next > LAST_SEQUENCE {
            return env.close_misbehaving(id, "sent a gap with an invalid sequence number");
        }
        if origin == env.own_life() {
            return;
        }
        if next <= self.history.position(origin) + 1 {
            // No event is missing here. The peer still expects an acknowledgement, as if it had sent the
            // events.
            return self.on_duplicate(env, id, origin, 0);
        }
        if self.repairs.len() >= MAX_ORIGINS && !self.repairs.contains_key(&origin) {
            // Bound the memory that a peer can consume by inventing origins.
            return;
        }
        let repair = self.repairs.entry(origin).or_insert_with(|| Repair::new(now));
        if repair.link != Some(id) && repair.has_tried(id) {
            // Ignore a repeated, unsolicited `Gap`. It must not restart the timeout.
            return;
        }
        // Keep one entry per link, with the latest response. The peer may have evicted more events since.
        repair.tried.retain(|(tried, _)| *tried != id);
        repair.tried.push((id, next));
        repair.defer_ack(id);
        if repair.link.is_some_and(|asked| asked != id) {
            // A request to another peer is outstanding, and that peer may still deliver.
            return;
        }
        // Escalate step by step: try another peer that is known to be ahead, then query all neighbours, then
        // check whether this is a gap. The last two steps do nothing once a request is outstanding.
        repair.link = None;
        repair.since = now;
        self.start_repair(env, origin);
        self.query_neighbours_for_repair(env, origin);
        self.conclude_repair(env, origin);
    }

    /// Sends a `Lacks` query to every neighbour that has not responded yet, unless a request is outstanding.
    ///
    /// A neighbour responds with `Have` if it has the events, and with `Lacks` if it is missing them too.
    fn query_neighbours_for_repair(&mut self, env: &mut Env, origin: Life) {
        let Some(repair) = self.repairs.get(&origin).filter(|repair| repair.link.is_none()) else { return };
        let asked = |link: &LinkId| repair.has_tried(*link) || repair.also_missing.contains(link);
        let unasked: Vec<LinkId> = env.active_links().into_iter().filter(|link| !asked(link)).collect();
        let lacks = Frame::Lacks { origin, from: self.history.position(origin) + 1, told: false };
        for link in unasked {
            env.send_frame(link, &lacks);
        }
    }

    /// Handles a `Lacks` frame: the peer is missing the events of `origin` starting at `from`.
    ///
    /// `is_query` is true for a query and false for a response. Responses are never answered, which prevents
    /// an endless exchange.
    pub(crate) fn on_lacks(&mut self, env: &mut Env, id: LinkId, origin: Life, from: u64, is_query: bool) {
        // A peer that is missing everything from `from` on has position `from - 1`.
        let Some(peer_position) = from.checked_sub(1) else {
            return env.close_misbehaving(id, "reported the invalid sequence number 0 as missing");
        };
        // If this node is ahead, `learn_positions` responds with `Have`. If the peer is ahead, it starts a
        // repair.
        self.learn_positions(env, id, alloc::vec![(origin, peer_position)], is_query);
        let position = self.history.position(origin);
        let Some(peer) = env.links.get(&id).and_then(|link| link.peer()) else { return };
        self.open_streams.record_response(origin, peer.node, peer_position);
        let is_arriving = self.is_arriving(env, origin);
        match self.repairs.get_mut(&origin) {
            Some(repair) if repair.link.is_some() => {
                // Our own request may still succeed. Responding now could make the peer report a false gap.
                return if is_query {
                    repair.defer_ack(id)
                };
            }
            // The peer is ahead of this node, so it is a possible source and does not count as missing the
            // events.
            _ if peer_position > position => return,
            Some(repair) if repair.also_missing.contains(&id) => {}
            Some(repair) => repair.also_missing.push(id),
            // Either `Have` was sent above, or more events are about to arrive from the origin or the parent.
            None if peer_position < position || is_arriving => return,
            // Nothing is expected here either. Respond, so that the peer does not wait for this node.
            None => {}
        }
        if is_query && !view_sync::is_congested(env, id, MAX_FRAME) {
            env.send_frame(id, &Frame::Lacks { origin, from: position + 1, told: true });
        }
        self.conclude_repair(env, origin);
    }

    /// Decides whether a repair that has found no source for the missing events must report them as a gap.
    ///
    /// The events are a gap once every member has evicted them, or after [`response_timeout`]. If the origin
    /// itself has evicted the events, a member that never received them also counts as having responded.
    ///
    /// No gap is reported while the origin is alive and has not sent `Gap`, because the origin may still
    /// deliver the events. In a full mesh the repair is then abandoned. In a tree the origin is asked
    /// directly.
    fn conclude_repair(&mut self, env: &mut Env, origin: Life) {
        let now = env.now;
        let Some(repair) = self.repairs.get(&origin).filter(|repair| repair.link.is_none()) else { return };
        let tried = |node| env.link_to(node).is_some_and(|link| repair.has_tried(link));
        let direct = tried(origin.node);
        // A `Lacks` response is final only if the origin has evicted the events. Otherwise that peer could
        // still receive them.
        let lacks =
            |node| direct && env.link_to(node).is_some_and(|link| repair.also_missing.contains(&link));
        let answered = |node: NodeId| tried(node) || lacks(node);
        let all_asked = match topology(env).reaches_all_members() {
            true => env.members.others().all(|member| answered(member.life.node)) && !others_may_return(env),
            // Wait for neighbours that have no link yet: each will either connect or be removed from the
            // view. Also give distant nodes time to pass the events to a neighbour.
            false => {
                let done = |(node, peer): (&NodeId, &Peer)| {
                    answered(*node) || (peer.link.is_none() && !env.is_neighbour(*node))
                };
                now >= repair.started_at + MULTI_HOP_WAIT && env.peers.iter().all(done)
            }
        };
        // Evaluated lazily, because `response_timeout` scans all members.
        let since = repair.since;
        let late = || now >= since + response_timeout(env);
        // A gap cannot be undone, so a live origin must confirm that it has evicted the events.
        let origin_may_deliver = env.members.is_alive(origin) && !direct;
        if origin_may_deliver && topology(env).reaches_all_members() {
            self.repairs.remove(&origin);
        } else if origin_may_deliver {
            // Restart an expired timeout, or `next_conclusion` would keep returning a time in the past.
            if late() {
                self.repairs.get_mut(&origin).expect("the entry was looked up above").since = now;
            }
            self.request_from_origin(env, origin);
        } else if all_asked || late() {
            self.report_gap(env, origin);
        }
    }

    /// Requests the events directly from the origin, dialling it first if necessary. Used only in a tree.
    fn request_from_origin(&mut self, env: &mut Env, origin: Life) {
        match env.link_to(origin.node) {
            Some(direct) => self.start_request(env, direct, origin),
            None => _ = neighbours::link_temporarily(env, origin.node),
        }
    }

    /// Re-evaluates all repairs that have no source yet. Called on timeouts.
    pub(crate) fn conclude_due_repairs(&mut self, env: &mut Env) {
        for origin in origins_where(&self.repairs, |repair| repair.link.is_none()) {
            self.start_repair(env, origin);
            self.conclude_repair(env, origin);
        }
    }

    /// Returns the time at which [`Self::conclude_due_repairs`] must next run.
    pub(crate) fn next_conclusion(&self, env: &Env) -> Instant {
        // Only repairs without a source have a deadline here. Outstanding requests are timed out by
        // `retry_stale_repairs`.
        let mut waiting = self.repairs.values().filter(|repair| repair.link.is_none()).peekable();
        if waiting.peek().is_none() {
            return Instant::NEVER;
        }
        let is_multi_hop = !topology(env).reaches_all_members();
        let timeout = response_timeout(env);
        let multi_hop_deadline = |started_at: Instant| {
            Some(started_at + MULTI_HOP_WAIT).filter(|at| is_multi_hop && env.now < *at)
        };
        let due =
            waiting.map(|repair| multi_hop_deadline(repair.started_at).unwrap_or(repair.since + timeout));
        due.min().expect("at least one repair is searching")
    }

    /// Reports a gap for the events that no reachable node has, and requests the events after the gap.
    fn report_gap(&mut self, env: &mut Env, origin: Life) {
        let Some(Repair { tried, deferred_acks: mut deferred, .. }) = self.repairs.remove(&origin) else {
            return;
        };
        // Keep the gap as small as possible by continuing with the peer whose history reaches back furthest.
        let Some((link, next)) = tried.into_iter().min_by_key(|(_, next)| *next) else { return };
        let first = self.history.position(origin) + 1;
        // The position has advanced since that peer responded, so there is no gap after all.
        if next <= first {
            self.resume_origin(env, origin);
            return self.send_deferred_acks(env, origin, deferred);
        }
        self.skip_as_gap(env, origin, first, next - 1);
        if !self.is_expired(env, origin) {
            // Announce the new position now. Other nodes that are missing these events would otherwise only
            // notice at the next anti-entropy exchange.
            env.broadcast(None, &Frame::Have(alloc::vec![(origin, next - 1)]));
        }
        self.request_from(env, link, origin);
        // The `Want` above already serves as this peer's acknowledgement.
        deferred.retain(|waiting| *waiting != link);
        self.send_deferred_acks(env, origin, deferred);
        let has_later = |link: &Link| link.flow.positions.get(&origin).is_some_and(|last| *last >= next);
        // Events that the origin sent during the repair were dropped as out of order, and an idle origin does
        // not resend them unprompted. Keep a repair open, so that its completion resubscribes to the origin.
        let bypasses_origin = direct_link(env, origin).is_some_and(|direct| direct != link);
        if (bypasses_origin || !self.is_arriving(env, origin)) && env.links.get(&link).is_some_and(has_later)
        {
            self.repairs.insert(origin, Repair { link: Some(link), ..Repair::new(env.now) });
        } else if bypasses_origin {
            self.resume_origin(env, origin);
        }
    }

    /// Reports `first..=last` as a gap and advances the position past it.
    pub(super) fn skip_as_gap(&mut self, env: &mut Env, origin: Life, first: u64, last: u64) {
        env.counters.events_missed = env.counters.events_missed.saturating_add(last + 1 - first);
        env.out.push_back(Output::Gap { origin, first, last });
        self.history.skip_to(origin, last);
    }

    /// Abandons the current request for events of `origin` and starts over.
    fn restart_repair(&mut self, env: &mut Env, origin: Life) {
        let deferred = self.repairs.remove(&origin).map_or(Vec::new(), |repair| repair.deferred_acks);
        self.resume_origin(env, origin);
        self.send_deferred_acks(env, origin, deferred);
    }

    /// Restarts the repairs that depend on a link that has closed.
    pub(crate) fn reassign_repairs(&mut self, env: &mut Env, link: LinkId) {
        // `report_gap` continues on a link from `tried`, so those links must still be open as well.
        let asked = |repair: &Repair| repair.link == Some(link) || repair.has_tried(link);
        for origin in origins_where(&self.repairs, asked) {
            self.restart_repair(env, origin);
        }
    }

    /// Retries the requests that have timed out, preferably with another peer.
    pub(crate) fn retry_stale_repairs(&mut self, env: &mut Env) {
        let now = env.now;
        let stale = |repair: &Repair| repair.link.is_some() && now.since(repair.since) >= REQUEST_TIMEOUT;
        for origin in origins_where(&self.repairs, stale) {
            let asked = self.repairs.get(&origin).and_then(|repair| repair.link);
            if let Some(link) = asked.and_then(|link| env.links.get_mut(&link)) {
                // This moves the peer to the end of the order in which `peer_ahead` picks candidates.
                link.flow.request_timed_out_at = now;
            }
            self.restart_repair(env, origin);
        }
    }

    /// Switches a repair over to the origin, which is now connected by the link `direct`.
    pub(crate) fn on_origin_linked(&mut self, env: &mut Env, direct: LinkId, origin: Life) {
        // In a tree the origin does not send its events unprompted, so request them. A repair that found no
        // other source may have dialled the origin for this purpose.
        if !topology(env).reaches_all_members() {
            if self.repairs.get(&origin).is_some_and(|repair| repair.link.is_none()) {
                self.request_from_origin(env, origin);
            }
            return;
        }
        // In a full mesh the origin resumes from the position exchanged on the new link. Unsubscribe from the
        // other peer to avoid duplicates.
        if let Some(link) = self.repairs.remove(&origin).and_then(|repair| repair.link)
            && link != direct
        {
            env.send_frame(link, &Frame::Want { origin, from: u64::MAX });
        }
    }
}

/// Returns whether a removed member was recently seen in another node's view, and may be about to return.
///
/// When a partition heals, the first member to return may have joined during the partition and not have the
/// older events. Members that do have them follow shortly after.
fn others_may_return(env: &Env) -> bool {
    let timeout = response_timeout(env);
    let recent = |at: Instant| env.now < at + timeout;
    let was_seen_recently = |(node, peer): (&NodeId, &Peer)| {
        peer.seen_elsewhere.is_some_and(|seen| recent(seen.last)) && env.members.alive(*node).is_none()
    };
    env.peers.iter().any(was_seen_recently)
}

/// Returns how long a repair waits for responses to its query for the missing events.
///
/// Other nodes must detect the origin's failure, receive the query and respond. Each of these three steps
/// takes less than `silent_after`, and the failure verdict takes two grace periods. The timeout is quadrupled
/// while a neighbour has no link and therefore could not be queried.
fn response_timeout(env: &Env) -> Duration {
    let base = env.config.silent_after * 3 + env.config.grace * 2 + env.config.heartbeat;
    let unasked =
        |member: &Claim| env.is_neighbour(member.life.node) && env.link_to(member.life.node).is_none();
    if env.members.others().any(unasked) { base * 4 } else { base }
}
