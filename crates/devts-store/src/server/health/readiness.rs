//! Reports to the process whether the store works, and whether the instance should get requests anyway.
//!
//! A problem that all instances share, such as a lost quorum, only degrades the node. Otherwise they would
//! all leave the load balancer, although most requests need no store. A problem of this node alone makes the
//! instance unable to serve, so that requests go to the others.

use super::duties::Duty;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Closure;
use crate::server::member::Member;
use devts::__private::health::FAILS_AFTER;
use std::time::Duration;

/// How long a starting node keeps its instance from serving while it hears of no leader. It covers the
/// exchange of `Hello` messages and an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a starting node waits for a peer's `Hello` in order to read its clock.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node waits for each [`JoinStep`]. It may never complete, for example if only this node cannot
/// reach a voter.
const JOIN_STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason of a replica that may not serve, if no more specific one is known.
const CANNOT_SERVE: &str = "the store's replica cannot serve";

/// What a new node still needs before a deployment may stop the next instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JoinStep {
    /// The peers have yet to report whether they have a store.
    Hello,
    /// The node has joined a working store, and has yet to receive its data.
    Data,
    /// The node is a spare, and a voter is missing.
    Vote,
}

/// Why a node is not ready.
pub(in crate::server) struct Objection {
    pub(in crate::server) reason: String,
    /// Whether its instance should get requests anyway.
    pub(in crate::server) can_serve: bool,
}

#[derive(Debug, Default)]
pub(in crate::server) struct Readiness {
    /// Whether this node has applied a leader's commits since it started or last had no quorum.
    has_caught_up: bool,
    /// Whether the node has caught up once, or has stopped waiting for that. A rolling deployment continues
    /// when the new instance can serve, so until then it waits for the store. This is never reset: when a
    /// quorum returns, all nodes catch up at the same time.
    is_startup_over: bool,
    started_at: Option<Duration>,
    /// When the starting node last knew of a leader, or else when it started.
    waits_since: Option<Duration>,
    /// The step that the node is waiting for, and since when.
    join_step: Option<(JoinStep, Duration)>,
}

impl Readiness {
    pub(in crate::server) fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }
}

impl Member {
    fn join_step(&self, cx: &Cx) -> Option<JoinStep> {
        let voters = self.replica.voters().voters;
        if voters.contains(&self.known.me) {
            None
        } else if self.replica.applied() == 0 {
            Some(JoinStep::Data)
        } else {
            let is_vote_vacant = self.can_quorum_vote(cx.now()) && !voters.is_subset(&self.present());
            (is_vote_vacant && cx.may_vote()).then_some(JoinStep::Vote)
        }
    }
}

impl Server {
    pub(in crate::server) fn publish_readiness(&mut self, cx: &Cx) {
        self.report_holding(cx);
        self.track_readiness(cx);
        match self.objection(cx) {
            None => cx.mark_ready(),
            Some(Objection { reason, can_serve: true }) => cx.mark_degraded(reason),
            Some(Objection { reason, can_serve: false }) => cx.mark_not_ready(reason),
        }
    }

    /// An election does not affect readiness, because calls wait for it.
    pub(in crate::server) fn objection(&self, cx: &Cx) -> Option<Objection> {
        if let Some(down) = &self.common.down {
            return Some(down.objection());
        }
        if let Some(reason) = self.own_problem(cx) {
            return Some(Objection { reason, can_serve: self.shares_full_disk(cx) });
        }
        Some(Objection { reason: self.unavailability(cx)?, can_serve: self.common.readiness.is_startup_over })
    }

    /// Returns whether this node's disk is full, and the other instances cannot serve the store either.
    fn shares_full_disk(&self, cx: &Cx) -> bool {
        let is_shared = |member: &Member| member.is_quorum_exhausted(&self.common, cx.now());
        self.is_disk_full() && !self.is_superseded() && self.phase.member().is_some_and(is_shared)
    }

    /// Returns why requests must not go to this instance.
    fn own_problem(&self, cx: &Cx) -> Option<String> {
        let unfit = self.phase.member().filter(|member| !member.may(Duty::Serve(&self.common), cx.now()));
        let fixed_text = match self.phase.closure() {
            Some(Closure::Failed) => Some("the store's disk has failed"),
            Some(Closure::Halted) => Some("the store is stopping after an error; see the log"),
            _ if unfit.is_some_and(|member| member.persistence.is_full()) => Some("the store's disk is full"),
            _ if self.is_superseded() => {
                Some("its store is superseded by another one in the cluster; see the log")
            }
            _ => self.interrupted_restore(cx),
        };

        fixed_text
            .map(String::from)
            .or_else(|| self.doubt_about_data(cx))
            .or_else(|| self.common.host.problem(self.phase.replica()))
            .or_else(|| Some(unfit?.why_unwell(&self.common, cx).unwrap_or_else(|| CANNOT_SERVE.into())))
    }

    /// Returns whether the node is waiting for a step that has not timed out.
    fn track_join(&mut self, cx: &Cx) -> bool {
        let step = match self.phase.member() {
            _ if self.common.readiness.has_caught_up => None,
            Some(member) => member.join_step(cx),
            None => self.phase.known().awaits_hello(cx).then_some(JoinStep::Hello),
        };
        // A transfer can take any time, and a deployment that continued without it could lose the data.
        let is_receiving = step == Some(JoinStep::Data) && self.leader(cx.id()).is_some();
        let tracked = &mut self.common.readiness.join_step;
        if is_receiving || tracked.map(|(step, _)| step) != step {
            *tracked = step.map(|step| (step, cx.now()));
        }
        tracked.is_some_and(|(_, since)| cx.now() < since + JOIN_STEP_TIMEOUT)
    }

    /// A peer that has yet to introduce its disk may be a voter. It may also hang, so that wait is limited.
    fn has_read_clocks(&self, cx: &Cx) -> bool {
        let is_early = self.common.readiness.started_at.is_none_or(|at| cx.now() < at + HELLO_TIMEOUT);
        self.common.machine_type.is_none()
            || (self.have_clock_requests_completed(cx) && !(is_early && self.phase.known().awaits_hello(cx)))
    }

    fn track_readiness(&mut self, cx: &Cx) {
        let is_joining = self.track_join(cx);
        let can_vote = self.phase.member().is_some_and(|member| member.can_quorum_vote(cx.now()));
        let replica = self.phase.replica();
        let applied = self.common.host.applied_at(replica);
        // A replica that still trails would pass its probe now, and fail it in a moment. One that has trailed
        // for long without being behind only has a steady lag.
        let is_young = self.common.readiness.started_at.is_none_or(|at| cx.now() < at + FAILS_AFTER);
        let trails =
            is_young && self.phase.member().is_some_and(|member| member.health.is_catching_up(cx.now()));
        let has_commits =
            !is_joining && !trails && replica.is_some_and(|replica| replica.has_caught_up(applied));
        let is_current = has_commits && (self.common.readiness.has_caught_up || self.has_read_clocks(cx));
        // A deployment that continued without the data of an existing store could destroy its last replica.
        let is_missing_data = !cx.may_bootstrap() && self.applied() == 0;
        let keeps_waiting = is_joining || is_missing_data || (can_vote && self.leader(cx.id()).is_some());
        // An old copy of a disk can look current, because it has an entry of the leader's term.
        let may_be_current = can_vote && !self.phase.known().rollback.is_abstaining();
        let readiness = &mut self.common.readiness;
        readiness.has_caught_up = may_be_current && (readiness.has_caught_up || is_current);
        readiness.started_at.get_or_insert(cx.now());
        let since = readiness.waits_since.filter(|_| !keeps_waiting).unwrap_or(cx.now());
        readiness.waits_since = Some(since);
        readiness.is_startup_over |= readiness.has_caught_up || cx.now() >= since + LEADER_TIMEOUT;
    }

    /// Returns why calls to the store cannot succeed at the moment.
    fn unavailability(&self, cx: &Cx) -> Option<String> {
        let readiness = &self.common.readiness;
        let member = self.phase.member();
        Some(if let Some(split) = self.phase.known().split.alarm() {
            split
        } else if let Some(hang) = member.and_then(|member| member.hang(&self.common, cx.now())) {
            // A slow command delays all nodes, so it must not take them out of the load balancer.
            hang.into()
        } else if readiness.has_caught_up {
            member?.persistence.volume().problem().or(self.common.machine.storage_problem())?.into()
        } else if self.phase.closure() == Some(Closure::Restoring) {
            "the store is being restored".into()
        } else if self.phase.known().rollback.is_abstaining() {
            "the store's disk is an old copy, and has not caught up with a leader".into()
        } else if matches!(readiness.join_step, Some((JoinStep::Vote, _))) {
            "the store is catching up, and has yet to replace a missing voter".into()
        } else if let Some(member) = member.filter(|member| member.can_quorum_vote(cx.now())) {
            let is_stuck = readiness.is_startup_over && member.leader(cx.id()).is_none();
            let awaited = member.awaited_founder().filter(|_| is_stuck);
            awaited.unwrap_or_else(|| "the store is electing a leader or catching up with it".into())
        } else if member.is_some_and(|member| member.join_step(cx) != Some(JoinStep::Data)) {
            "the store has no quorum".into()
        } else {
            // A joiner can have an empty replica, if a leader admitted it just before losing its quorum.
            self.missing_store_reason(cx)
        })
    }
}
