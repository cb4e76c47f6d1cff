//! Retention of members that failed or left, and the list of them that a joiner receives.

use super::{Known, Members, State};
use crate::claim::Claim;
use crate::id::{Life, NodeId};
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// Number of most recently departed members that are sent to a joiner. The joiner needs their boot numbers,
/// since such a node may restart soon with a clock that was set back.
const MAX_RECENTLY_LEFT: usize = 256;

/// Minimum number of former members to remember, however small the cluster is.
pub(super) const MIN_REMEMBERED: usize = 64;

/// How long a node that failed before this node joined is assumed to have been a member. The real duration is
/// unknown and may be days.
const ASSUMED_MEMBERSHIP: Duration = Duration::from_hours(24);

/// How long a failed guest is remembered. This only needs to cover a brief disconnection.
const GUEST_RETENTION: Duration = Duration::from_secs(60);

impl Known {
    /// Returns how long the node has been out of the view, or `None` if it is a member.
    fn absence(&self, now: Instant) -> Option<Duration> {
        let (State::Down(at) | State::Left(at)) = self.state else { return None };
        Some(now.since(at) + self.out_before)
    }

    /// Returns the ratio of the node's absence to its time as a member, scaled by 1024.
    fn relative_absence(&self, now: Instant) -> Option<u128> {
        let (State::Down(at) | State::Left(at)) = self.state else { return None };
        let membership = if self.seen { at.since(self.since) } else { ASSUMED_MEMBERSHIP };
        Some(self.absence(now)?.as_nanos() * 1024 / (membership.as_nanos() + 1))
    }

    fn is_expired(&self, now: Instant, after: Duration) -> bool {
        let after = if self.claim.is_guest() { after.min(GUEST_RETENTION) } else { after };
        self.absence(now).is_some_and(|absence| absence >= after)
    }
}

impl Members {
    /// Returns the membership claims of former members, to be sent to a joiner.
    ///
    /// These are all failed members and the members that left most recently. Nodes that left before this node
    /// joined have had time to restart, and are omitted unless they keep data on disk.
    pub fn departed(&self) -> Vec<Claim> {
        let left = |known: &Known| match known.state {
            State::Left(at) if known.seen || self.persistent_nodes.contains(&known.claim.life.node) => {
                Some((at, Claim { left: true, ..known.claim.clone() }))
            }
            _ => None,
        };
        let mut left: Vec<(Instant, Claim)> = self.known.values().filter_map(left).collect();
        left.sort_by_key(|(at, _)| core::cmp::Reverse(*at));
        let left = left.into_iter().take(MAX_RECENTLY_LEFT).map(|(_, claim)| claim);
        let mut down: Vec<Claim> = self.down().map(|known| known.claim.clone()).collect();
        // Oldest process first, in case the joiner cannot remember them all.
        down.sort_by_key(|claim| claim.life.boot);
        down.into_iter().chain(left).collect()
    }

    /// Remembers a former member that a peer reported, and that has already been absent for `out_before`.
    ///
    /// A failed process may return, and one that left may restart with an older clock. Returns `true` if the
    /// node is newly recorded as failed and should be dialled.
    pub fn remember(&mut self, claim: &Claim, now: Instant, out_before: Duration) -> bool {
        let node = claim.life.node;
        let full = self.known.len() >= self.max || self.former_members().count() >= self.max_former_members();
        if full || node == self.me.life.node || self.known.contains_key(&node) {
            return false;
        }
        let state = if claim.left { State::Left(now) } else { State::Down(now) };
        let known = Claim { left: false, ..claim.clone() };
        let known = Known { claim: known, state, seen: false, since: now, out_before, evicted: false };
        self.known.insert(node, known);
        !claim.left
    }

    /// Records that these nodes keep data on disk.
    pub fn keep_data(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        let capacity = self.max.saturating_sub(self.persistent_nodes.len());
        self.persistent_nodes.extend(nodes.into_iter().take(capacity));
    }

    /// Returns the nodes that keep data on disk.
    pub fn persistent_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.persistent_nodes.iter().copied()
    }

    /// Records whether a process is starting or stopping. Has no effect unless its node keeps data on disk.
    pub(crate) fn set_unavailable(&mut self, life: Life, is_unavailable: bool) {
        self.unavailable.retain(|other| other.node != life.node);
        if is_unavailable && self.persistent_nodes.contains(&life.node) {
            self.unavailable.insert(life);
        }
    }

    /// Returns whether a node with data on disk has left, or handles no events at the moment. It will resume
    /// from its disk, so events are retained for it as for a failed member.
    pub fn awaits_return(&self) -> bool {
        let is_absent = |known: &Known| known.has_left() || self.unavailable.contains(&known.claim.life);
        self.persistent_nodes.iter().any(|node| self.known.get(node).is_some_and(is_absent))
    }

    /// Returns how many former members are remembered.
    ///
    /// This is the largest view size so far, since a partition cannot remove more members than that. It is at
    /// least 64.
    pub fn max_former_members(&self) -> usize {
        self.peak_size.max(MIN_REMEMBERED)
    }

    fn former_members(&self) -> impl Iterator<Item = &Known> {
        self.known.values().filter(|known| known.state != State::Alive)
    }

    /// Removes the records of the nodes that failed or left more than `after` ago, and returns their
    /// processes.
    ///
    /// If more than [`Members::max_former_members`] former members remain, this also removes those with the
    /// longest absence relative to their time as members. On a tie, the most recently started process is
    /// removed first.
    pub fn forget(&mut self, now: Instant, after: Duration) -> Vec<Life> {
        let mut absent: Vec<_> = self
            .former_members()
            .map(|known| {
                let life = known.claim.life;
                (known.is_expired(now, after), known.relative_absence(now), life.boot, life)
            })
            .collect();
        absent.sort_unstable_by(|a, b| b.cmp(a));
        let excess = absent.len().saturating_sub(self.max_former_members());
        let forgotten =
            absent.into_iter().enumerate().filter(|(place, (expired, ..))| *expired || *place < excess);
        let forgotten: Vec<Life> = forgotten.map(|(_, (.., life))| life).collect();
        forgotten.iter().for_each(|life| _ = self.known.remove(&life.node));
        self.persistent_nodes.retain(|node| *node == self.me.life.node || self.known.contains_key(node));
        self.unavailable.retain(|life| self.persistent_nodes.contains(&life.node));
        forgotten
    }
}
