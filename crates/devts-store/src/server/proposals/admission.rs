//! Admission control: decides which of the waiting commands this node sends to the leader.
//!
//! A command is admitted just before each time that it is sent, so no decision can become outdated in a
//! queue.

use super::confirmation::Queries;
use crate::error::StoreError;
use crate::machine::callers::Verdict;
use crate::machine::callers::call::Call;
use crate::machine::callers::inbox::Arrivals;
use crate::machine::clock::Clocks;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::host::condition::Hold;
use crate::server::member::Member;
use crate::support::overload::{Excess, Priority, report_refusals};
use std::time::Duration;

/// Why commands cannot be sent now, apart from an upgrade.
struct Holds {
    of_all: Option<Hold>,
    /// Why a command that may grow the state cannot be sent.
    of_growth: Option<Hold>,
}

impl Holds {
    fn new(member: Option<&Member>, common: &Common, now: Duration) -> Holds {
        Holds { of_all: hold(member, common, true, now), of_growth: hold(member, common, false, now) }
    }

    fn of(&self, call: &Call) -> Option<&Hold> {
        if call.request.makes_room { self.of_all.as_ref() } else { self.of_growth.as_ref() }
    }
}

fn hold(member: Option<&Member>, common: &Common, makes_room: bool, now: Duration) -> Option<Hold> {
    if common.is_disk_full(member) {
        // This node could not apply the command to get its reply.
        return Some(Hold::Refuse(StoreError::StorageFull));
    }
    // A peer reports its clock together with its vocabulary, so this node also knows which commands are new.
    let is_ready =
        |member: &Member| member.is_quorum_present() && member.has_quorum_of_clocks(&common.clocks);
    let of_volumes = member.filter(|_| !makes_room).and_then(|member| member.persistence.volume().hold(now));
    match of_volumes.or_else(|| common.host.hold(member, &common.machine, makes_room, now)) {
        None if !common.machine.callers.has_capacity() => Some(Hold::Retry(StoreError::Busy)),
        None if !member.is_some_and(is_ready) => Some(Hold::Retry(StoreError::NoMajority)),
        of_host => of_host,
    }
}

impl Server {
    /// The turn that follows the first request in an empty inbox.
    pub(crate) fn on_arrivals(&mut self, arrivals: Arrivals, cx: &mut Cx) {
        self.common.machine.callers.on_arrivals(arrivals);
        if self.is_disk_full() || self.refusal().is_some() {
            self.review_calls(cx);
        }
        self.advance(cx);
    }

    /// Fails the calls that are refused, or have been held back or pending for too long.
    ///
    /// A call that is late would probably time out in flight, which turns a definite failure into `Unknown`.
    pub(in crate::server) fn review_calls(&mut self, cx: &mut Cx) {
        let now = cx.now();
        let holds = Holds::new(self.phase.member(), &self.common, now);
        let refusal = self.refusal();
        let Common { machine, host, .. } = &mut self.common;
        let callers = &mut machine.callers;
        callers.take_arrivals(|| cx.random());
        callers.on_progress(host.applied_at(self.phase.replica()));
        let of_congestion = callers.is_congested().then_some(&StoreError::Busy);
        let served = callers.served();
        let mut busy = 0;
        callers.fail_waiting(|call, overload| {
            if refusal.is_some() {
                return refusal.clone();
            }
            let error = match holds.of(call) {
                Some(Hold::Refuse(error)) => return Some(error.clone()),
                Some(Hold::Retry(error)) => error,
                None => {
                    call.confirmation.as_ref().and_then(|asked| asked.error.as_ref()).or(of_congestion)?
                }
            };
            let is_busy = *error == StoreError::Busy;
            let waiting = call.request.waiting(now);
            let is_excess = is_busy && call.request.priority == Priority::Ordinary;
            let must_fail = (is_excess && overload.must_refuse(waiting, served, now)) || waiting.is_late();
            busy += u64::from(must_fail && is_busy);
            must_fail.then(|| error.clone())
        });
        callers.tick(now);
        report_refusals(cx, busy, callers.is_overloaded(now).then_some(Excess::Commands));
    }

    /// Fails all calls as their deadlines would.
    pub(in crate::server) fn expire_calls(&mut self, cx: &mut Cx) {
        let callers = &mut self.common.machine.callers;
        callers.take_arrivals(|| cx.random());
        callers.tick(Duration::MAX);
    }
}

impl Member {
    /// Returns the calls of the next batch.
    pub(super) fn admit_calls(&self, common: &mut Common, cx: &mut Cx) -> Vec<Call> {
        let holds = Holds::new(Some(self), common, cx.now());
        if holds.of_all.is_some() || self.known.is_split() {
            return Vec::new();
        }
        let may_be_unknown = self.may_a_command_be_unknown();
        let mut queries = Queries::default();
        let callers = &mut common.machine.callers;
        callers.take_arrivals(|| cx.random());
        let admitted = callers.admit(|call| match holds.of(call) {
            Some(Hold::Refuse(error)) => Verdict::Fail(error.clone()),
            Some(Hold::Retry(_)) => Verdict::StepAside,
            None if may_be_unknown => self.check_peers(call, &mut queries, cx),
            None => {
                call.confirmation = None;
                Verdict::Send
            }
        });
        queries.start(common, cx);
        admitted
    }

    /// Returns whether this node has read enough clocks that one wrong clock cannot move their median.
    pub(in crate::server) fn has_quorum_of_clocks(&self, clocks: &Clocks) -> bool {
        self.replica.is_quorum(|disk| disk == self.known.me || clocks.has_reading(disk))
    }
}
