//! Counts the subscribers of a state machine, and ends their feeds when no further event can follow.

use crate::server::Server;
use crate::server::context::Cx;
use devts::__private::are_subscriptions_closed;

impl Server {
    pub(in crate::server) fn review_subscribers(&self, cx: &Cx) {
        let feeds = self.common.machine.announcer.feeds();
        if are_subscriptions_closed(cx) {
            feeds.close();
        } else if self.phase.known().has_yielded_for_good() {
            feeds.end_all();
        }
    }

    pub(in crate::server) fn count_subscribers(&self, cx: &Cx) {
        let subscribers = self.common.machine.announcer.feeds().prune() as u64;
        let text = "subscriptions to the events of the state machine on this node";
        cx.set_gauge("devts_store_subscribers", text, subscribers);
    }
}
