//! Applies membership changes, and updates the components of the engine in the required order.
//!
//! A *claim* is the gossiped membership record of one process.

use super::detector::view_sync;
use super::env::link::{Link, Phase};
use super::env::neighbours::{HIGHER_ID_DIAL_DELAY, Neighbours, track};
use super::env::peer::Backoff;
use super::env::{Env, gossip, neighbours};
use super::events::credit;
use super::join::{Welcome, handshake};
use super::{ChangeKind, CloseReason, Engine, Refusal, Stage, Undeliverable};
use crate::claim::Claim;
use crate::id::{Life, LinkId, NodeId};
use crate::member::{ClaimEffect, Health, Rule, State, Tally, What};
use crate::wire::Frame;
use alloc::vec::Vec;

impl Engine {
    /// Handles a `Members` frame.
    pub(super) fn on_members(&mut self, id: LinkId, claims: Vec<Claim>) {
        let Some(link) = self.env.links.get(&id) else { return };
        match link.phase {
            Phase::Identified(life) => match claims.into_iter().find(|claim| claim.life == life) {
                Some(claim) => self.admit_peer(id, claim),
                None => self.env.close_misbehaving(id, "did not send its own claim in the handshake"),
            },
            Phase::Active(_) if self.env.is_joining() => {
                // A joiner buffers membership claims until it has become a member, up to one full view per
                // link.
                let early = &mut self.join.partial_welcomes.entry(id).or_default().claims;
                let capacity = self.env.config.max_members.saturating_sub(early.len());
                early.extend(claims.into_iter().take(capacity));
            }
            Phase::Active(peer) if self.env.is_guest(peer) => {
                // A guest is trusted only about itself.
                let own_claims = claims.iter().filter(|claim| claim.life == peer);
                own_claims.for_each(|claim| self.learn_claim(Some(id), claim, false));
                view_sync::correct_claims(&mut self.env, &mut self.detector, id, &claims);
            }
            Phase::Active(_) => {
                self.learn_claims(id, &claims, false);
                view_sync::correct_claims(&mut self.env, &mut self.detector, id, &claims);
            }
            _ => self.env.close_misbehaving(id, "sent membership claims before Hello"),
        }
    }

    /// Completes a handshake when the peer's membership claim arrives: adds the peer to the view, activates
    /// the link and sends `Resume`.
    ///
    /// If the peer is joining, this node's version vector becomes the joiner's *baseline*, after which it
    /// receives events. The vector is captured *before* the joiner is announced.
    fn admit_peer(&mut self, id: LinkId, claim: Claim) {
        let life = claim.life;
        if self.env.peers.get(&life.node).is_some_and(|peer| peer.life == life)
            && !self.detector.may_readmit(&self.env, life.node)
        {
            // The peer was removed from the view again, after its `Hello` and before its membership record
            // arrived.
            return handshake::refuse(&mut self.env, id, Refusal::Unsteady);
        }
        if self.join.refuse_by_admission_rule(&mut self.env, id, &claim) || !self.adopt_record(id) {
            return;
        }
        let Some(link) = self.env.links.get(&id) else { return };
        let welcome = (link.joining && !link.dialled).then(|| self.welcome_for(life));
        self.learn_claim(Some(id), &claim, false);
        // Announce the joiner before acknowledging any event after the baseline. Otherwise that event's
        // origin could drop it before learning that the joiner needs it.
        gossip::flush(&mut self.env);
        if self.env.members.is_alive(life) {
            neighbours::ensure_tracked(&mut self.env, life.node);
        }
        match self.env.peers.get(&life.node) {
            Some(peer) if peer.life == life => {
                if self.activate(id, life) {
                    handshake::send_resume(&mut self.env, id, life.node);
                    if !self.env.peers.get(&life.node).is_some_and(|peer| peer.has_refused_us) {
                        self.member_returned(life);
                    }
                    self.sync_new_link(id, welcome);
                }
            }
            _ if !self.env.members.has_room() => handshake::refuse(&mut self.env, id, Refusal::ClusterFull),
            _ => self.join.refuse_older_process(&mut self.env, id, life, claim.address),
        }
    }

    /// Builds the welcome for a joiner: its initial event positions, the possible snapshot donors, and the
    /// former members.
    fn welcome_for(&self, joiner: Life) -> Welcome {
        let mut remembered = self.env.members.departed();
        let before = self.env.members.alive(joiner.node).filter(|claim| claim.life != joiner);
        // The node may have restarted before its previous process was detected as failed.
        remembered.extend(before.cloned());
        Welcome {
            // Include origins that departed more than `forget_after` ago. A node that was offline for hours
            // does not know that they expired, and would announce them.
            baseline: self.events.history.vector().into_iter().collect(),
            donors: donors_for(&self.env, joiner.node),
            remembered,
        }
    }

    /// Applies a list of membership claims. `is_initial_view` is set right after joining, when the choice of
    /// neighbours is deferred until all members are known.
    pub(super) fn learn_claims(&mut self, via: LinkId, claims: &[Claim], is_initial_view: bool) {
        for claim in claims {
            self.learn_claim(Some(via), claim, is_initial_view);
        }
    }

    fn learn_claim(&mut self, via: Option<LinkId>, claim: &Claim, is_initial_view: bool) {
        let now = self.env.now;
        let previous = self.env.members.alive(claim.life.node).map(|known| (known.address, known.ready));
        match self.env.members.merge(claim, now) {
            ClaimEffect::Unchanged => {}
            ClaimEffect::ClusterFull => self.env.counters.refused += 1,
            ClaimEffect::Joined => self.member_joined(via, claim, is_initial_view),
            ClaimEffect::Replaced(old, state) => {
                self.process_replaced(&old, state == State::Alive);
                // Add the new process first, so that events retained for the old one stay retained until the
                // new one sends its positions.
                self.member_joined(via, claim, is_initial_view);
                match state {
                    State::Alive => self.events.on_origin_departed(&mut self.env, old.life),
                    _ => self.events.on_successor_joined(&mut self.env, old.life),
                }
            }
            ClaimEffect::Updated { is_visible, refuted } => {
                if is_visible {
                    self.env.report_change(ChangeKind::Updated, claim.clone());
                }
                if refuted {
                    self.detector.evidence.note(now, claim.life.node, What::Refuted(claim.incarnation));
                    if self.detector.evidence.is_accused(claim) {
                        // The member was accused again before its refutation arrived here.
                        self.detector.schedule_evaluation(claim.life.node, now);
                    }
                }
                let changes_only_info = !refuted && previous == Some((claim.address, claim.ready));
                match self.env.is_mesh() {
                    true if !refuted && self.is_from_its_subject(via, claim) => {
                        self.forward_to_disconnected(claim)
                    }
                    false if changes_only_info => gossip::add_info_update(&mut self.env, via, claim),
                    _ => gossip::add_claim(&mut self.env, via, claim),
                }
            }
            ClaimEffect::Left => {
                self.member_left(claim.clone());
                gossip::add_claim(&mut self.env, via, claim);
            }
            // Stop dialling a member that turns out to have left.
            ClaimEffect::LeftWhileDown => self.untrack(claim.life, Undeliverable::PeerDown),
            ClaimEffect::RefutedRemoval => {
                if self.detector.may_readmit_by_gossip(&self.env, claim.life.node) {
                    self.member_returned(claim.life);
                }
                gossip::add_claim(&mut self.env, via, claim);
            }
            ClaimEffect::SelfSuperseded => self.join.on_newer_process(&mut self.env, claim.address),
            ClaimEffect::SelfMustRefute => {
                self.env.refute(claim.incarnation);
                self.env.counters.refuted += 1;
                gossip::announce_self(&mut self.env);
            }
        }
    }

    fn is_from_its_subject(&self, via: Option<LinkId>, claim: &Claim) -> bool {
        via.and_then(|via| self.env.links.get(&via)?.active_peer()) == Some(claim.life)
    }

    /// Forwards a member's update only to the peers that have no link to that member. In a full mesh, the
    /// member has sent the update to all other peers itself.
    fn forward_to_disconnected(&mut self, claim: &Claim) {
        let is_cut_off = |link: &&Link| {
            let to = link.active_peer().and_then(|life| self.env.members.alive(life.node));
            to.is_some_and(|to| self.detector.evidence.is_cut(to, claim))
        };
        let links: Vec<LinkId> = self.env.links.values().filter(is_cut_off).map(|link| link.id).collect();
        for link in links {
            self.env.send_frame(link, &Frame::Members(alloc::vec![claim.clone()]));
        }
    }

    /// Removes a failed member. It is remembered and redialled, since the same process can return.
    pub(super) fn member_failed(&mut self, node: NodeId, verdict: (Rule, Tally)) {
        let now = self.env.now;
        neighbours::ensure_tracked(&mut self.env, node);
        let Some(claim) = self.env.members.fail(node, now) else { return };
        self.detector.evidence.removed(now, node, verdict.clone());
        let jitter = self.env.rng.below(512);
        let longest = self.max_dial_backoff(node);
        // Only the nodes that are responsible for the member redial early, to avoid a thundering herd on a
        // process that is restarting.
        let first = if self.env.is_responsible_for(node) { self.env.config.redial.0 } else { longest };
        if let Some(peer) = self.env.peers.get_mut(&node) {
            peer.failed_at_incarnation = Some(claim.incarnation);
            peer.redial.delay = first;
            peer.redial.back_off(now, longest, jitter);
            let link = peer.link.take();
            let ended = peer.session.end();
            if let Some(link) = link {
                self.env.close(link, CloseReason::Gone);
            }
            handshake::close_drained(&mut self.env, claim.life);
            self.rpc.session_ended(&mut self.env, node, ended, Undeliverable::PeerDown);
        }
        self.detector.record_failure(&self.env, node);
        self.join.on_member_removed(&self.env);
        let life = claim.life;
        self.env.report_verdict(ChangeKind::Failed, claim, Some(verdict));
        self.events.on_origin_departed(&mut self.env, life);
    }

    /// Clears a guest's view when it has lost contact with every member.
    ///
    /// A guest normally learns of failures from members. The view is cleared only in a full mesh, where each
    /// live member is added again as soon as it reconnects. In a large cluster, rebuilding the view would
    /// take too long.
    pub(super) fn clear_view_if_isolated_guest(&mut self) {
        let env = &self.env;
        if !env.members.me().is_guest() || env.stage != Stage::Member || !env.is_mesh() {
            return;
        }
        let members = env.members.others().filter(|claim| !claim.is_guest());
        let members: Vec<NodeId> = members.map(|claim| claim.life.node).collect();
        let is_heard = |node: &NodeId| {
            let peer = env.peers.get(node);
            peer.is_some_and(|peer| peer.any_link.health(env.now, &env.config) != Health::Silent)
        };
        if !members.iter().any(is_heard) {
            members
                .into_iter()
                .for_each(|node| self.member_failed(node, (Rule::NobodyHears, Tally::default())));
        }
    }

    /// Readmits a process if this node had removed it as failed. Called for each new link, and when gossip
    /// shows a refutation.
    pub(super) fn member_returned(&mut self, life: Life) {
        let now = self.env.now;
        self.detector.forgive_mass_failure(&self.env, life.node);
        if let Some((claim, seen)) = self.env.members.rejoin(life) {
            self.events.departed.remove(&life);
            // A pending `Ended` must be output before the member's return.
            self.events.report_end(&mut self.env, life);
            resend_types(&mut self.env, life);
            let shortest = self.env.config.redial.0;
            neighbours::ensure_tracked(&mut self.env, life.node);
            let peer = self.env.peers.get_mut(&life.node).expect("ensure_tracked has created the peer");
            peer.failed_at_incarnation = None;
            if peer.link.is_none() {
                peer.reset_liveness(now);
                peer.redial = Backoff::at(now, shortest);
            }
            self.detector.evidence.readmitted(now, life.node);
            self.detector.evidence.note(now, life.node, What::In);
            self.env.report_change(if seen { ChangeKind::Rejoined } else { ChangeKind::Joined }, claim);
            self.events.update_window(&mut self.env);
        }
    }

    /// Handles a member's graceful departure.
    fn member_left(&mut self, claim: Claim) {
        self.join.on_member_removed(&self.env);
        let life = claim.life;
        self.untrack(life, Undeliverable::PeerDown);
        self.detector.evidence.note(self.env.now, life.node, What::Left);
        self.env.report_change(ChangeKind::Left, claim);
        self.events.on_origin_departed(&mut self.env, life);
    }

    /// Cleans up after a process that a newer process of the same node has replaced.
    fn process_replaced(&mut self, old: &Claim, was_alive: bool) {
        self.untrack(old.life, Undeliverable::PeerRestarted);
        self.detector.evidence.replaced(self.env.now, old.life.node);
        if was_alive {
            self.env.report_change(ChangeKind::Failed, old.clone());
        }
    }

    /// Handles a `Leave` frame.
    pub(super) fn on_leave(&mut self, id: LinkId) {
        let Some(life) = self.env.links.get(&id).and_then(Link::active_peer) else { return };
        if let Some(claim) = self.env.members.leave(life.node, self.env.now) {
            let mut departure = claim.clone();
            departure.left = true;
            self.member_left(claim);
            gossip::add_claim(&mut self.env, None, &departure);
        }
    }

    /// Recomputes the neighbours after a view change.
    pub(super) fn update_neighbours(&mut self) {
        if !self.env.neighbours_outdated() || self.env.stage != Stage::Member {
            return;
        }
        let neighbours_now = Neighbours::of(&self.env.members, self.env.config.full_mesh);
        let mesh = neighbours_now.is_mesh();
        let before = core::mem::replace(&mut self.env.neighbours, neighbours_now);
        if !before.is_mesh() {
            self.env.peers.invalidate_deadline(); // a member that needed no link may have failed
        }
        let is_new = |node: &NodeId| !before.contains(*node) || !self.env.peers.contains_key(node);
        let new: Vec<NodeId> = match mesh {
            true => self.env.members.others().map(|claim| claim.life.node).filter(is_new).collect(),
            false => self.env.neighbours.ring_neighbours().filter(is_new).collect(),
        };
        if mesh {
            self.events.tree.dissolve(&mut self.env);
        }
        for node in new {
            neighbours::on_added(&mut self.env, node);
        }
        self.relay_shapes_to_successors();
        self.detector.reschedule_accused(&mut self.env);
        for node in self.env.neighbours.subjects.clone() {
            self.env.expect_heartbeats(node);
        }
        self.events.update_window(&mut self.env);
    }

    /// Reports changed observations and removes the members that have failed.
    pub(super) fn evaluate_members(&mut self) {
        if self.env.stage != Stage::Member || self.env.now < self.detector.suspended_until {
            return;
        }
        // Iterate to a fixed point: each removal reassigns observers, which may give this node more to
        // report.
        let mut before = None;
        while before != Some((self.env.members.version(), self.env.neighbours.count())) {
            before = Some((self.env.members.version(), self.env.neighbours.count()));
            self.update_neighbours();
            let due = self.detector.report_changes(&mut self.env);
            self.evaluate(due);
        }
        self.detector.end_batch(&mut self.env);
    }

    /// Evaluates nodes one at a time, since each removal changes the view for the next evaluation.
    pub(super) fn evaluate(&mut self, nodes: Vec<NodeId>) {
        for node in nodes {
            if let Some(verdict) = self.detector.evaluate_member(&mut self.env, node) {
                self.member_failed(node, verdict);
            }
        }
    }

    pub(super) fn member_joined(&mut self, via: Option<LinkId>, claim: &Claim, is_initial_view: bool) {
        let now = self.env.now;
        // While a whole view is being received, the set of neighbours is stale, so `update_neighbours`
        // creates the peer record instead.
        if self.env.is_mesh() && self.env.members.count() <= self.env.config.full_mesh && !is_initial_view {
            track(&mut self.env, claim, now + HIGHER_ID_DIAL_DELAY);
        }
        resend_types(&mut self.env, claim.life);
        self.detector.evidence.note(now, claim.life.node, What::In);
        self.env.report_change(ChangeKind::Joined, claim.clone());
        gossip::add_claim(&mut self.env, via, claim);
    }

    /// Removes the peer record of a process that will not return, closes its links and fails its pending
    /// calls.
    pub(super) fn untrack(&mut self, life: Life, why: Undeliverable) {
        if self.env.peers.get(&life.node).is_none_or(|peer| peer.life != life) {
            return;
        }
        let mut peer = self.env.peers.remove(&life.node).expect("the entry was looked up above");
        let links: Vec<LinkId> =
            self.env.links.values().filter(|link| link.peer() == Some(life)).map(|link| link.id).collect();
        for link in links {
            self.env.close(link, CloseReason::Gone);
        }
        self.detector.flaps.remove(&life.node);
        credit::keep_orphaned_backlog(&mut self.env, &peer);
        let ended = peer.session.end();
        self.rpc.session_ended(&mut self.env, life.node, ended, why);
    }
}

/// Returns the possible donors for a joiner: this node first, then the other members.
pub(super) fn donors_for(env: &Env, joiner: NodeId) -> Vec<NodeId> {
    let others = env.members.others().map(|claim| claim.life.node).filter(|node| *node != joiner);
    core::iter::once(env.own_life().node).chain(others).collect()
}

/// Arranges to resend a returning process's type table, since some members may have dropped it.
pub(super) fn resend_types(env: &mut Env, life: Life) {
    env.links.values_mut().for_each(|link| _ = link.flow.types_sent.remove(&life));
}
