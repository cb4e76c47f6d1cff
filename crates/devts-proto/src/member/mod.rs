//! One node's knowledge of the membership: the latest membership record (*claim*) of each node, and the
//! versioned view derived from those records.
//!
//! [`rings`] assigns observers to members, and [`evidence`] evaluates their reports. A failed member is
//! remembered, since the same process can return.

mod departed;
pub mod evidence;
mod liveness;
pub mod rings;
mod tally;

pub use evidence::{Evaluation, Evidence, Fact, Novelty, Observers, What};
pub use liveness::{Health, Liveness, Loss, RELAXED_FACTOR};
pub use tally::{Rule, Tally, Thresholds};

use crate::claim::Claim;
use crate::id::{Life, NodeId};
use crate::sorted::SortedSet;
use crate::table::Table;
use crate::time::Instant;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use rings::Rings;

/// The membership state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The node is in the view.
    Alive,
    /// The node was removed as failed at this time. The same process can return.
    Down(Instant),
    /// The node left gracefully at this time.
    Left(Instant),
}

/// A current or former member.
#[derive(Clone, Debug)]
pub struct Known {
    /// The latest membership record of the node's newest process.
    pub claim: Claim,
    /// The membership state.
    pub state: State,
    /// Whether the process has ever been in this node's view, as opposed to being known only from peers.
    pub seen: bool,
    /// When this node first learned of the process.
    pub since: Instant,
    /// How long the process had already been absent when this node learned of it.
    pub out_before: Duration,
    /// Whether the process displaced a live, older process with the same node id at another address.
    pub evicted: bool,
}

impl Known {
    /// Returns whether the node left gracefully. The `left` flag of the stored claim is not set in that case.
    pub fn has_left(&self) -> bool {
        matches!(self.state, State::Left(_))
    }
}

/// The effect of applying a received membership claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimEffect {
    /// The claim changed nothing.
    Unchanged,
    /// A new process joined the view.
    Joined,
    /// A new process joined the view and replaced an older process of the same node, which had this claim and
    /// state.
    Replaced(Claim, State),
    /// A member has changed its membership claim.
    Updated {
        /// The address, info or readiness changed, which is visible to users.
        is_visible: bool,
        /// The incarnation number changed, meaning that the member refuted an accusation.
        refuted: bool,
    },
    /// The member left the view.
    Left,
    /// A member that was considered failed turned out to have left.
    LeftWhileDown,
    /// A removed process has refuted its removal, so it is alive and should be dialled.
    RefutedRemoval,
    /// A newer process has this node's id.
    SelfSuperseded,
    /// The claim is about this process and has a higher incarnation number, so this node must refute it.
    SelfMustRefute,
    /// The cluster is full.
    ClusterFull,
}

/// The membership table: this node and all current and former members that it knows.
#[derive(Clone, Debug)]
pub struct Members {
    me: Claim,
    known: Table<NodeId, Known>,
    /// The observer rings of the current view, including this node.
    rings: Rings,
    version: u64,
    max: usize,
    /// The largest size that the view has had.
    peak_size: usize,
    /// The nodes that keep data on disk, possibly including this node.
    persistent_nodes: SortedSet<NodeId>,
    /// The processes of those nodes that are starting or stopping.
    unavailable: SortedSet<Life>,
}

impl Members {
    /// Creates a view that contains only `me`, for a cluster of at most `max` members.
    pub fn new(me: Claim, max: usize) -> Members {
        let mut rings = Rings::default();
        let node = me.life.node;
        if me.is_guest() {
            rings.insert_guest(node)
        } else {
            rings.insert(node)
        }
        Members {
            me,
            known: Table::default(),
            rings,
            version: 0,
            max,
            peak_size: 1,
            persistent_nodes: SortedSet::new(),
            unavailable: SortedSet::new(),
        }
    }

    /// Returns this node's own claim.
    pub fn me(&self) -> &Claim {
        &self.me
    }

    /// Modifies this node's own claim and raises its revision. The caller must gossip the new claim.
    pub fn change_me(&mut self, change: impl FnOnce(&mut Claim)) {
        change(&mut self.me);
        self.me.revision = self.me.revision.saturating_add(1);
        self.version += 1;
    }

    /// Raises this node's incarnation number above `incarnation` to refute an accusation.
    ///
    /// Returns `false` if it was already higher. Otherwise the caller must gossip the new claim.
    pub fn refute(&mut self, incarnation: u32) -> bool {
        if incarnation < self.me.incarnation {
            return false;
        }
        self.me.incarnation = incarnation.saturating_add(1);
        true
    }

    /// Changes this node's boot number. Only valid before it has joined a cluster.
    pub fn set_boot_number(&mut self, boot: u64) {
        self.me.life.boot = boot;
    }

    /// Returns the version of the view, which each change raises by one.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns a counter that increases whenever a member is added or removed.
    pub fn changes(&self) -> u64 {
        self.rings.changes()
    }

    /// Returns the number of members, including this node but excluding guests. Always at least 1.
    pub fn count(&self) -> usize {
        self.rings.count().max(1)
    }

    /// Returns whether the cluster has capacity for another member or guest.
    pub fn has_room(&self) -> bool {
        self.rings.count() + self.rings.guests() < self.max
    }

    /// Returns the record of another current or former member.
    pub fn get(&self, node: NodeId) -> Option<&Known> {
        self.known.get(&node)
    }

    /// Returns the claim of another node if it is in the view.
    pub fn alive(&self, node: NodeId) -> Option<&Claim> {
        self.known.get(&node).filter(|known| known.state == State::Alive).map(|known| &known.claim)
    }

    /// Returns whether this process is in the view. This node's own process always is.
    pub fn is_alive(&self, life: Life) -> bool {
        life == self.me.life || self.alive(life.node).is_some_and(|claim| claim.life == life)
    }

    /// Returns the other members of the view, sorted by id.
    pub fn others(&self) -> impl Iterator<Item = &Claim> {
        self.known.values().filter(|known| known.state == State::Alive).map(|known| &known.claim)
    }

    /// Returns all members of the view, sorted by id.
    pub fn view(&self) -> impl Iterator<Item = &Claim> {
        let me = self.me.life.node;
        let before = self.others().filter(move |claim| claim.life.node < me);
        let after = self.others().filter(move |claim| claim.life.node > me);
        before.chain(core::iter::once(&self.me)).chain(after)
    }

    /// Returns the observers of a member, possibly including this node. Nodes for which `passed_over` returns
    /// `true` are replaced by the next candidate.
    pub fn observers(&self, subject: NodeId, passed_over: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        self.rings.observers(subject, passed_over)
    }

    /// Returns the members that `node` observes.
    pub fn subjects(&self, node: NodeId) -> SortedSet<NodeId> {
        self.rings.subjects(node)
    }

    /// Returns the member that follows this node on each ring.
    pub(crate) fn successors(&self) -> impl Iterator<Item = NodeId> {
        self.rings.successors(self.me.life.node)
    }

    /// Returns the membership claims to send to a peer whose `claim` describes a process that has since left
    /// or been replaced.
    ///
    /// If a newer process has joined and left in the meantime, its arrival is sent before its departure,
    /// because a peer ignores the departure of a process that it does not know.
    pub fn corrections(&self, claim: &Claim) -> impl Iterator<Item = Claim> {
        let gone = |known: &&Known| known.state != State::Alive && !claim.left;
        let known = self.known.get(&claim.life.node).filter(gone);
        let newer = known.filter(|known| known.claim.life.boot > claim.life.boot);
        let left = known.filter(|known| known.has_left());
        let left = left.filter(|known| known.claim.life.boot >= claim.life.boot);
        let announced = |known: &Known, left| Claim { left, ..known.claim.clone() };
        newer.map(|known| announced(known, false)).into_iter().chain(left.map(|known| announced(known, true)))
    }

    /// Returns the stored membership claim if this node has removed the same process as failed, and `claim`
    /// does not refute the removal with a higher incarnation number.
    pub fn unrefuted_failure(&self, claim: &Claim) -> Option<&Claim> {
        let known = self.known.get(&claim.life.node).filter(|known| matches!(known.state, State::Down(_)))?;
        (known.claim.life == claim.life && known.claim.incarnation >= claim.incarnation)
            .then_some(&known.claim)
    }

    /// Returns all other current and former members, sorted by id.
    pub fn known(&self) -> impl Iterator<Item = &Known> {
        self.known.values()
    }

    /// Returns the failed members that are still remembered.
    pub fn down(&self) -> impl Iterator<Item = &Known> {
        self.known.values().filter(|known| matches!(known.state, State::Down(_)))
    }

    /// Merges a membership claim received from any peer into the table.
    pub fn merge(&mut self, claim: &Claim, now: Instant) -> ClaimEffect {
        if claim.life.node == self.me.life.node {
            return self.merge_claim_about_self(claim);
        }
        // Boot numbers order the processes of a node. Incarnation number and revision only order claims about
        // the same process.
        match self.known.get(&claim.life.node) {
            None => self.admit(claim, None, now),
            Some(known) if claim.life.boot > known.claim.life.boot => {
                let old = (known.claim.clone(), known.state);
                self.admit(claim, Some(old), now)
            }
            Some(known) if claim.life.boot < known.claim.life.boot => ClaimEffect::Unchanged,
            Some(_) => self.merge_known(claim, now),
        }
    }

    /// Updates the address of a removed process from its handshake, without changing the rest of its claim.
    pub fn set_address_of(&mut self, life: Life, revision: u32, address: SocketAddr) {
        let same = |known: &&mut Known| known.claim.life == life && known.state != State::Alive;
        let known = self.known.get_mut(&life.node).filter(same);
        if let Some(known) = known.filter(|known| revision > known.claim.revision) {
            known.claim.address = address;
        }
    }

    fn merge_claim_about_self(&self, claim: &Claim) -> ClaimEffect {
        if claim.life.boot > self.me.life.boot {
            ClaimEffect::SelfSuperseded
        } else if claim.life == self.me.life && claim.incarnation > self.me.incarnation {
            ClaimEffect::SelfMustRefute
        } else {
            ClaimEffect::Unchanged
        }
    }

    /// Adds a process that was unknown, replacing `old` if the node had an older one.
    fn admit(&mut self, claim: &Claim, old: Option<(Claim, State)>, now: Instant) -> ClaimEffect {
        if claim.left {
            return ClaimEffect::Unchanged;
        }
        let was_alive = old.as_ref().is_some_and(|(_, state)| *state == State::Alive);
        // A restarted member takes over its own slot, even in a full cluster.
        if !was_alive && !self.has_room() {
            return ClaimEffect::ClusterFull;
        }
        self.add_to_view(claim);
        let evicted = matches!(&old, Some((old, State::Alive)) if old.address != claim.address);
        let known = Known {
            claim: claim.clone(),
            state: State::Alive,
            seen: true,
            since: now,
            out_before: Duration::ZERO,
            evicted,
        };
        self.known.insert(claim.life.node, known);
        match old {
            Some((old, state)) => ClaimEffect::Replaced(old, state),
            None => ClaimEffect::Joined,
        }
    }

    fn add_to_view(&mut self, claim: &Claim) {
        match claim.is_guest() {
            true => self.rings.insert_guest(claim.life.node),
            false => self.rings.insert(claim.life.node),
        }
        self.peak_size = self.peak_size.max(self.count());
        self.version += 1;
    }

    /// Merges a membership claim about a known process.
    fn merge_known(&mut self, claim: &Claim, now: Instant) -> ClaimEffect {
        let known =
            self.known.get_mut(&claim.life.node).expect("the caller has checked that the entry exists");
        let newer = (claim.incarnation, claim.revision) > (known.claim.incarnation, known.claim.revision);
        let raised = claim.incarnation > known.claim.incarnation;
        match known.state {
            // Leaving is final for a process.
            State::Left(_) => ClaimEffect::Unchanged,
            State::Alive if claim.left => {
                known.state = State::Left(now);
                self.rings.remove(claim.life.node);
                self.version += 1;
                ClaimEffect::Left
            }
            State::Down(_) if claim.left => {
                known.state = State::Left(now);
                ClaimEffect::LeftWhileDown
            }
            State::Alive if newer => {
                let is_visible = known.claim.revision != claim.revision;
                known.claim = claim.clone();
                // A refutation alone is invisible to users, so it does not create a new view.
                self.version += u64::from(is_visible);
                ClaimEffect::Updated { is_visible, refuted: raised }
            }
            State::Down(_) if newer => {
                known.claim = claim.clone();
                // Only a higher incarnation number proves that the member was alive after its removal. A
                // higher revision may be old gossip.
                if raised { ClaimEffect::RefutedRemoval } else { ClaimEffect::Unchanged }
            }
            _ => ClaimEffect::Unchanged,
        }
    }

    /// Removes a failed member and returns its claim, or `None` if it was not in the view.
    pub fn fail(&mut self, node: NodeId, now: Instant) -> Option<Claim> {
        self.remove_from_view(node, State::Down(now))
    }

    /// Removes a member that left and returns its claim, or `None` if it was not in the view.
    pub fn leave(&mut self, node: NodeId, now: Instant) -> Option<Claim> {
        self.remove_from_view(node, State::Left(now))
    }

    fn remove_from_view(&mut self, node: NodeId, state: State) -> Option<Claim> {
        let known = self.known.get_mut(&node).filter(|known| known.state == State::Alive)?;
        known.state = state;
        known.out_before = Duration::ZERO;
        self.rings.remove(node);
        self.version += 1;
        Some(known.claim.clone())
    }

    /// Readmits a failed process, and returns its claim and whether it has been in this node's view before.
    ///
    /// Returns `None` if the process had not failed or the cluster is full.
    pub fn rejoin(&mut self, life: Life) -> Option<(Claim, bool)> {
        if !self.has_room() {
            return None;
        }
        let known = self.known.get_mut(&life.node)?;
        if known.claim.life != life || !matches!(known.state, State::Down(_)) {
            return None;
        }
        known.state = State::Alive;
        let seen = core::mem::replace(&mut known.seen, true);
        let claim = known.claim.clone();
        self.add_to_view(&claim);
        Some((claim, seen))
    }
}

#[cfg(test)]
mod tests;
