//! Refuses requests while the node's handlers are [overloaded](crate::queues::overload).

use crate::node_core::Core;
use crate::queues::mailbox::RequestTimes;
use crate::queues::overload::{MIN_WAIT, Waiting};
use crate::sync::lock;
use devts_proto::{Instant, NodeId};
use log::Level;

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
            self.log_overload();
        }
        is_refused
    }

    pub(crate) fn log_overload(&self) {
        self.log_problem(Level::Warn, "devts::node", "overloaded", OVERLOADED);
    }

    /// Reports a request that this node has refused on behalf of a peer, before sending it.
    pub(crate) fn report_overload_of(&self, peer: NodeId) {
        self.counted().overloaded += 1;
        let text = format!(
            "node {peer} or the link to it is overloaded, so this node refuses the excess of its requests with \
             `Busy`. Send fewer or smaller requests"
        );
        self.log_problem(Level::Warn, "devts::node", "overloaded peer", text);
    }
}
