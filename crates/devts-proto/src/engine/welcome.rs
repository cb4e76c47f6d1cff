//! Completes a join.
//!
//! The member that admits this node (the *sponsor*) sends a *welcome*, which holds the initial event
//! positions (the *baseline*) and the possible snapshot donors. This module applies the welcome, or raises
//! the boot number if another process has already used it.

use super::dials::FAILED_DIALS_PER_BACKOFF;
use super::env::neighbours::track;
use super::join::dial_back;
use super::join::duplicate_id::Duplicates;
use super::{CloseReason, Engine, Output, Refusal, Stage};
use crate::claim::Claim;
use crate::id::{Life, LinkId, NodeId};
use alloc::string::String;
use alloc::vec::Vec;

/// Maximum number of positions and donors in one welcome. Far above any real cluster, it bounds the memory
/// that a malicious sponsor can consume.
const MAX_WELCOME: usize = 1 << 18;

impl Engine {
    /// Handles a `Welcome` frame. The last one makes this node a member.
    pub(super) fn on_welcome(
        &mut self,
        id: LinkId,
        baseline: Vec<(Life, u64)>,
        donors: Vec<NodeId>,
        last: bool,
    ) {
        if !self.env.is_joining() || !self.env.is_active(id) {
            // Another sponsor completed its welcome first.
            return;
        }
        let welcome = &mut self.join.partial_welcomes.entry(id).or_default().welcome;
        welcome.baseline.extend(baseline);
        welcome.donors.extend(donors);
        if welcome.baseline.len() + welcome.donors.len() > MAX_WELCOME {
            return self.env.close_misbehaving(id, "sent a Welcome with too many entries");
        }
        if !last {
            return;
        }
        let arriving = core::mem::take(&mut self.join.partial_welcomes);
        let welcome = &arriving[&id].welcome;
        let me = self.env.own_life();
        let is_earlier = |claim: &Claim| claim.life.node == me.node && claim.life != me;
        self.join.was_away = !welcome.remembered.iter().any(is_earlier);
        self.join.baseline = welcome.baseline.iter().copied().filter(|(origin, _)| *origin != me).collect();
        if !self.resumes_from_disk(&arriving[&id]) {
            self.start_from_baseline();
        }
        if let Some(previous) = welcome.remembered.iter().find(|claim| is_earlier(claim)) {
            self.note_predecessor(previous);
        }
        self.env.stage = Stage::Member;
        // A member no longer waits for other processes with its id.
        self.join.duplicates = Duplicates::default();
        self.join.await_dial_back(&mut self.env, id);
        self.env.out.push_back(Output::Joined { donors: welcome.donors.clone() });
        for (link, arriving) in &arriving {
            if self.env.is_active(*link) {
                self.learn_claims(*link, &arriving.claims, true);
            }
        }
        self.dial_all_neighbours();
        self.remember_failed(&welcome.remembered);
        // Mark departed origins now, or this node would ask donors for events that no node retains.
        self.events.record_all_departed(&self.env);
        for link in self.env.active_links() {
            self.sync_new_link(link, None);
            dial_back::dial_back_if_requested(&mut self.env, &self.join, link);
        }
    }

    /// Sets the positions from which this node receives events. The events up to the baseline are skipped,
    /// because their effects arrive with a snapshot, unless this node fetches those that it has missed.
    fn start_from_baseline(&mut self) {
        // After a long absence, the baseline may not list all origins that this node has missed.
        self.join.fetches_events = self.join.prefers_events && !self.join.was_away;
        for (origin, last) in &self.join.baseline {
            let start = if self.join.fetches_events { self.events.last_known(*origin) } else { *last };
            self.events.history.skip_to(*origin, start.min(*last));
        }
    }

    /// Records the last event of this node's previous process, if that is known for certain. It is not after
    /// a crash without a disk, because the sponsor may not have received the last events yet.
    fn note_predecessor(&mut self, previous: &Claim) {
        let life = previous.life;
        let has_its_disk = self.events.departed.contains_key(&life);
        if previous.left || has_its_disk {
            let at_sponsor = self.join.baseline.get(&life).copied().unwrap_or(0);
            self.events.open_streams.record_final(life, self.events.history.position(life).max(at_sponsor));
        }
    }

    /// Handles the membership claims of former members. They are sent by the member that admits or readmits
    /// this node.
    pub(super) fn on_remembered(&mut self, id: LinkId, claims: Vec<Claim>) {
        if self.env.stage == Stage::Member {
            return self.remember_failed(&claims);
        }
        if self.env.is_joining() && self.env.is_active(id) {
            // Bounded, since any peer can send these claims.
            let remembered = &mut self.join.partial_welcomes.entry(id).or_default().welcome.remembered;
            let capacity = self.env.config.max_members.saturating_sub(remembered.len());
            remembered.extend(claims.into_iter().take(capacity));
        }
    }

    /// Records the members that failed before this node joined, since they can return. This node retains
    /// events for those members and dials them.
    pub(super) fn remember_failed(&mut self, claims: &[Claim]) {
        let now = self.env.now;
        let mut failed_count = 0;
        for claim in claims {
            let out_before = self.events.recorded_age(&self.env, claim.life).unwrap_or_default();
            if self.env.members.remember(claim, now, out_before) {
                failed_count += 1;
                // Dial the first few soon, and spread the rest randomly over the maximum backoff.
                let pause = match failed_count <= FAILED_DIALS_PER_BACKOFF {
                    true => self.env.config.redial.0,
                    false => self.max_dial_backoff(claim.life.node) * self.env.rng.below(512) as u32 / 512,
                };
                track(&mut self.env, claim, now + pause);
                self.events.record_departed(&self.env, claim.life);
            }
        }
    }

    /// Raises this process's boot number above `highest`, which a seed knows for this node id, and restarts
    /// all handshakes.
    pub(super) fn raise_boot(&mut self, id: LinkId, highest: u64) {
        let old = self.env.own_life();
        let Some(boot) = highest.checked_add(1) else {
            let text = String::from("the boot numbers of this node id are exhausted; use another node id");
            self.env.out.push_back(Output::Refused { refusal: Refusal::Superseded, text });
            return self.env.close(id, CloseReason::Refused(Refusal::Superseded));
        };
        self.env.members.set_boot_number(boot);
        let life = self.env.own_life();
        self.events.history.set_local_process(life);
        if let Some(types) = self.events.types.remove(&old) {
            self.events.types.insert(life, types);
        }
        self.join.restart_handshakes(&mut self.env);
        self.join.dial_seeds(&mut self.env);
    }

    /// Dials all neighbours immediately after the join.
    pub(super) fn dial_all_neighbours(&mut self) {
        self.update_neighbours();
        for peer in self.env.peers.values_mut().filter(|peer| peer.link.is_none()) {
            peer.redial.at = self.env.now;
        }
        self.dial_members();
    }
}
