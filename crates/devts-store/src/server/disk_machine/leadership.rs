//! Moves the leadership away from a node whose disk machine is stuck.
//!
//! Such a leader refuses the commands of all nodes once its backlog is full, or cannot send a new node its
//! snapshot. It does not simply step down, because its peers may have the same problem, or may need entries
//! that only it has. Instead it asks them to campaign, which only a healthy one does.

use super::Worker;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::support::logging::log_line;
use devts::{Event, NodeId};
use log::Level;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::disk_machine::leadership";

/// The lag at which a machine with a full backlog counts as stuck rather than slow.
const STUCK_LAG: Duration = Duration::from_secs(30);
/// How long a failed snapshot counts. If the snapshots of all nodes fail, this limits the rate of elections.
const FAILURE_MEMORY: Duration = Duration::from_secs(300);

/// The times at which the last three snapshots have failed, oldest first.
#[derive(Debug, Default)]
pub(super) struct SnapshotFailures([Option<Duration>; 3]);

impl SnapshotFailures {
    fn record(&mut self, now: Duration) {
        self.0[0] = Some(now);
        self.0.rotate_left(1);
    }

    fn are_repeated(&self, now: Duration) -> bool {
        self.0[0].is_some_and(|oldest| now < oldest + FAILURE_MEMORY)
    }
}

/// The leader of `term` asks the receiver to start an election.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.campaign", codec = "cbor", reply = (), background)]
pub(crate) struct CampaignRequest {
    term: u64,
}

impl Worker {
    pub(in crate::server) fn on_failed_snapshot(&mut self, now: Duration) {
        self.snapshot_failures.record(now);
    }

    fn is_broken(&self, replica: &Replica, now: Duration) -> bool {
        self.problem(Some(replica)).is_some() || self.snapshot_failures.are_repeated(now)
    }

    pub(in crate::server) fn is_fit_to_lead(&self, member: &Member, now: Duration) -> bool {
        !self.is_broken(&member.replica, now) && self.delay(Some(member), now).is_none()
    }

    pub(super) fn request_successor(&self, member: &Member, peer: NodeId, cx: &Cx) {
        let replica = &member.replica;
        let is_clogged = self.backlog_refusal().is_some() && self.backlog.lag(cx.now()) >= STUCK_LAG;
        let hangs = is_clogged || member.stuck.is_stuck();
        if replica.is_ready() && (hangs || self.is_broken(replica, cx.now())) {
            let request = CampaignRequest { term: replica.term() };
            let node = cx.handle();
            cx.spawn(async move { _ = node.request(peer, request).await });
        }
    }
}

impl Server {
    pub(crate) fn on_campaign_request(&mut self, CampaignRequest { term }: CampaignRequest, cx: &mut Cx) {
        let Some(member) = self.phase.member_mut() else { return };
        if member.may_succeed(term, &self.common, cx.now()) {
            log_line(cx, Level::Info, LOG_TARGET, "campaigning, because the leader's state machine is stuck");
            member.replica.on_timeout();
            self.advance(cx);
        }
    }
}
