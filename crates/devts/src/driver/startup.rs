//! The driver's part of a join: determines which events the node has missed, and waits for them.
//!
//! Each wait ends with a marker, which is queued for dispatch behind the awaited events.

use super::Driver;
use crate::queues::mailbox::{Item, JoinPoint};
use crate::sync::oneshot::Sender;
use devts_proto::claim::Vector;
use devts_proto::{Instant, Life};
use std::time::Duration;

/// How long to wait for events while none of them arrives. Members do not always report that they have
/// dropped the events, for example if their origin has expired.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// What a starting node is waiting for, or one that returns after it has stepped aside.
#[derive(Debug)]
pub(super) struct StartupWait {
    goal: Goal,
    /// The number of awaited events and ends of departed origins that had not arrived at the last check.
    missing: u64,
    pub(super) until: Instant,
}

#[derive(Debug)]
enum Goal {
    /// The stored events of a majority of the expected nodes. The node has found no donor.
    Exchange,
    /// The end of the journal replay, after which the goal becomes `Missed`.
    Replay(Vector),
    /// The events that the node has missed while it was down.
    Missed(Vector),
    /// The events that were confirmed without this node.
    Confirmed(Vector, Sender<bool>),
}

impl Driver {
    /// Describes the join for dispatch. The kinds of the origins must have been reviewed.
    pub(super) fn join_point(&mut self, now: Instant) -> JoinPoint {
        let origins = &self.core.origins;
        let (ignored, sponsor): (Vector, Vector) =
            self.engine.take_baseline().into_iter().partition(|(origin, _)| origins.is_ignored(*origin));
        let is_only_in_state = |origin: &Life| {
            self.engine.floor(*origin) > sponsor.get(origin).copied().unwrap_or(0)
                && !origins.is_ignored(*origin)
        };
        let is_needed_as_donor = self.engine.vector().keys().any(is_only_in_state);
        let target = self.engine.fetches_missed_events().then_some(sponsor);
        if let Some(target) = &target {
            self.engine.restored(now, &ignored);
            self.start_wait(Goal::Replay(target.clone()), Instant::NEVER);
        }
        let baseline = self.engine.vector();
        let needed = self.needed_origins(&baseline);
        let may_have_predecessor = self.may_have_predecessor(&baseline, &needed);
        let was_away = self.engine.was_away();
        JoinPoint { baseline, needed, target, may_have_predecessor, was_away, is_needed_as_donor }
    }

    pub(super) fn start_exchange(&mut self, now: Instant) {
        match self.startup_wait.take().map(|wait| wait.goal) {
            Some(Goal::Replay(target)) => self.start_wait(Goal::Missed(target), now + STALL_TIMEOUT),
            _ => self.start_wait(Goal::Exchange, now + self.core.config.donor_timeout),
        }
    }

    pub(super) fn await_events(&mut self, now: Instant, mut target: Vector, done: Sender<bool>) {
        // A departed emitter cannot be queried, and the sponsor may have been missing its last events too.
        let view = self.core.views.view();
        let is_departed =
            |origin: Life| view.member(origin.node).is_none_or(|member| member.life() != origin);
        for (origin, last) in self.engine.peer_positions().flat_map(|(_, positions)| positions) {
            if is_departed(*origin) && !self.engine.is_expired(*origin) {
                let known = target.entry(*origin).or_default();
                *known = (*last).max(*known);
            }
        }
        self.start_wait(Goal::Confirmed(target, done), now + STALL_TIMEOUT);
    }

    fn start_wait(&mut self, goal: Goal, until: Instant) {
        self.startup_wait = Some(StartupWait { goal, missing: 0, until });
    }

    /// Ends the wait if its goal is reached or it has timed out.
    #[cold]
    pub(super) fn check_startup_wait(&mut self, now: Instant) {
        let Some(mut wait) = self.startup_wait.take() else { return };
        if matches!(wait.goal, Goal::Replay(_) | Goal::Missed(_)) {
            self.prepay_events();
        }
        let is_last_step = matches!(wait.goal, Goal::Confirmed(..));
        let is_reached = match &mut wait.goal {
            Goal::Exchange => self.engine.has_exchanged(self.core.config.engine.expect / 2),
            Goal::Replay(_) => false,
            Goal::Missed(target) | Goal::Confirmed(target, _) => {
                // The last events of a departed origin may still arrive, and hold back those of its
                // successor.
                let ending = self.ended_lives.count_awaited(|life| self.core.origins.is_ignored(life));
                let missing = self.count_missing(target).saturating_add(ending as u64);
                let has_progressed = std::mem::replace(&mut wait.missing, missing) != missing;
                // No snapshot replaces the events of the last step, and the engine limits the wait for an
                // end.
                if has_progressed || (is_last_step && ending > 0) {
                    wait.until = now + STALL_TIMEOUT;
                }
                missing == 0
            }
        };
        match wait.goal {
            _ if !is_reached && now < wait.until => self.startup_wait = Some(wait),
            Goal::Confirmed(_, done) if !is_reached => done.send(false),
            Goal::Confirmed(_, done) => self.items.push_back(Item::Awaited(done)),
            _ => self.items.push_back(Item::Exchanged),
        }
    }

    /// Returns the number of events up to `target` that have not arrived, and removes the other origins from
    /// it. An origin can turn out to be ignored only when its event types arrive.
    fn count_missing(&self, target: &mut Vector) -> u64 {
        target.retain(|origin, last| {
            self.engine.position(*origin) < *last && !self.core.origins.is_ignored(*origin)
        });
        target.iter().map(|(origin, last)| last - self.engine.position(*origin)).fold(0, u64::saturating_add)
    }

    /// Returns the credit of the received events at once. Emitters would otherwise be blocked until dispatch
    /// has replayed the journal and handled all missed events.
    fn prepay_events(&mut self) {
        for item in &mut self.items {
            if let Some((via, len)) = self.core.mailbox.prepay(item, self.core.config.held()) {
                self.engine.consumed(via, len, 0);
            }
        }
    }
}
