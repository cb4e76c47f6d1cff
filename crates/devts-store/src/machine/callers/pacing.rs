//! Which calls wait while slower replicas catch up. The replica's [health](crate::rules::health) says when.
//!
//! The commands of a node keep their order, so a paused one would hold up all later ones. A call that is not
//! paused itself therefore takes those before it along, unless they are so many that it has to wait anyway.
//! It takes any number along if it is urgent, or the pause is [`Paused::OnlyBulk`]. A bulk writer is still
//! slowed down then, because it gets its replies only after the pause.

use super::Callers;
use super::call::Call;
use super::inbox::Request;
use super::window::Window;
use crate::machine::erased::AnyReply;
use crate::support::overload::Priority;
use std::collections::VecDeque;
use std::time::Duration;

/// A command with at least this timeout is a *bulk* command: its caller has said that it can wait.
pub(crate) const BULK_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pacing {
    /// It is off if the node only reports on its health.
    pub(crate) is_on: bool,
    pub(crate) paused: Option<Paused>,
    /// Whether most replicas have trailed lately. This node then keeps fewer commands in progress, because a
    /// pause cannot take those back.
    pub(crate) is_cautious: bool,
}

/// The commands that wait. Urgent ones never do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paused {
    /// Bulk commands wait, but never delay an ordinary command that follows them. This pause helps a replica
    /// that is out of the load balancer, which is not worth slowing down any user.
    OnlyBulk,
    Bulk,
    All,
}

impl Request {
    pub(super) fn is_bulk(&self) -> bool {
        self.timeout >= BULK_TIMEOUT && self.priority == Priority::Ordinary
    }
}

impl Paused {
    fn includes(self, call: &Call) -> bool {
        !call.never_pauses && (self == Paused::All || call.request.is_bulk())
    }
}

impl Pacing {
    /// Returns whether the first call of a lane waits.
    pub(super) fn holds_back(self, lane: &VecDeque<Call>, window: &Window) -> bool {
        let (Some(paused), Some(first)) = (self.paused, lane.front()) else { return false };
        let is_long = || paused != Paused::OnlyBulk && lane.len() > window.size(first.request.timeout);
        paused.includes(first) && (is_long() || lane.iter().rev().all(|call| paused.includes(call)))
    }

    /// Returns how many commands may be in progress, including this one. A bulk writer is always cautious,
    /// because its first commands would otherwise overshoot.
    pub(super) fn window_for(self, request: &Request, window: &Window) -> usize {
        if self.is_cautious || (self.is_on && request.is_bulk()) {
            window.cautious_size(request.timeout)
        } else {
            window.size(request.timeout)
        }
    }
}

/// Exempts the last call of a lane from pauses, and all that it has to wait for.
#[cold]
pub(super) fn exempt(lane: &mut VecDeque<Call>) {
    lane.iter_mut().rev().take_while(|call| !call.never_pauses).for_each(|call| call.never_pauses = true);
}

impl Callers {
    pub(crate) fn set_pacing(&mut self, pacing: Pacing) {
        self.pacing = pacing;
        self.release_replies(|_| pacing.paused.is_none());
    }

    /// Returns when a bulk command was last sent.
    pub(crate) fn bulk_sent_at(&self) -> Option<Duration> {
        self.bulk_sent_at
    }

    pub(super) fn has_paused_calls(&self) -> bool {
        self.waiting.iter().any(|lane| self.pacing.holds_back(&lane.calls, &self.window))
    }

    /// Completes a call whose command has been applied.
    pub(super) fn reply(&mut self, call: Call, reply: Box<dyn AnyReply>) {
        if self.pacing.paused.is_some() && call.request.is_bulk() {
            self.withheld.push((call, reply));
        } else {
            self.end(call, Ok(reply));
        }
    }

    pub(super) fn release_replies(&mut self, is_due: impl Fn(&Call) -> bool) {
        let due = Vec::from_iter(self.withheld.extract_if(.., |(call, _)| is_due(call)));
        due.into_iter().for_each(|(call, reply)| self.end(call, Ok(reply)));
    }
}

/// A node that stops still tells its callers what it has applied for them.
impl Drop for Callers {
    fn drop(&mut self) {
        self.release_replies(|_| true);
    }
}
