//! A store that stays *down*: it cannot apply a command, and its node keeps running without a replica.
//!
//! A failure normally ends the process, so that a supervisor restarts it. But a command that has failed again
//! after a restart does so on every instance at every start, which would end the other stores of the cluster
//! too.

use super::known::peers_in_view;
use super::phase::Closure;
use crate::error::invalid::STORE_DOWN;
use crate::raft::quorum::quorum_of;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::health::readiness::Objection;
use crate::status::{Status, StatusRequest};
use crate::storage::archive::is_store_kind;
use crate::support::logging::{log_line, with_store_name};
use devts::__private::founding::{Holding, set_holding};
use devts::errors::RequestError;
use devts::{Cluster, NodeId};
use futures_util::future::join_all;
use log::Level;
use std::time::Duration;

/// The pause between two queries of the peers, and the timeout of each.
const POLL: Duration = Duration::from_secs(1);
/// How long the store stays down while its process has no other store, which may have yet to join.
const ALONE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(in crate::server) struct Down {
    /// The command that fails.
    index: u64,
    /// The error with which the node would have stopped.
    error: String,
    /// Whether a quorum of the peers still has its replicas. Until they have responded, this is assumed, so
    /// that the deployment of a bad release ends at this instance.
    do_peers_serve: bool,
    /// `Duration::MAX` during a query.
    next_poll: Duration,
    other_store_seen_at: Duration,
}

impl Down {
    /// If the store is down everywhere, the instance stays in the load balancer for its other stores.
    pub(in crate::server) fn objection(&self) -> Objection {
        let reason =
            format!("the store is down, because it cannot apply command {}; see the log", self.index);
        Objection { reason, can_serve: !self.do_peers_serve }
    }

    fn on_statuses(&mut self, responses: &[Result<Status, RequestError>]) {
        let voters = Vec::from_iter(responses.iter().flatten().filter(|status| status.votes));
        let have_quorum = voters.iter().any(|status| voters.len() >= quorum_of(status.voters as usize));
        // A peer that is slow to respond has not stopped serving.
        let is_unknown =
            responses.iter().any(|response| matches!(response, Err(RequestError::Timeout { .. })));
        self.do_peers_serve = have_quorum || (self.do_peers_serve && is_unknown);
    }
}

/// Returns whether the process of this node runs another store at present.
pub(super) fn has_other_store(cx: &Cx) -> bool {
    let is_other_store = |member: &devts::Member| {
        member.address == cx.address() && member.kind != cx.kind() && is_store_kind(member.base_kind())
    };
    cx.view().iter().any(is_other_store)
}

async fn statuses(node: Cluster, peers: Vec<NodeId>) -> Vec<Result<Status, RequestError>> {
    join_all(peers.into_iter().map(|peer| node.request(peer, StatusRequest {}).timeout(POLL))).await
}

impl Server {
    /// Takes the store down if the error is one of a command that has failed before, and the process has
    /// another store. Otherwise returns the error, with which the node must stop.
    pub(super) fn stay_down(&mut self, error: String, cx: &mut Cx) -> Result<(), String> {
        let repeated = self.common.machine.triage.failures.repeated();
        let Some(index) = repeated.filter(|_| self.common.note_writer.look_for_other_store(cx)) else {
            return Err(error);
        };
        let text =
            format!("the store stays down, so that the other stores of this process keep working: {error}");
        log_line(cx, Level::Error, text);
        let down =
            Down { index, error, do_peers_serve: true, next_poll: cx.now(), other_store_seen_at: cx.now() };
        self.close(Closure::Down, cx);
        self.common.down = Some(down);
        set_holding(cx, Holding::Data); // the failure may have come before the first report
        self.common.machine.abandon(cx);
        self.common.watchers.end_feeds_of_users();
        self.review_calls(cx);
        self.expire_calls(cx);
        self.publish_readiness(cx);
        Ok(())
    }

    /// Does the work of a tick, if the store is down.
    pub(in crate::server) fn review_down_store(&mut self, cx: &mut Cx) {
        let Some(down) = self.common.down.as_mut() else { return };
        self.common.host.fail_waiters(&STORE_DOWN);
        if has_other_store(cx) {
            down.other_store_seen_at = cx.now();
        } else if cx.now() >= down.other_store_seen_at + ALONE_TIMEOUT {
            return self.report_down_store(cx);
        }
        if cx.now() >= down.next_poll {
            down.next_poll = Duration::MAX;
            cx.then(statuses(Cluster::clone(cx), peers_in_view(cx)), |server, cx, responses| {
                if let Some(down) = &mut server.common.down {
                    down.on_statuses(&responses);
                    down.next_poll = cx.now() + POLL;
                }
            });
        }
    }

    /// Makes the failure of a store that is down the outcome of its node.
    pub(super) fn report_down_store(&self, cx: &Cx) {
        if let Some(down) = &self.common.down {
            cx.stop_with_error(with_store_name(cx, &down.error));
        }
    }
}
