//! Tracks how a node with a state catches up after a partition, and decides whether it stays ready meanwhile.
//!
//! When an instance returns, the positions that it reports on its new links become the *target*. The node is
//! behind until it has handled the events up to that target. The target does not follow later events, so a
//! node catches up under any load, and load alone never starts a round.
//!
//! Both sides of a partition usually have events for each other. If both became unready, the return of one
//! instance would take the whole service out of its load balancer. Only the side with fewer instances
//! therefore does. Between equal sides, it is the one that is missing more events.

use super::Driver;
use crate::queues::mailbox::Item;
use devts_proto::claim::Vector;
use devts_proto::engine::{ChangeKind, MemberChange};
use devts_proto::sorted::{SortedMap, SortedSet};
use devts_proto::{Instant, Life};
use log::Level;
use std::cmp::Ordering;
use std::net::SocketAddr;
use std::time::Duration;

/// Instances that fail within this time of each other count as one side of a partition.
const SAME_PARTITION: Duration = Duration::from_secs(5);
/// How long to wait for the positions of an instance. Outside of a full mesh, there may be no link to it.
const POSITIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for missed events while none of them arrives.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The instances that this node has lost or is catching up with. An instance is identified by its address.
#[derive(Debug, Default)]
pub(super) struct Reunion {
    /// When each member of this node's kind failed, unless it has returned.
    lost: SortedMap<SocketAddr, Instant>,
    /// The instances that have returned, and those that were lost together with them. They return one by one,
    /// and the first of them must not look like a minority.
    other_side: SortedSet<SocketAddr>,
    /// How the size of this node's side compares to the other's. `None` if it has to be counted again.
    size: Option<Ordering>,
    /// Whether this node is missing more events of a returned peer than that peer is missing of this node.
    is_further_behind: bool,
    /// Whether `is_further_behind` comes from a peer of this node's kind. A peer of another kind may ignore
    /// this node's events and skip them at once, so it counts only until such a peer has returned.
    has_compared_own_kind: bool,
    round: Option<Round>,
}

/// The part of a round of catching up in which the missed events are received.
#[derive(Debug, Default)]
struct Round {
    number: u64,
    /// The instances that have not reported their positions, each with the deadline for that.
    awaited: SortedMap<SocketAddr, Instant>,
    /// The reported positions that this node has not reached.
    target: Vector,
    /// The number of events up to `target`, and when that number last changed.
    missing: u64,
    progressed_at: Instant,
}

impl Driver {
    /// Records the loss or the return of an instance.
    pub(super) fn note_reunion(&mut self, now: Instant, change: &MemberChange) {
        let address = change.member.address;
        let was_member = self.joined && !self.has_just_joined();
        if !self.core.accepts_snapshots || !was_member || address == self.core.address() {
            return;
        }
        self.forget_completed_reunion();
        let is_same_kind = change.member.kind == self.core.kind;
        let reunion = &mut self.reunion;
        let lost_at =
            if is_same_kind { reunion.lost.remove(&address) } else { reunion.lost.get(&address).copied() };
        reunion.size = None;
        match change.kind {
            ChangeKind::Failed if is_same_kind => {
                reunion.add_lost(address, now, self.core.config.engine.max_members)
            }
            // Any node of a lost instance counts. It can restore a store's quorum, and with it the readiness
            // of this process, before the member of this node's kind has returned.
            ChangeKind::Rejoined if is_same_kind || lost_at.is_some() => {
                let is_together = |at: Instant| {
                    lost_at.is_some_and(|lost_at| at.max(lost_at).since(at.min(lost_at)) <= SAME_PARTITION)
                };
                let together = reunion.lost.iter().filter(|(_, at)| is_together(**at));
                reunion.other_side.extend(together.map(|(address, _)| *address).chain([address]));
                self.await_positions(now, address);
            }
            // A member that is ready when it first appears has started on the other side of a partition.
            ChangeKind::Joined if is_same_kind && change.member.ready => {
                reunion.other_side.insert(address);
                self.await_positions(now, address);
            }
            _ => {}
        }
    }

    /// Advances the current round, and queues its marker once all missed events have been passed to dispatch.
    pub(super) fn catch_up(&mut self, now: Instant) {
        // A process that was suspended has seen no member fail, and learns of its absence only this way.
        if let Some(peer) = self.engine.take_removal().filter(|_| self.core.accepts_snapshots && self.joined)
            && let Some(address) = self.core.views.view().member(peer).map(|member| member.address)
        {
            self.forget_completed_reunion();
            self.await_positions(now, address);
            self.note_own_removal(now);
        }
        let Some(mut round) = self.reunion.round.take() else { return };
        self.collect_positions(now, &mut round);
        let is_unready = match self.compare_sides() {
            Ordering::Less => true,
            Ordering::Equal => self.reunion.is_further_behind,
            Ordering::Greater => false,
        };
        self.core.catch_up.set_unready(is_unready);

        round.target.retain(|origin, last| self.engine.position(*origin) < *last);
        let missing = round.target.iter().map(|(origin, last)| last - self.engine.position(*origin));
        let missing = missing.fold(0, u64::saturating_add);
        if std::mem::replace(&mut round.missing, missing) != missing {
            round.progressed_at = now;
        }
        // Events that wait in `ended_lives` have been received, but the marker would overtake them.
        let is_received = round.awaited.is_empty() && missing == 0 && self.ended_lives.is_empty();
        if !is_received && now < round.progressed_at + STALL_TIMEOUT {
            self.reunion.round = Some(round);
            return;
        }
        if missing > 0 {
            let text = format!(
                "still missing {missing} events after a partition, and none has arrived for \
                 {STALL_TIMEOUT:?}: continuing to serve until they do"
            );
            self.core.log_problem(Level::Warn, "devts::node", "catching up", text);
        }
        self.items.push_back(Item::CaughtUp { round: round.number });
    }

    fn forget_completed_reunion(&mut self) {
        if !self.core.catch_up.is_behind() {
            self.reunion = Reunion { lost: std::mem::take(&mut self.reunion.lost), ..Reunion::default() };
        }
    }

    /// Adds an instance to the current round, or starts a round for it.
    fn await_positions(&mut self, now: Instant, instance: SocketAddr) {
        let start = || Round { number: self.core.catch_up.start(), ..Round::default() };
        let round = self.reunion.round.get_or_insert_with(start);
        round.awaited.insert(instance, now + POSITIONS_TIMEOUT);
        round.progressed_at = now;
    }

    /// Raises the target to the positions of the awaited instances that have reported on all of their links.
    fn collect_positions(&mut self, now: Instant, round: &mut Round) {
        if round.awaited.is_empty() {
            return;
        }
        let view = self.core.views.view();
        let mut links: SortedMap<SocketAddr, Vec<(Life, &Vector)>> = SortedMap::new();
        for (peer, positions) in self.engine.peer_positions() {
            if let Some(member) =
                view.member(peer.node).filter(|member| round.awaited.contains_key(&member.address))
            {
                links.entry(member.address).or_default().push((peer, positions));
            }
        }
        // A peer's position in its own events is part of its first full report.
        links.retain(|_, links| links.iter().all(|(peer, positions)| positions.contains_key(peer)));
        // Nodes of other kinds learn the positions of ignored origins late, so their reports alone could end
        // the round early. The link to the member of this node's kind may be the last to come up.
        links.retain(|instance, links| {
            let mut own_kind =
                view.iter().filter(|member| member.address == *instance && member.kind == self.core.kind);
            now >= round.awaited[instance]
                || own_kind.all(|member| links.iter().any(|(peer, _)| peer.node == member.id))
        });
        round.awaited.retain(|instance, deadline| now < *deadline && !links.contains_key(instance));
        for (peer, positions) in links.into_values().flatten() {
            let mut missing_here: u64 = 0;
            let mut missing_there = self.engine.unacknowledged_by(peer.node);
            let matters =
                |origin: Life| !self.engine.is_forgotten(origin) && !self.core.origins.is_ignored(origin);
            for (origin, theirs) in positions.iter().filter(|(origin, _)| matters(**origin)) {
                let ours = self.engine.position(*origin);
                missing_here = missing_here.saturating_add(theirs.saturating_sub(ours));
                missing_there = missing_there.saturating_add(ours.saturating_sub(*theirs));
                let last = round.target.entry(*origin).or_default();
                *last = (*theirs).max(*last);
            }
            let is_own_kind = view.member(peer.node).is_some_and(|member| member.kind == self.core.kind);
            self.reunion.compared(is_own_kind, missing_here > missing_there);
        }
    }

    /// Compares the number of instances on this node's side with that on the other side. The sides count as
    /// equal if this node has not noticed the partition.
    fn compare_sides(&mut self) -> Ordering {
        let Reunion { other_side, size, .. } = &mut self.reunion;
        if other_side.is_empty() {
            return Ordering::Equal;
        }
        *size.get_or_insert_with(|| {
            let instances =
                self.engine.view().filter(|claim| claim.kind == self.core.kind).map(|claim| claim.address);
            let this_side: SortedSet<SocketAddr> =
                instances.filter(|address| !other_side.contains(address)).collect();
            this_side.len().cmp(&other_side.len())
        })
    }
}

impl Reunion {
    /// Records whether this node is further behind than a returned peer.
    fn compared(&mut self, is_own_kind: bool, is_further_behind: bool) {
        match (self.has_compared_own_kind, is_own_kind) {
            (true, false) => {}
            (false, true) => self.is_further_behind = is_further_behind,
            _ => self.is_further_behind |= is_further_behind,
        }
        self.has_compared_own_kind |= is_own_kind;
    }

    /// Records a failed instance. If `capacity` instances are recorded, the oldest is dropped.
    fn add_lost(&mut self, instance: SocketAddr, now: Instant, capacity: usize) {
        if self.lost.len() >= capacity
            && let Some((oldest, _)) = self.lost.iter().min_by_key(|(_, at)| **at)
        {
            let oldest = *oldest;
            self.lost.remove(&oldest);
        }
        self.lost.insert(instance, now);
    }
}
