//! A model node: the real `Members` and `Evidence`, driven by simplified versions of the functions in
//! `devts_proto::engine`.

use bytes::Bytes;
use devts_proto::claim::{Claim, Report, Sight};
use devts_proto::config::Config;
use devts_proto::member::{
    ClaimEffect, Evaluation, Evidence, Health, Liveness, Members, Novelty, Rule, State, What,
};
use devts_proto::{Instant, Life, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The subset of frames that the membership protocol uses.
#[derive(Clone, Debug)]
pub(crate) enum Frame {
    /// Membership claims about the sender or other nodes.
    Members(Vec<Claim>),
    /// Failure detector reports.
    Reports(Vec<Report>),
    /// Sent on a new link to a node that the sender had declared failed. Holds the process and incarnation
    /// number that were declared failed.
    WasDown(Life, u32),
}

/// A deliberate bug in the rules, used to verify that the model checker finds violations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// The `NobodyHears` rule never removes a member.
    OnlyMostLost,
    /// A member is removed even though other members still hear from it.
    WitnessesIgnored,
    /// A failed member is never readmitted.
    NoReturn,
    /// A node does not correct a peer that still has a failed member in its view.
    NoCorrection,
    /// A member does not refute its removal if some observer still hears from it.
    NoRefutation,
}

/// What a node tracks about one peer.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) life: Life,
    pub(crate) linked: bool,
    pub(crate) liveness: Liveness,
    pub(crate) down_at: Option<u32>,
}

/// The state of one node in the model.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) members: Members,
    pub(crate) evidence: Evidence,
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    pub(crate) refuted_at: Instant,
    /// The frames sent in this step. Empty between steps.
    pub(crate) out: Vec<(NodeId, Frame)>,
    /// The peers whose links this step closes. Empty between steps.
    pub(crate) closed: Vec<NodeId>,
    /// The number of view changes in this step.
    pub(crate) changes: u8,
    /// Whether the node created a membership claim or report in this step, as opposed to forwarding one.
    pub(crate) sent_own: bool,
    bug: Option<Bug>,
}

/// Returns the initial membership claim of a newly started process.
pub(crate) fn first_claim(life: Life) -> Claim {
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
    let kind = String::new();
    let info = Bytes::new();
    Claim { life, incarnation: 0, revision: 0, left: false, ready: true, address, kind, info }
}

impl Node {
    /// Creates a node that knows no other members.
    pub(crate) fn new(life: Life, config: &Config, bug: Option<Bug>) -> Node {
        Node {
            members: Members::new(first_claim(life), config.max_members),
            evidence: Evidence::new(config.grace, config.silent_after),
            peers: BTreeMap::new(),
            refuted_at: Instant::ZERO,
            out: Vec::new(),
            closed: Vec::new(),
            changes: 0,
            sent_own: false,
            bug,
        }
    }

    /// Returns the members in this node's view.
    pub(crate) fn view(&self) -> BTreeSet<Life> {
        self.members.view().map(|claim| claim.life).collect()
    }

    pub(crate) fn me(&self) -> Life {
        self.members.me().life
    }

    pub(crate) fn is_linked(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.linked)
    }

    // ---- links ----

    /// Records the peer's membership claim from a handshake. Mirrors `on_hello` and `admit_peer`.
    pub(crate) fn on_handshake(&mut self, now: Instant, claim: &Claim) {
        self.learn_claim(now, Some(claim.life.node), claim);
    }

    /// Activates a link. Mirrors `activate`, `send_resume`, `member_returned` and `sync_new_link`.
    pub(crate) fn link_up(&mut self, now: Instant, life: Life) {
        let peer = self.peers.get_mut(&life.node).expect("the handshake recorded the peer");
        peer.linked = true;
        peer.liveness.linked(now);
        if let Some(incarnation) = peer.down_at {
            self.out.push((life.node, Frame::WasDown(life, incarnation)));
        }
        self.member_returned(now, life);
        self.send_full_view(now, life);
    }

    /// Records that the link to `node` has closed.
    pub(crate) fn link_down(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.linked = false;
        }
    }

    /// Returns whether `report` is newer than the last known report from the same observer about the same
    /// subject.
    pub(crate) fn is_new_report(&self, report: &Report) -> bool {
        let before = self.evidence.last_report(report.observer.node, report.subject.node);
        before.is_none_or(|before| {
            (before.observer.boot, before.number) < (report.observer.boot, report.number)
        })
    }

    fn linked(&self) -> Vec<NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.linked).map(|(node, _)| *node).collect()
    }

    fn broadcast(&mut self, except: Option<NodeId>, frame: &Frame) {
        for node in self.linked().into_iter().filter(|node| Some(*node) != except) {
            self.out.push((node, frame.clone()));
        }
    }

    /// Returns the summary of the view that neighbours compare during anti-entropy.
    pub(crate) fn digest(&self) -> Vec<(Life, u32)> {
        self.members.view().map(|claim| (claim.life, claim.incarnation)).collect()
    }

    /// Mirrors the engine's `send_view` and `send_current_reports`.
    pub(crate) fn send_full_view(&mut self, now: Instant, peer: Life) {
        let claims = self.members.view().filter(|claim| claim.life != peer).cloned().collect();
        self.out.push((peer.node, Frame::Members(claims)));
        let standing = self.evidence.standing(now, |_| true);
        if !standing.is_empty() {
            self.out.push((peer.node, Frame::Reports(standing)));
        }
    }

    // ---- frames ----

    /// Mirrors `Engine::on_frame`.
    pub(crate) fn receive(&mut self, now: Instant, from: NodeId, frame: Frame, config: &Config) {
        match frame {
            Frame::Members(claims) => {
                for claim in &claims {
                    self.learn_claim(now, Some(from), claim);
                }
                self.correct_claims(now, from, &claims);
            }
            Frame::Reports(reports) => {
                self.on_reports(now, from, &reports);
                self.refute_if_needed(now, config);
            }
            Frame::WasDown(_, incarnation) => {
                if self.members.refute(incarnation) {
                    self.announce_self();
                }
            }
        }
    }

    fn learn_claim(&mut self, now: Instant, via: Option<NodeId>, claim: &Claim) {
        match self.members.merge(claim, now) {
            ClaimEffect::Unchanged
            | ClaimEffect::ClusterFull
            | ClaimEffect::Left
            | ClaimEffect::LeftWhileDown
            | ClaimEffect::SelfSuperseded => return,
            ClaimEffect::Joined => self.joined(now, claim),
            ClaimEffect::Replaced(old, state) => {
                self.life_replaced(&old, state == State::Alive);
                self.joined(now, claim);
            }
            ClaimEffect::Updated { refuted: true, .. } => {
                self.evidence.note(now, claim.life.node, What::Refuted(claim.incarnation));
            }
            ClaimEffect::Updated { .. } => {}
            ClaimEffect::RefutedRemoval => self.member_returned(now, claim.life),
            ClaimEffect::SelfMustRefute => {
                self.members.refute(claim.incarnation);
                return self.announce_self();
            }
        }
        self.broadcast(via, &Frame::Members(vec![claim.clone()]));
    }

    fn joined(&mut self, now: Instant, claim: &Claim) {
        let peer = Peer { life: claim.life, linked: false, liveness: Liveness::new(now), down_at: None };
        self.peers.insert(claim.life.node, peer);
        self.changes += 1;
    }

    fn life_replaced(&mut self, old: &Claim, was_alive: bool) {
        if self.is_linked(old.life.node) {
            self.closed.push(old.life.node);
        }
        self.peers.remove(&old.life.node);
        self.evidence.forget(old.life.node);
        self.changes += u8::from(was_alive);
    }

    fn member_returned(&mut self, now: Instant, life: Life) {
        if self.bug == Some(Bug::NoReturn) {
            return;
        }
        if self.members.rejoin(life).is_some() {
            let peer = self.peers.get_mut(&life.node).expect("a remembered member keeps its peer entry");
            peer.down_at = None;
            if !peer.linked {
                peer.liveness = Liveness::new(now);
            }
            self.evidence.readmitted(now, life.node);
            self.changes += 1;
        }
    }

    fn announce_self(&mut self) {
        self.sent_own = true;
        let me = self.members.me().clone();
        self.broadcast(None, &Frame::Members(vec![me]));
    }

    /// Mirrors `view_sync::correct_claims`.
    fn correct_claims(&mut self, now: Instant, to: NodeId, claims: &[Claim]) {
        if self.bug == Some(Bug::NoCorrection) {
            return;
        }
        let me = self.me();
        let mut out = Vec::new();
        for claim in claims {
            let Some(known) = self.members.unrefuted_failure(claim).cloned() else { continue };
            if self.evidence.observation(me.node, &known).is_none_or(|(sight, _)| sight != Sight::Out) {
                self.evidence.report(now, me, &known, Sight::Out);
            }
            out.extend(self.evidence.last_report(me.node, claim.life.node));
        }
        if !out.is_empty() {
            self.out.push((to, Frame::Reports(out)));
        }
    }

    // ---- reports and verdicts ----

    /// Mirrors `Detector::on_reports`.
    fn on_reports(&mut self, now: Instant, from: NodeId, reports: &[Report]) {
        let me = self.me().node;
        let known = |node: NodeId| node == me || self.members.get(node).is_some();
        let concern = |report: &&Report| {
            report.observer.node != me && known(report.observer.node) && known(report.subject.node)
        };
        let about_members: Vec<Report> = reports.iter().filter(concern).copied().collect();
        let new = |report: &Report| self.evidence.record(now, *report) != Novelty::Old;
        let news: Vec<Report> = about_members.into_iter().filter(new).collect();
        self.forward_reports(from, &news);
        let subjects: BTreeSet<NodeId> = news.iter().map(|report| report.subject.node).collect();
        for subject in subjects {
            self.evaluate_member(now, subject);
        }
    }

    fn broadcast_own_reports(&mut self, news: &[Report]) {
        if !news.is_empty() {
            self.broadcast(None, &Frame::Reports(news.to_vec()));
        }
    }

    fn forward_reports(&mut self, except: NodeId, news: &[Report]) {
        for to in self.linked().into_iter().filter(|node| *node != except) {
            let cut = |report: &&Report| {
                let ends = self.members.alive(to).zip(self.members.alive(report.observer.node));
                ends.is_some_and(|(to, observer)| self.evidence.is_cut(to, observer))
            };
            let unheard: Vec<Report> = news.iter().filter(cut).copied().collect();
            if !unheard.is_empty() {
                self.out.push((to, Frame::Reports(unheard)));
            }
        }
    }

    /// Returns whether firing the timer could change anything, which requires a silent peer or a stored
    /// report.
    pub(crate) fn may_have_effect(&self, now: Instant, config: &Config) -> bool {
        let silent = |peer: &Peer| peer.liveness.health(now, config) == Health::Silent;
        let reported = |node: &NodeId| self.evidence.reports_on(*node).1.next().is_some();
        self.peers.iter().any(|(node, peer)| silent(peer) || reported(node)) || reported(&self.me().node)
    }

    /// Fires the failure detector's timer. Mirrors `Engine::evaluate`.
    pub(crate) fn fire_timer(&mut self, now: Instant, config: &Config) {
        let mut version = None;
        while version != Some(self.members.version()) {
            version = Some(self.members.version());
            self.evaluate_once(now, config);
        }
        self.refute_if_needed(now, config);
    }

    fn evaluate_once(&mut self, now: Instant, config: &Config) {
        let mut news = Vec::new();
        let nodes: Vec<NodeId> = self.peers.keys().copied().collect();
        for node in nodes {
            let Some(sight) = self.changed_observation(now, node, config) else { continue };
            let me = self.me();
            let claim = self.members.alive(node).expect("an observed member is alive");
            news.push(self.evidence.report(now, me, claim, sight));
        }
        self.sent_own |= !news.is_empty();
        self.broadcast_own_reports(&news);
        let all: Vec<NodeId> = self.peers.keys().copied().collect();
        for node in all {
            self.evaluate_member(now, node);
        }
    }

    fn changed_observation(&self, now: Instant, node: NodeId, config: &Config) -> Option<Sight> {
        let claim = self.members.alive(node)?;
        let peer = self.peers.get(&node)?;
        let me = self.me().node;
        let reported = self.evidence.observation(me, claim);
        let heard = peer.liveness.heard_at();
        if peer.liveness.health(now, config) != Health::Silent {
            let heard = heard?;
            let before = reported.filter(|(sight, at)| *sight != Sight::Ok && heard > *at);
            let asked = || self.evidence.should_report_ok(now, claim, me, || self.observes(node), (heard, 2));
            return (before.is_some() || asked()).then_some(Sight::Ok);
        }
        let is_new = reported.is_none_or(|(sight, _)| sight == Sight::Ok);
        let refuted_at = self.evidence.refuted_at(node).unwrap_or(Instant::ZERO);
        let due = is_new && now >= refuted_at + config.silent_after && self.observes(node);
        let reached = heard.is_some_and(|at| at >= refuted_at);
        due.then_some(if reached { Sight::Lost } else { Sight::Undialable })
    }

    fn observes(&self, subject: NodeId) -> bool {
        self.observers(subject).contains(&self.me().node)
    }

    fn observers(&self, subject: NodeId) -> Vec<NodeId> {
        let all = self.members.observers(subject, |_| false);
        let Some(claim) = self.members.alive(subject) else { return all };
        let unfit = self.evidence.undialable(claim);
        let fit = self.members.observers(subject, |observer| unfit.contains(&observer));
        if fit.len() == all.len() { fit } else { all }
    }

    fn evaluate_member(&mut self, now: Instant, node: NodeId) {
        let Some(claim) = self.members.alive(node).cloned() else { return };
        let observers = self.observers(node);
        let liveness = self.peers.get(&node).map(|peer| &peer.liveness);
        let mut heard =
            liveness.filter(|liveness| !liveness.is_gone()).and_then(|liveness| liveness.heard_at());
        let mut ignored = BTreeSet::new();
        if self.bug == Some(Bug::WitnessesIgnored) {
            let says_ok = |node: &NodeId| {
                self.evidence.observation(*node, &claim).is_some_and(|(sight, _)| sight == Sight::Ok)
            };
            ignored = observers.iter().copied().filter(says_ok).collect();
            heard = None;
        }
        let me = self.me().node;
        let members = &self.members;
        let counts = |life: Life| members.is_alive(life) && !ignored.contains(&life.node);
        match self.evidence.evaluate(now, &claim, &observers, (me, heard), counts) {
            Evaluation::Down(Rule::NobodyHears, _) if self.bug == Some(Bug::OnlyMostLost) => {}
            Evaluation::Down(rule, tally) => {
                self.evidence.removed(now, node, (rule, tally));
                self.fail(now, node);
            }
            Evaluation::Fine | Evaluation::Accused(_) => {}
        }
    }

    fn fail(&mut self, now: Instant, node: NodeId) {
        let Some(claim) = self.members.fail(node, now) else { return };
        self.changes += 1;
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.down_at = Some(claim.incarnation);
            if peer.linked {
                self.closed.push(node);
            }
        }
    }

    fn refute_if_needed(&mut self, now: Instant, config: &Config) {
        let me = self.members.me().clone();
        let observers = self.observers(me.life.node);
        let hears = |node: &NodeId| {
            self.evidence.observation(*node, &me).is_some_and(|(sight, _)| sight == Sight::Ok)
        };
        if self.bug == Some(Bug::NoRefutation) && observers.iter().any(hears) {
            return;
        }
        let members = &self.members;
        let at = self.evidence.refutes_at(now, &me, &observers, |life| members.is_alive(life));
        let Some(at) = at.map(|at| at.max(self.refuted_at + config.grace)) else { return };
        if now < at {
            return;
        }
        self.refuted_at = now;
        if self.members.refute(me.incarnation) {
            self.announce_self();
        }
    }
}
