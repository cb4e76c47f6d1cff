//! Refuses the queued requests that their callers have cancelled, and the excess of each sender that
//! [overloads](crate::queues::overload) the node's handlers.

use crate::node_core::Core;
use crate::queues::mailbox::RequestTimes;
use crate::queues::overload::{MIN_WAIT, Overload, Waiting};
use crate::sync::lock;
use devts_proto::engine::Interest;
use devts_proto::sorted::SortedMap;
use devts_proto::{Instant, Life, NodeId, RequestId};
use log::Level;
use std::time::Duration;

const OVERLOADED: &str = "this node is overloaded: it gets more requests than its handlers can serve, and \
    refuses the excess with `Busy`. Add instances, or move slow work out of the handlers";

/// A request whose turn has come.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DueRequest {
    /// The caller's process, or `None` for this node itself.
    pub(crate) from: Option<Life>,
    pub(crate) id: RequestId,
    pub(crate) times: RequestTimes,
    /// Whether an overload refuses requests of this type.
    pub(crate) may_refuse: bool,
    /// The newest request of the same sender that cannot wait much longer.
    pub(crate) urgent: Option<RequestId>,
}

/// Judges each sender by the waits of its own requests, and its stragglers apart from its awaited requests.
#[derive(Debug, Default)]
pub(super) struct Overloads {
    senders: SortedMap<(NodeId, Interest), Overload>,
    /// Many senders can overload a node although each calls too rarely to be judged. This judge sees all
    /// requests, but refuses only the late ones.
    node: Overload,
}

impl Overloads {
    fn must_refuse(&mut self, sender: (NodeId, Interest), call: Waiting, served: u64, now: Duration) -> bool {
        if call.is_recent() {
            return false;
        }
        self.senders.retain(|_, overload| overload.has_late_calls(now));
        let is_excess = self.senders.entry(sender).or_default().must_refuse(call, served, now);
        let is_node_overloaded = self.node.must_refuse(call, served, now);
        is_excess || (is_node_overloaded && call.is_late())
    }
}

impl Core {
    /// Returns whether a request must be refused with `Busy`. An expired one never is, but counts as late.
    ///
    /// A peer's request that has hardly waited runs even if it was cancelled. A program that takes the first
    /// replies of several nodes, and drops the other requests, thus still reaches those that keep up.
    #[inline]
    pub(crate) fn must_refuse(&self, request: DueRequest, now: Instant) -> bool {
        now >= request.times.arrived + MIN_WAIT && self.judge_request(request, now)
    }

    #[cold]
    fn judge_request(&self, request: DueRequest, now: Instant) -> bool {
        let RequestTimes { arrived, deadline } = request.times;
        let interest = self.interests.get(request.from, request.id);
        let has_expired = now >= deadline;
        if interest == Interest::Cancelled {
            self.counted().expired += u64::from(!has_expired);
            return !has_expired;
        }
        if !request.may_refuse {
            return false;
        }
        // A straggler that has to make way counts as late. If that keeps happening, its sender's queue is
        // kept short, and the awaited requests no longer become urgent.
        let is_in_the_way =
            interest == Interest::Straggler && request.urgent.is_some_and(|urgent| request.id < urgent);
        let timeout = deadline.since(arrived);
        let call = Waiting { waited: if is_in_the_way { timeout } else { now.since(arrived) }, timeout };
        let sender = (request.from.map_or(self.node, |life| life.node), interest);
        let served = self.turn_counter.current();
        let is_excess = lock(&self.overloads).must_refuse(sender, call, served, now.since_origin());
        let is_refused = (is_excess || is_in_the_way) && !has_expired;
        if is_refused {
            self.counted().overloaded += 1;
            self.log_problem(Level::Warn, "devts::node", "overloaded", OVERLOADED);
        }
        is_refused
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
