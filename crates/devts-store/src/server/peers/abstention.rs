//! Suspends the vote of a node whose disk was rolled back, until it has caught up.
//!
//! The [`reports`](super::reports) or the leader reveal the rollback. [`rules::voting`](crate::rules::voting)
//! decides what the node may do meanwhile.

use super::reports::INTERVAL;
use crate::raft::message::{Body, ClientRequest, ClientResponse, Packet};
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::logging::{log_line, warn_throttled};
use devts::Event;
use log::Level;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a node abstains before it logs what it is waiting for.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The leader has noticed that this disk lost acknowledged entries. Unlike the periodic reports, that also
/// covers the most recent entries.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.rolled-back", codec = "cbor", reply = (), background)]
pub(crate) struct RolledBack {
    disk: DiskId,
}

/// The state of a node that knows that its disk was rolled back.
#[derive(Debug)]
struct Abstention {
    since: Duration,
    /// The highest term that the disk is known to have had.
    term: u64,
    /// A leader's commit index from after the rollback. The node votes again once its disk has reached it.
    target: Option<u64>,
    next_request: Duration,
}

/// Whether this disk is known to have been rolled back. A disk error must not make the node vote again.
#[derive(Debug, Default)]
pub(in crate::server) struct Rollback {
    abstention: Option<Abstention>,
    /// Whether the rollback has been logged since the disk was opened. Each peer may point it out.
    has_noticed: bool,
}

impl Rollback {
    /// A node that was abstaining continues to, unless its disk now has nothing to catch up from.
    pub(in crate::server) fn on_reopened(&mut self, has_replica: bool) {
        self.abstention.take_if(|_| !has_replica);
        self.has_noticed = false;
    }

    /// Returns whether this node's vote is suspended.
    pub(in crate::server) fn is_abstaining(&self) -> bool {
        self.abstention.is_some()
    }

    /// Suspends this node's vote. `term` is a term that the disk is known to have had.
    pub(super) fn abstain(&mut self, term: u64, cx: &Cx) {
        if !std::mem::replace(&mut self.has_noticed, true) {
            let text = "this node's disk holds less than it had acknowledged: it was restored from an old copy, \
                        such as a volume snapshot, is damaged, or does not honor fsync. The node does not vote \
                        until it has caught up";
            log_line(cx, Level::Warn, text);
            let now = cx.now();
            self.abstention = Some(Abstention { since: now, term, target: None, next_request: now });
        }
        if let Some(abstention) = &mut self.abstention {
            abstention.term = abstention.term.max(term);
        }
    }
}

impl Server {
    pub(crate) fn on_rolled_back(&mut self, RolledBack { disk }: RolledBack, cx: &Cx) {
        let known = self.phase.known_mut();
        if disk == known.me {
            known.rollback.abstain(0, cx);
        }
    }
}

impl Member {
    /// Returns whether this node may vote for itself.
    pub(in crate::server) fn may_campaign(&self) -> bool {
        self.voter().may_support(self.replica.last())
    }

    /// Returns a Raft message if the replica may handle it now.
    pub(in crate::server) fn admit(&mut self, packet: Packet) -> Option<Packet> {
        if let Body::RequestVote { last } = packet.body
            && !self.voter().may_vote_for(packet.from, last)
        {
            self.peers.hold_vote(packet);
            return None;
        }
        // The disk has forgotten that this term is over, and must not help its leader to commit. It may be
        // the only one to know, so it does not just drop the message: its response deposes that leader.
        if let Some(abstention) = &self.known.rollback.abstention
            && matches!(packet.body, Body::AppendEntries { .. })
            && packet.term < abstention.term
        {
            self.replica.adopt_term(abstention.term, packet.from);
        }
        Some(packet)
    }

    /// Notifies a follower that it has lost entries which it had acknowledged to this leader.
    pub(in crate::server) fn report_rollback(&self, disk: DiskId, cx: &Cx) {
        let Some(node) = self.known.members.node(disk) else { return };
        let handle = cx.handle();
        cx.spawn(async move { _ = handle.request(node, RolledBack { disk }).await });
    }

    /// Ends an abstention once the disk has caught up with a leader.
    pub(super) fn review_abstention(&mut self, cx: &Cx) {
        let leader = self.leader(cx.id());
        let Some(abstention) = &mut self.known.rollback.abstention else { return };
        if let Some(target) = abstention.target {
            if self.peers.durable().index >= target {
                self.known.rollback.abstention = None;
                self.peers.forget_loss(self.known.me);
                log_line(cx, Level::Info, "this node has caught up, and votes again");
            }
            return;
        }
        if cx.now() >= abstention.since + WARN_AFTER {
            let text = "the store has no leader, and this node cannot vote because its disk is an old copy. Start \
                        all voters. If that does not help, run `devts store recover`";
            warn_throttled(cx, "abstaining", text);
        }
        let Some(leader) = leader.filter(|_| cx.now() >= abstention.next_request) else { return };
        abstention.next_request = cx.now() + INTERVAL;
        let handle = cx.handle();
        let read_index =
            async move { handle.request(leader, ClientRequest::Read).timeout(4 * INTERVAL).await };
        self.then(cx, read_index, |member, _, _, response| {
            if let (Ok(ClientResponse::Read(index)), Some(abstention)) =
                (response, &mut member.known.rollback.abstention)
            {
                abstention.target.get_or_insert(index);
            }
            Ok(())
        });
    }
}
