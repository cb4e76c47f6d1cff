//! Moves the leadership to a voter that asks for it (the Raft thesis, section 3.10).
//!
//! 1. The successor sends a [`YieldRequest`] to the leader, which stops appending. It refuses proposals with
//!    `NotLeader`, which callers retry.
//! 2. The leader agrees once it has applied its whole log and the successor has all of it. No call is then
//!    left with an unknown outcome, and no voter has a reason to refuse its vote.
//! 3. The successor campaigns at once.
//!
//! Safety rests on the election alone. If a step takes too long, the leader appends again, and the successor
//! no longer campaigns.

use super::Leadership;
use super::election::adapt_timeout;
use crate::error::{StoreError, invalid};
use crate::raft::members::Members;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::health::duties::Duty;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use devts::Event;
use devts::handlers::Reply;
use futures_channel::oneshot;
use log::Level;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time for each step: for the successor to catch up, for the response to reach it, and for its request
/// for votes to reach the leader.
const STEP: Duration = Duration::from_millis(300);
/// Slow disks and load lengthen a step up to this. Leases cannot be renewed meanwhile.
const MAX_STEP: Duration = Duration::from_secs(1);

/// Asks the leader of `term` to transfer the leadership to the sender. If the leader agrees, it responds with
/// the length of its pause, counted from the arrival of the request.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.yield", codec = "cbor", reply = Option<Duration>, background)]
pub(crate) struct YieldRequest {
    term: u64,
    /// The time that the sender needs for a step.
    step: Duration,
}

/// The state of a leader that has stopped appending.
#[derive(Debug)]
pub(super) struct Succession {
    term: u64,
    successor: DiskId,
    started: Duration,
    /// The timeout for catching up. It ignores the successor's own timeout, so that a slow successor cannot
    /// block all writes.
    first_step: Duration,
    /// The timeout for the response, and again for the request for votes.
    later_step: Duration,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    CatchingUp(Reply<Option<Duration>>),
    /// The leader has agreed, and waits for the election.
    Yielded,
}

impl Succession {
    /// Returns for how long the leader appends nothing, unless it gets to the next stage.
    fn pause(&self) -> Duration {
        match self.stage {
            Stage::CatchingUp(_) => self.first_step,
            Stage::Yielded => self.first_step + 2 * self.later_step,
        }
    }

    fn agree(&mut self) {
        if let Stage::CatchingUp(reply) = std::mem::replace(&mut self.stage, Stage::Yielded) {
            reply.send(Some(self.pause()));
        }
    }

    fn end(self) {
        if let Stage::CatchingUp(reply) = self.stage {
            reply.send(None);
        }
    }
}

impl Leadership {
    fn begin_succession(&mut self, succession: Succession) {
        self.last_contested_term = Some(succession.term);
        self.succession = Some(succession);
    }

    /// Returns whether this leader has agreed to be succeeded.
    pub(super) fn has_yielded(&self) -> bool {
        self.succession.as_ref().is_some_and(|succession| matches!(succession.stage, Stage::Yielded))
    }

    /// Agrees to a succession once the successor has caught up, and ends one that is over.
    pub(in crate::server) fn review_succession(&mut self, replica: &Replica, members: &Members, cx: &Cx) {
        let Some(succession) = &mut self.succession else { return };
        let is_pending = replica.is_leader()
            && replica.term() == succession.term
            && cx.now() < succession.started + succession.pause()
            && members.node(succession.successor).is_some();
        if !is_pending {
            self.succession.take().into_iter().for_each(Succession::end);
        } else if replica.matched(succession.successor).min(replica.applied()) == replica.last().index {
            succession.agree();
        }
    }
}

/// The result of one attempt to become the leader.
#[derive(Debug)]
pub(crate) enum Attempt {
    Leads,
    /// This node campaigns in this term.
    Campaigns(u64),
    /// This node or the leader is not ready for a move.
    Declined,
    Failed(StoreError),
}

impl Server {
    /// Starts an attempt to become the leader. It continues even if the receiver is dropped, because the
    /// leader would otherwise wait for an election that does not come.
    ///
    /// `campaign` is the term of the caller's previous attempt. If this node has led that term, the call has
    /// succeeded. Otherwise voters that ask at once could take the leadership from each other for ever.
    pub(crate) fn request_leadership(&self, campaign: Option<u64>, cx: &Cx) -> oneshot::Receiver<Attempt> {
        let (sender, attempt) = oneshot::channel();
        if let Some(member) = self.phase.member() {
            match member.outcome_without_request(&self.common, cx) {
                _ if campaign.is_some() && campaign == member.leadership.last_contested_term => {
                    _ = sender.send(Attempt::Leads)
                }
                Some(outcome) => _ = sender.send(outcome),
                None => member.ask_leader_to_yield(sender, &self.common, cx),
            }
        }
        attempt
    }

    pub(crate) fn on_yield_request(
        &mut self,
        YieldRequest { term, step }: YieldRequest,
        reply: Reply<Option<Duration>>,
        cx: &mut Cx,
    ) {
        let Some(member) = self.phase.member_mut() else { return reply.send(None) };
        let replica = &member.replica;
        let can_yield = member.refusal_of_any_proposal().is_none()
            && replica.term() == term
            && replica.are_voters_stable();
        let successor =
            member.known.members.disk(cx.from()).filter(|disk| can_yield && replica.is_voter(*disk));
        let Some(successor) = successor else { return reply.send(None) };
        let first_step = member.step_timeout(&self.common, cx).min(MAX_STEP);
        let later_step = step.clamp(first_step, MAX_STEP);
        member.leadership.begin_succession(Succession {
            term,
            successor,
            started: cx.now(),
            first_step,
            later_step,
            stage: Stage::CatchingUp(reply),
        });
        self.advance(cx);
    }
}

impl Member {
    fn step_timeout(&self, common: &Common, cx: &Cx) -> Duration {
        adapt_timeout(STEP, common, cx) + self.persistence.vote_delay()
    }

    /// Returns whether this node may start an election although the leader of `term` is running.
    pub(super) fn may_succeed(&self, term: u64, common: &Common, now: Duration) -> bool {
        self.may(Duty::TakeOver(common), now) && self.replica.term() == term && self.is_eligible_successor()
    }

    fn is_eligible_successor(&self) -> bool {
        let replica = &self.replica;
        replica.is_current() && replica.is_voter(self.known.me) && !replica.is_leader() && self.may_campaign()
    }

    fn outcome_without_request(&self, common: &Common, cx: &Cx) -> Option<Attempt> {
        if self.serves_as_leader() && !self.leadership.is_yielding() {
            Some(Attempt::Leads)
        } else if !cx.may_vote() {
            Some(Attempt::Failed(invalid::NON_VOTER))
        } else if !self.replica.is_voter(self.known.me) {
            Some(Attempt::Failed(invalid::SPARE))
        } else if cx.is_draining() {
            Some(Attempt::Failed(invalid::DRAINING))
        } else {
            let is_fit = self.may(Duty::TakeOverOnRequest(common), cx.now()) && self.is_eligible_successor();
            (!is_fit).then_some(Attempt::Declined)
        }
    }

    pub(super) fn ask_leader_to_yield(&self, outcome: oneshot::Sender<Attempt>, common: &Common, cx: &Cx) {
        let Some(leader) = self.leader(cx.id()) else { return };
        let term = self.replica.term();
        let step = self.step_timeout(common, cx);
        let asked_at = cx.now();
        let node = cx.handle();
        let response =
            async move { node.request(leader, YieldRequest { term, step }).timeout(3 * MAX_STEP).await };
        self.then(cx, response, move |member, common, cx, response| {
            // The vote must be persisted and sent before the leader resumes. A later election would only
            // depose the leader, and this node would lose it.
            let is_in_time = |pause| cx.now() + STEP.max(member.persistence.vote_delay()) < asked_at + pause;
            let attempt = match response {
                Ok(Some(pause)) if is_in_time(pause) && member.may_succeed(term, common, cx.now()) => {
                    log_line(cx, Level::Info, "taking over the leadership, as requested");
                    member.replica.on_timeout();
                    Attempt::Campaigns(member.replica.term())
                }
                _ => Attempt::Declined,
            };
            _ = outcome.send(attempt);
            member.advance(common, cx)
        });
    }
}
