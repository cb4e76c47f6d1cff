//! Sends a node's `Hello`, together with its placement if it has one.

use crate::raft::message::{Hello, Introduction};
use crate::raft::placement::Placement;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::{Blank, Phase};
use crate::server::member::Member;
use devts::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

/// The timeout of an introduction. A lost one needs no retry here, because the peer keeps requesting one.
const TIMEOUT: Duration = Duration::from_secs(2);

fn introduce(to: NodeId, hello: Hello, common: &Common, cx: &mut Cx) {
    let placement = if hello.founders.is_empty() { common.offer(cx) } else { Placement::of_member(cx) };
    if placement == Placement::default() {
        _ = cx.send(to, hello);
        return;
    }
    let node = cx.handle();
    cx.spawn(async move { _ = node.request(to, Introduction { hello, placement }).timeout(TIMEOUT).await });
}

impl Server {
    pub(super) fn send_hello(&self, to: NodeId, wants_response: bool, cx: &mut Cx) {
        if let Some(hello) = self.hello(wants_response, cx) {
            introduce(to, hello, &self.common, cx);
        }
    }

    /// Sends a `Hello` without the placement. It is queued in this turn, so it is sent even if the node
    /// then stops, whereas an introduction is sent by a task.
    pub(in crate::server) fn send_plain_hello(&self, to: NodeId, wants_response: bool, cx: &mut Cx) {
        if let Some(hello) = self.hello(wants_response, cx) {
            _ = cx.send(to, hello);
        }
    }

    fn hello(&self, wants_response: bool, cx: &Cx) -> Option<Hello> {
        match &self.phase {
            Phase::Closed(_) => None,
            Phase::Blank(blank) => Some(blank.hello(wants_response, &self.common)),
            Phase::Member(member) => Some(member.hello(wants_response, cx)),
        }
    }
}

impl Blank {
    fn hello(&self, wants_response: bool, common: &Common) -> Hello {
        let disk = self.known.me;
        // No founder acts unless all nodes report the same blank disks.
        let blank =
            if common.replacement.is_pending() { BTreeSet::new() } else { self.known.members.blank(disk) };
        Hello { disk, founders: BTreeSet::new(), blank, serving_index: None, wants_response }
    }
}

impl Member {
    fn hello(&self, wants_response: bool, cx: &Cx) -> Hello {
        // Suspended votes do not count, or a node would give up the backup of a recovery to rejoin the lost
        // store.
        let can_serve = self.can_quorum_vote(cx.now()) && !self.known.is_superseded();
        // A restored log starts at a high index. That must supersede no other store while this one may still
        // be given up.
        let index = if self.has_had_leader() { self.replica.applied() } else { 0 };
        Hello {
            disk: self.known.me,
            founders: if self.persistence.has_joined_store() {
                self.replica.founders().clone()
            } else {
                BTreeSet::new()
            },
            blank: BTreeSet::new(),
            serving_index: can_serve.then_some(index),
            wants_response,
        }
    }

    /// Notifies the peers that this disk now belongs to a store.
    pub(in crate::server) fn announce(&self, common: &Common, cx: &mut Cx) {
        for node in self.known.members.nodes() {
            introduce(node, self.hello(false, cx), common, cx);
        }
    }
}
