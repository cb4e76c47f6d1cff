//! Decides when the event stream of a departed origin is complete.
//!
//! Other members may have events of the origin that this node has not received. This node therefore queries
//! the members, fetches those events, and only then outputs `Ended`.
//!
//! If the departed node restarts, it may recover further events of its old process from disk. In that case
//! the stream is reopened with `Ending`, and closed again before the events of the new process are delivered.
//!
//! In a tree, the neighbours cannot tell whether more events are on their way, so a stream stays open for
//! [`RESPONSE_TIMEOUT`]. That would delay the first events of every restarted node. The new process therefore
//! states where its predecessor has ended, and forwarders pass that on ahead of its events.

use super::topology::topology;
use super::{EventDelivery, credit};
use crate::engine::Output;
use crate::engine::env::Env;
use crate::id::{Life, LinkId, NodeId};
use crate::sorted::SortedMap;
use crate::time::Instant;
use crate::wire::{Frame, Hint, Outgoing};
use alloc::vec::Vec;
use core::time::Duration;

/// How long members have to respond to the query. A member that is still connected to the origin responds
/// only after losing it too. In a tree this is also the minimum wait, since events may be several hops away.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for missing events without any progress.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Placeholder position for a member that has not responded.
const NO_RESPONSE: u64 = u64::MAX;

/// A departed origin for which `Ended` has not been output yet.
#[derive(Debug)]
struct OpenStream {
    /// The time from which the timeouts are measured. It is reset when an event arrives, or when handlers
    /// consume part of a backlog that is holding up the missing events.
    since: Instant,
    /// Each member's last known position. It is kept when the member's link breaks, since the member still
    /// has the events.
    last_positions: SortedMap<NodeId, u64>,
}

/// The departed origins whose last events may still arrive.
#[derive(Debug, Default)]
pub(crate) struct OpenStreams {
    open: SortedMap<Life, OpenStream>,
    /// For each node that has restarted, its previous process and the last event of that process.
    finals: SortedMap<NodeId, (Life, u64)>,
}

impl OpenStreams {
    /// Records the last event of `origin`, unless that of a later process of its node is known.
    pub(crate) fn record_final(&mut self, origin: Life, last: u64) {
        let known = self.finals.entry(origin.node).or_insert((origin, last));
        *known = (origin, last).max(*known);
    }

    /// Returns whether `origin` is known to have no events after `position`.
    fn is_final(&self, origin: Life, position: u64) -> bool {
        self.finals.get(&origin.node).is_some_and(|(life, last)| *life == origin && *last <= position)
    }

    /// Drops what is known about the nodes that are no longer remembered.
    pub(super) fn forget_finals(&mut self, env: &Env) {
        self.finals.retain(|node, _| *node == env.own_life().node || env.members.get(*node).is_some());
    }

    /// Records a member's response: it has the events of `origin` up to `last`.
    pub(crate) fn record_response(&mut self, origin: Life, node: NodeId, last: u64) {
        if let Some(stream) = self.open.get_mut(&origin) {
            stream.last_positions.insert(node, last);
        }
    }

    /// Restarts the timeouts, because an event or fragment of `origin` has arrived.
    pub(crate) fn record_progress(&mut self, now: Instant, origin: Life) {
        if let Some(stream) = self.open.get_mut(&origin) {
            stream.since = now;
        }
    }

    /// Extends the timeouts by `late`, the time for which this node was suspended.
    pub(crate) fn forgive_suspension(&mut self, late: Duration) {
        self.open.values_mut().for_each(|stream| stream.since = stream.since + late);
    }

    /// Returns the time at which the next timeout expires.
    pub(crate) fn next_due(&self, now: Instant) -> Instant {
        let due = |stream: &OpenStream| {
            let answers = stream.since + RESPONSE_TIMEOUT;
            if now < answers { answers } else { stream.since + ARRIVAL_TIMEOUT }
        };
        self.open.values().map(due).min().unwrap_or(Instant::NEVER)
    }
}

impl EventDelivery {
    /// Handles the departure of an origin by querying the other members for its last events.
    pub(crate) fn on_origin_departed(&mut self, env: &mut Env, origin: Life) {
        let last_positions = self.query_neighbours(env, origin);
        self.open_streams.open.insert(origin, OpenStream { since: env.now, last_positions });
        self.start_repair(env, origin);
    }

    /// Handles the restart of a departed origin, whose new process may have recovered more of its events.
    pub(crate) fn on_successor_joined(&mut self, env: &mut Env, origin: Life) {
        let last_positions = self.query_neighbours(env, origin);
        // In a tree the recovered events can arrive unrequested, possibly after those of the new process.
        let arrives_unrequested = topology(env).has_forwarders() && self.history.position(origin) > 0;
        if arrives_unrequested
            || self.open_streams.open.contains_key(&origin)
            || self.repairs.contains_key(&origin)
        {
            self.open_stream(env, origin, last_positions);
        }
        self.start_repair(env, origin);
    }

    /// Writes where the predecessor of `origin` has ended, if that is known and the cluster is a tree.
    pub(super) fn write_predecessor(&self, env: &Env, origin: Life, out: &mut Outgoing) {
        let known = self.open_streams.finals.get(&origin.node).filter(|(previous, _)| *previous < origin);
        if let Some(&(origin, last)) = known.filter(|_| topology(env).has_forwarders()) {
            Hint::Predecessor { origin, last }.encode(env.config.checksum, out.buffer());
        }
    }

    /// Handles a peer's statement of where a terminated process has ended.
    pub(crate) fn on_predecessor(&mut self, env: &Env, origin: Life, last: u64) {
        // A peer could invent any number of unknown nodes.
        if env.members.get(origin.node).is_some() {
            self.open_streams.record_final(origin, last);
        }
    }

    /// Reopens the stream of a departed origin because a peer has more of its events.
    ///
    /// Reopening orders those events before the events of the restarted node. It is skipped if events of the
    /// restarted node have already been delivered.
    pub(crate) fn reopen_stream(&mut self, env: &mut Env, origin: Life, from: LinkId) {
        let next = env.members.alive(origin.node).map(|claim| claim.life).filter(|next| *next != origin);
        let precede = next.is_some_and(|next| self.history.position(next) == 0);
        let Some(link) =
            env.links.get(&from).filter(|_| precede && !self.open_streams.open.contains_key(&origin))
        else {
            return;
        };
        let last = link.flow.positions.get(&origin).copied();
        let last_positions = link.peer().map(|peer| peer.node).zip(last).into_iter().collect();
        self.open_stream(env, origin, last_positions);
    }

    fn open_stream(&mut self, env: &mut Env, origin: Life, last_positions: SortedMap<NodeId, u64>) {
        self.open_streams.open.insert(origin, OpenStream { since: env.now, last_positions });
        env.out.push_back(Output::Ending { origin });
    }

    /// Queries the neighbours for events of a departed origin. Returns the members whose response is
    /// expected.
    fn query_neighbours(&mut self, env: &mut Env, origin: Life) -> SortedMap<NodeId, u64> {
        self.departed.insert(origin, env.forget_at(Duration::ZERO));
        self.window_outdated = true;
        let mut last_positions = SortedMap::new();
        // In a tree, this node sends a query only if it has events of the origin, since most origins never
        // emit.
        if self.history.position(origin) > 0 || topology(env).tracks_idle_origins() {
            // This includes the node's new process, whose disk may hold events that were never sent.
            let others = env.members.others().map(|member| member.life.node);
            let asked = others.filter(|node| env.is_neighbour(*node));
            last_positions.extend(asked.map(|node| (node, NO_RESPONSE)));
            env.broadcast(None, &self.query(origin));
        }
        last_positions
    }

    fn query(&self, origin: Life) -> Frame {
        Frame::Lacks { origin, from: self.history.position(origin) + 1, told: false }
    }

    /// Repeats on a new link the queries that the peer has not answered yet.
    pub(crate) fn repeat_queries(&self, env: &mut Env, link: LinkId, node: NodeId) {
        let unanswered =
            |(_, stream): &(&Life, &OpenStream)| stream.last_positions.get(&node) == Some(&NO_RESPONSE);
        for (origin, _) in self.open_streams.open.iter().filter(unanswered) {
            env.send_frame(link, &self.query(*origin));
        }
    }

    /// Outputs `Ended` for each departed origin whose remaining events have all arrived or have timed out.
    /// Returns whether `Ended` was output for any origin.
    pub(crate) fn report_ends(&mut self, env: &mut Env) -> bool {
        if self.open_streams.open.is_empty() {
            return false;
        }
        self.extend_timeouts_for_backlog(env);
        let is_complete = |(origin, stream): &(&Life, &OpenStream)| {
            let age = env.now.since(stream.since);
            let position = self.history.position(**origin);
            let may_respond = age < RESPONSE_TIMEOUT && !self.open_streams.is_final(**origin, position);
            // Wait for a member that is still in the view, if it has more events or may still respond to the
            // query.
            let is_ahead = |(node, last): (&NodeId, &u64)| {
                *last > position
                    && (*last != NO_RESPONSE || may_respond)
                    && env.members.alive(*node).is_some()
            };
            let waits = (may_respond && topology(env).has_forwarders())
                || self.repairs.contains_key(*origin)
                || stream.last_positions.iter().any(is_ahead);
            !waits || age >= ARRIVAL_TIMEOUT
        };
        let ended: Vec<Life> =
            self.open_streams.open.iter().filter(is_complete).map(|(origin, _)| *origin).collect();
        ended.iter().for_each(|origin| self.report_end(env, *origin));
        !ended.is_empty()
    }

    /// Extends the timeout while the missing events are blocked by flow control and handlers are making
    /// progress.
    ///
    /// If handlers make no progress, the timeout still expires: they may be waiting for this very `Ended`.
    fn extend_timeouts_for_backlog(&mut self, env: &Env) {
        for (origin, stream) in &mut self.open_streams.open {
            let asked = self.repairs.get(origin).and_then(|repair| env.links.get(&repair.link?));
            let short = asked.filter(|link| credit::is_low_on_credit(env, link));
            let peer = short.and_then(|link| env.peers.get(&link.active_peer()?.node));
            let is_late = env.now.since(stream.since) >= ARRIVAL_TIMEOUT;
            if let Some(peer) = peer.filter(|_| is_late) {
                stream.since = stream.since.max(peer.consumed_at);
            }
        }
    }

    /// Outputs `Ended` for `origin` now if that output is still pending. Must be called before the origin
    /// returns to the view.
    pub(crate) fn report_end(&mut self, env: &mut Env, origin: Life) {
        if self.open_streams.open.remove(&origin).is_some() {
            env.out.push_back(Output::Ended { origin });
        }
    }
}
