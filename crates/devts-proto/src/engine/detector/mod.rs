//! The failure detector: gossips observers' reports and decides when to remove a member.
//!
//! [`crate::member::rings`] assigns each member its observers. An observer that loses contact *accuses* the
//! member in a report. Every node evaluates all reports independently with [`Tally::rule`], so there is no
//! coordinator. As in SWIM, an accused member *refutes* by raising its incarnation number, which voids all
//! earlier reports about it.

pub(super) mod damping;
pub(super) mod observations;
mod processes;
pub(super) mod view_sync;

use super::Stage;
use super::env::link::Link;
use super::env::{Env, gossip, neighbours};
use crate::claim::{Claim, Report, Sight};
use crate::config::Config;
use crate::id::{LinkId, NodeId};
use crate::member::rings::OBSERVERS;
use crate::member::{Evaluation, Evidence, Novelty, Observers, Rule, Tally, What};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;
use core::net::SocketAddr;
use damping::FlapRecord;
use observations::OK_INTERVAL;
use processes::Crash;

/// More simultaneous accusations than this indicate a partition. The accused members are then removed in
/// batches.
const MASS_FAILURE_THRESHOLD: usize = 3;
/// While at most this many members are accused, this node may dial an accused member to check on it before
/// removing it.
const MAX_ACCUSED_TO_DIAL: usize = 64;

/// The state of the failure detector.
#[derive(Debug)]
pub(super) struct Detector {
    pub(super) evidence: Evidence,
    /// The failure history of the members that this node has removed.
    pub(super) flaps: SortedMap<NodeId, FlapRecord>,
    /// The accused members, possibly including this node, and when each is evaluated next.
    pub(super) accused: SortedMap<NodeId, Instant>,
    /// During a mass failure, the time at which all pending verdicts take effect together.
    pub(super) batch_at: Option<Instant>,
    /// After a long suspension of this node, no member is evaluated before this time.
    pub(super) suspended_until: Instant,
    /// When this node last refuted an accusation.
    refuted_at: Instant,
    /// The processes that have crashed within the last grace period, and possibly some earlier ones.
    crashes: SortedMap<SocketAddr, Crash>,
}

impl Detector {
    pub(super) fn new(now: Instant, config: &Config) -> Detector {
        Detector {
            evidence: Evidence::new(config.grace, config.silent_after),
            flaps: SortedMap::new(),
            accused: SortedMap::new(),
            batch_at: None,
            suspended_until: now,
            refuted_at: Instant::ZERO,
            crashes: SortedMap::new(),
        }
    }

    /// Records and forwards reports received on a link. Returns the members to evaluate now.
    pub(super) fn on_reports(&mut self, env: &mut Env, id: LinkId, reports: &[Report]) -> Vec<NodeId> {
        let now = env.now;
        // A guest may reach both sides of a partition, so its reports would hide the partition.
        let from_guest =
            env.links.get(&id).and_then(Link::active_peer).is_some_and(|life| env.is_guest(life));
        if env.stage != Stage::Member || from_guest {
            return Vec::new();
        }
        let me = env.own_life().node;
        let members = &env.members;
        let evidence = &mut self.evidence;
        let known = |node: NodeId| node == me || members.get(node).is_some();
        // Ignore echoes of our own reports, and reports about unknown nodes, which would take unbounded
        // memory.
        let concern = |report: &Report| {
            report.observer.node != me && known(report.observer.node) && known(report.subject.node)
        };
        let mut subjects = SortedSet::new();
        let mut new_reports = Vec::new();
        let mut outdated = Vec::new();
        let mesh = env.neighbours.is_mesh();
        for report in reports {
            if evidence.has(report) {
                continue;
            }
            // An old report of ours is still circulating, so the sender has missed the newer one.
            if report.observer.node == me {
                outdated.push(*report);
            }
            if !concern(report) {
                continue;
            }
            // Gossip terminates because a report is forwarded only the first time that it is recorded.
            let heard = evidence.record(now, *report);
            match heard {
                Novelty::Old => outdated.push(*report),
                Novelty::RepeatedRemoval if !mesh => {}
                _ => new_reports.push(*report),
            }
            if matches!(heard, Novelty::New | Novelty::RepeatedRemoval) {
                subjects.insert(report.subject.node);
            }
        }
        view_sync::correct_reports(env, self, id, &outdated);
        if new_reports.is_empty() && subjects.is_empty() {
            return Vec::new();
        }
        env.counters.reports_heard += new_reports.len() as u64;
        // Get fresh evidence. On a link with the longer heartbeat interval, the accused member might
        // otherwise send nothing for seconds.
        subjects.iter().for_each(|subject| env.expect_heartbeats(*subject));
        self.forward_reports(env, id, &new_reports);
        self.correct_ok_reports(env, id, &new_reports);
        let mut due = Vec::new();
        for subject in subjects {
            // During a mass failure, leave the evaluation to the timer instead of running it for every frame.
            match self.batch_at {
                Some(_) => self.schedule_evaluation(subject, now),
                None => due.push(subject),
            }
        }
        due
    }

    /// Responds to `Ok` reports about members that this node has removed. The peer gossips the removal, so
    /// that the removed member learns of it and can refute it.
    fn correct_ok_reports(&mut self, env: &mut Env, id: LinkId, new_reports: &[Report]) {
        let heard = new_reports.iter().filter(|report| report.sight == Sight::Ok);
        let known = heard.filter_map(|report| Some((report, &env.members.get(report.subject.node)?.claim)));
        let same = known.filter(|(report, claim)| {
            claim.life == report.subject && claim.incarnation == report.incarnation
        });
        // In a large cluster every node gets the report, so only the member's observers respond. Anti-entropy
        // covers the remaining cases.
        let same = same.filter(|(_, claim)| env.is_responsible_for(claim.life.node));
        let claims: Vec<Claim> = same.map(|(_, claim)| claim.clone()).collect();
        view_sync::correct_claims(env, self, id, &claims);
    }

    /// Forwards new reports. In a full mesh the observer has already sent its reports to every member that it
    /// can reach, so they are forwarded only to members that have no link to the observer.
    fn forward_reports(&mut self, env: &mut Env, except: LinkId, new_reports: &[Report]) {
        if !env.is_mesh() {
            return gossip::add_reports(env, Some(except), new_reports);
        }
        let mut observers: Vec<NodeId> = new_reports.iter().map(|report| report.observer.node).collect();
        observers.sort_unstable();
        observers.dedup();
        let observers: Vec<&Claim> =
            observers.into_iter().filter_map(|node| env.members.alive(node)).collect();
        let mut unheard = Vec::new();
        // Skip tunnels: the member that relays a tunnel forwards the report itself.
        for link in env.links.values().filter(|link| link.id != except && !link.relayed) {
            let Some(to) = link.active_peer().and_then(|life| env.members.alive(life.node)) else {
                continue;
            };
            let cut = observers.iter().filter(|observer| self.evidence.is_cut(to, observer));
            let cut: Vec<NodeId> = cut.map(|observer| observer.life.node).collect();
            if !cut.is_empty() {
                let reports = new_reports.iter().filter(|report| cut.contains(&report.observer.node));
                unheard.push((link.id, reports.copied().collect()));
            }
        }
        for (link, reports) in unheard {
            if env.links.get_mut(&link).is_some_and(|link| link.admit_reports(env.now)) {
                env.send_frame(link, &Frame::Reports(reports));
            }
        }
    }

    /// Ends the current batch of verdicts, and starts another if many members are still accused.
    pub(super) fn end_batch(&mut self, env: &mut Env) {
        let now = env.now;
        if self.batch_at.is_some_and(|at| now >= at) {
            self.batch_at = self.is_mass_failure(env, None).then_some(now + env.config.grace);
        }
    }

    /// Returns the time until which verdicts are batched during a mass failure, so that users see few view
    /// changes.
    ///
    /// The delay is slightly longer than a grace period, since the accusations do not all arrive at once.
    fn batched_until(&mut self, env: &Env, node: NodeId) -> Option<Instant> {
        let now = env.now;
        // The member under evaluation has been taken out of `accused`.
        if self.batch_at.is_none() && self.is_mass_failure(env, Some(node)) {
            self.batch_at = Some(now + env.config.grace * 9 / 8);
        }
        self.batch_at.filter(|at| now < *at)
    }

    /// Returns whether the accused members and `also` belong to more than [`MASS_FAILURE_THRESHOLD`] OS
    /// processes.
    ///
    /// Nodes that run in one OS process share an address and fail together, which does not count as a mass
    /// failure. Members that have already been removed are not counted.
    fn is_mass_failure(&self, env: &Env, also: Option<NodeId>) -> bool {
        let mut addresses = SortedSet::new();
        self.accused.keys().chain(&also).filter_map(|node| env.members.alive(*node)).any(|member| {
            addresses.insert(member.address);
            addresses.len() > MASS_FAILURE_THRESHOLD
        })
    }

    /// Returns the time at which the next accused member is due for evaluation.
    pub(super) fn next_evaluation(&self) -> Instant {
        self.accused.values().min().map_or(Instant::NEVER, |at| (*at).max(self.suspended_until))
    }

    /// Returns the observers whose accusations count.
    ///
    /// An observer that never reached the member is replaced by a substitute, but only if some node has heard
    /// from the member since. Otherwise the member and the substitutes could all be dead, and each verdict
    /// would wait for reports that never come.
    fn effective_observers(
        &self,
        env: &Env,
        subject: NodeId,
        with_substitutes: Option<Vec<NodeId>>,
    ) -> Vec<NodeId> {
        let is_heard = || {
            let claim = env.members.alive(subject).expect("substitutes exist only for members of the view");
            self.evidence.is_reachable(claim, |life| env.members.is_alive(life))
        };
        let with_substitutes =
            with_substitutes.filter(|candidates| is_heard() && can_hear_any(env, candidates));
        with_substitutes.unwrap_or_else(|| env.members.observers(subject, |_| false))
    }

    /// Returns a member's observers, where each observer that never reached the member is replaced by a
    /// substitute. Returns `None` if no substitute is needed or there are too few candidates.
    fn substitutes(&self, env: &Env, subject: NodeId) -> Option<Vec<NodeId>> {
        let unreachable_from = self.evidence.undialable(env.members.alive(subject)?);
        if unreachable_from.is_empty() {
            return None;
        }
        let candidates =
            env.members.observers(subject, |observer| unreachable_from.binary_search(&observer).is_ok());
        (candidates.len() == OBSERVERS.min(env.members.count() - 1)).then_some(candidates)
    }

    /// Evaluates the reports about a node, which may be this node. Returns the verdict if the node has
    /// failed.
    pub(super) fn evaluate_member(&mut self, env: &mut Env, node: NodeId) -> Option<(Rule, Tally)> {
        let now = env.now;
        // Every path below that leaves the verdict open schedules the node again.
        self.accused.remove(&node);
        let me = env.own_life().node;
        if now < self.suspended_until {
            self.schedule_evaluation(node, self.suspended_until);
            return None;
        }
        if node == me {
            self.refute_if_needed(env);
            return None;
        }
        let Some(claim) = env.members.alive(node).cloned() else {
            // A removed member is scheduled only to drive the gossip about its removal.
            view_sync::repeat_removal(env, self, node);
            return None;
        };
        if let Some(verdict) = self.crash_verdict(env, &claim) {
            self.schedule_gone_members(env);
            return Some(verdict);
        }
        let observers = self.update_substitutes(env, &claim);
        let later = self.verdict_postponed_until(env, node);
        // Only a direct link is evidence of life. A refused dial overrides earlier frames, since it shows
        // that the process is gone.
        let liveness = env.peers.get(&node).map(|peer| &peer.direct_link);
        let heard = liveness.filter(|liveness| !liveness.is_gone()).and_then(|liveness| liveness.heard_at());
        let members = &env.members;
        let before = self.evidence.is_suspected(node);
        let siblings = self.excused_observers(env, &claim, &observers);
        let observers = Observers { all: &observers, siblings: &siblings };
        let evaluation =
            self.evidence.evaluate_with(now, &claim, observers, (me, heard), |life| members.is_alive(life));
        env.counters.suspected += u64::from(!before && self.evidence.is_suspected(node));
        match evaluation {
            Evaluation::Fine => None,
            Evaluation::Accused(at) => {
                // Wake up in time to renew our own `Ok` report. If that report expired, other nodes would
                // remove the member.
                let heard = self.evidence.observation(me, &claim).filter(|(sight, _)| *sight == Sight::Ok);
                let again = heard.map_or(Instant::NEVER, |(_, at)| at + env.config.grace * OK_INTERVAL);
                self.schedule_evaluation(node, if again > now { at.min(again) } else { at });
                env.expect_heartbeats(node);
                None
            }
            Evaluation::Down(rule, tally) => {
                // A postponed verdict is not stored. It is recomputed later, so an `Ok` or a refutation can
                // still cancel it.
                let Some(at) = later.or_else(|| self.dials_before_removal(env, node, &tally)) else {
                    if tally.at_once {
                        self.record_crash(env, &claim, &tally);
                    }
                    return Some((rule, tally));
                };
                self.schedule_evaluation(node, at);
                None
            }
        }
    }

    /// Starts or stops acting as a substitute observer of a member. Returns the observers whose accusations
    /// count.
    fn update_substitutes(&mut self, env: &mut Env, subject: &Claim) -> Vec<NodeId> {
        let node = subject.life.node;
        let with_substitutes = self.substitutes(env, node);
        let is_substitute =
            with_substitutes.as_ref().is_some_and(|candidates| candidates.contains(&env.own_life().node));
        let observers = self.effective_observers(env, node, with_substitutes);
        match is_substitute {
            true if !env.neighbours.observes(node) => start_substituting(env, node),
            // This node never reached the member either, and another substitute has taken over.
            false if self.gave_up_dialling(env, subject) => env.neighbours.remove(node),
            _ => {}
        }
        observers
    }

    /// Returns the time until which a verdict is postponed, if any.
    ///
    /// A verdict waits for the current batch of removals. If the member was just asked to resume the normal
    /// heartbeat rate, the verdict also waits one grace period for its response.
    fn verdict_postponed_until(&mut self, env: &Env, node: NodeId) -> Option<Instant> {
        let together = self.batched_until(env, node);
        let awaited_since =
            env.direct_link_to(node).and_then(|_| env.peers.get(&node)?.direct_link.awaited_since());
        let heard_by = awaited_since.map(|at| at + env.config.grace);
        together.max(heard_by.filter(|at| env.now < *at))
    }

    /// In a large cluster, dials a member before removing it if the only evidence is other nodes'
    /// `Undialable` reports.
    ///
    /// This node may be the last to learn that some observers never reached the member, so it checks for
    /// itself. Returns when to evaluate again, or `None` if the member can be removed now.
    fn dials_before_removal(&mut self, env: &mut Env, node: NodeId, tally: &Tally) -> Option<Instant> {
        let is_second_hand = tally.lost.is_empty() && !tally.undialable.contains(&env.own_life().node);
        let may_be_alone = is_second_hand && !env.is_mesh() && self.accused.len() <= MAX_ACCUSED_TO_DIAL;
        let until = may_be_alone.then(|| neighbours::link_temporarily(env, node) + env.config.grace);
        until.filter(|at| env.now < *at)
    }

    /// Returns whether this node has reported the member as undialable and still has no link to it.
    fn gave_up_dialling(&self, env: &Env, subject: &Claim) -> bool {
        let observation = self.evidence.observation(env.own_life().node, subject);
        observation.is_some_and(|(sight, _)| sight == Sight::Undialable)
            && env.link_to(subject.life.node).is_none()
    }

    /// Returns the accused members that have no evaluation scheduled, for the periodic re-check.
    ///
    /// These members are not added to `accused`. Most of them are healthy, and adding them would look like a
    /// mass failure and delay real verdicts.
    pub(super) fn unscheduled_accused(&self, env: &Env) -> Vec<NodeId> {
        let unscheduled =
            |node: &NodeId| !self.accused.contains_key(node) && env.members.alive(*node).is_some();
        self.evidence.accused().filter(unscheduled).collect()
    }

    /// Schedules all accused members for evaluation. Called after a view change, which may have given them
    /// different observers.
    pub(super) fn reschedule_accused(&mut self, env: &mut Env) {
        let me = env.own_life().node;
        let in_view = |node: &NodeId| *node == me || env.members.alive(*node).is_some();
        let accused: Vec<NodeId> = self.evidence.accused().filter(in_view).collect();
        for node in accused {
            self.accused.entry(node).or_insert(env.now);
        }
    }

    /// Schedules an evaluation of `node` no later than `at`.
    pub(super) fn schedule_evaluation(&mut self, node: NodeId, at: Instant) {
        let due = self.accused.entry(node).or_insert(at);
        // Never postpone: a stream of reports must not delay the verdict.
        *due = at.min(*due);
    }

    /// Refutes the accusations against this node if enough observers have lost contact with it and too few
    /// still hear from it. Refutes at most once per grace period.
    fn refute_if_needed(&mut self, env: &mut Env) {
        let now = env.now;
        let me = env.members.me().clone();
        let observers = self.effective_observers(env, me.life.node, self.substitutes(env, me.life.node));
        let members = &env.members;
        let at = self.evidence.refutes_at(now, &me, &observers, |life| members.is_alive(life));
        let Some(at) = at.map(|at| at.max(self.refuted_at + env.config.grace)) else { return };
        if now < at {
            return self.schedule_evaluation(me.life.node, at);
        }
        self.refuted_at = now;
        if env.refute(me.incarnation) {
            env.counters.refuted += 1;
            self.evidence.note(now, me.life.node, What::Refuted(env.members.me().incarnation));
            gossip::announce_self(env);
        }
    }
}

/// Gossips this node's own reports.
fn broadcast_own_reports(env: &mut Env, new_reports: Vec<Report>) {
    if new_reports.is_empty() {
        return;
    }
    env.counters.reports_told += new_reports.len() as u64;
    gossip::add_reports(env, None, &new_reports);
}

/// Returns whether reports from any of these nodes can reach this node, possibly through a tunnel.
///
/// A node that is partitioned from all of them would wait forever for their reports. In a large cluster
/// reports are gossiped, so any active link is enough.
fn can_hear_any(env: &Env, nodes: &[NodeId]) -> bool {
    if !env.is_mesh() {
        return env.links.values().any(|link| link.active_peer().is_some());
    }
    let heard = |node: &NodeId| env.peers.get(node).is_some_and(|peer| peer.link.is_some());
    nodes.iter().any(|node| *node == env.own_life().node || heard(node))
}

/// Starts observing a member in place of an observer that cannot reach it.
fn start_substituting(env: &mut Env, node: NodeId) {
    let was_near = env.is_neighbour(node);
    env.neighbours.add_substitute(node);
    match was_near {
        true => env.expect_heartbeats(node),
        false => neighbours::on_added(env, node),
    }
}

#[cfg(test)]
mod tests;
