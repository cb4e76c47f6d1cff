//! Refuses requests while the node's handlers are [overloaded](crate::queues::overload).

use crate::node_core::Core;
use crate::queues::mailbox::RequestTimes;
use crate::queues::overload::Waiting;
use crate::sync::lock;
use devts_proto::Instant;
use log::Level;
use std::time::Duration;

/// A request that has waited less than this is never refused, and needs no closer look.
const MIN_WAIT: Duration = Duration::from_millis(10);

const OVERLOADED: &str = "this node is overloaded: it gets more requests than its handlers can serve, and \
    refuses the excess with `Busy`. Add instances, or move slow work out of the handlers";

impl Core {
    /// Returns whether a request whose turn has come must be refused. An expired one never is, but counts as
    /// late.
    #[inline]
    pub(crate) fn must_refuse(&self, times: RequestTimes, now: Instant) -> bool {
        now >= times.arrived + MIN_WAIT && self.judge_request(times, now)
    }

    #[cold]
    fn judge_request(&self, RequestTimes { arrived, deadline }: RequestTimes, now: Instant) -> bool {
        let request = Waiting { waited: now.since(arrived), timeout: deadline.since(arrived) };
        let served = self.turn_counter.current();
        let is_refused =
            lock(&self.overload).must_refuse(request, served, now.since_origin()) && now < deadline;
        if is_refused {
            self.counted().overloaded += 1;
            self.log_problem(Level::Warn, "devts::node", "overloaded", OVERLOADED);
        }
        is_refused
    }
}
