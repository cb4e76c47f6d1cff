//! Leader election. A node defers to a reachable peer with a more recent log, because its own disk may have
//! lost data or be an old copy.

use super::Server;
use super::context::Cx;
use crate::store::raft::message::{AskFurther, AskLeads};
use crate::store::raft::replica::Replica;
use crate::store::raft::timer::{ELECTION, HEARTBEAT};
use crate::store::storage::record::{DiskId, Position};
use devts::NodeId;
use devts::toolkit::warn_throttled;
use futures_util::future::{join, join_all};
use std::time::Duration;

/// A leader that a majority has confirmed within this time answers so to a follower that does not hear it. That one waits as long for answers.
pub(crate) const CONFIRMED: Duration = Duration::from_millis(500);
/// After the leader has left the view, the voters ask one after the other, with this pause. At the same time none would get a majority.
const SUCCESSION: Duration = Duration::from_millis(200);

impl Server {
    pub(super) fn restart_timer(&mut self, cx: &mut Cx) {
        let is_leader = self.replica.as_ref().is_some_and(Replica::is_leader);
        let more = Duration::from_micros(cx.random() % ELECTION.as_micros() as u64);
        let timeout = if is_leader { HEARTBEAT } else { ELECTION + more + self.latency.of_votes() };
        self.timer.set(cx.now() + timeout);
    }

    /// A member has gone. If it led, an election follows soon.
    pub(super) fn lose(&mut self, node: NodeId, cx: &Cx) {
        if self.leader(cx.id()) == Some(node) {
            let pause = SUCCESSION * self.voters_before_me(node);
            self.timer.set(self.timer.deadline().min(cx.now() + pause));
        }
        self.members.forget(node);
    }

    /// The number of voters that are there, apart from one, and have a lower disk id.
    fn voters_before_me(&self, except: NodeId) -> u32 {
        let voters = self.replica.as_ref().map(Replica::voters).unwrap_or_default().voters;
        let is_there = |disk: &DiskId| self.members.node(*disk).is_some_and(|node| node != except);
        voters.range(..self.me).filter(|disk| is_there(disk)).count() as u32
    }

    /// A leader sends heartbeats. Another node asks for votes, unless its leader answers that it still leads: a pause of this node or a large message
    /// may have delayed the heartbeats.
    pub(crate) fn time_is_up(&mut self, cx: &mut Cx) {
        let (leader, sees_majority) = (self.leader(cx.id()), self.sees_majority());
        let Some(replica) = self.replica.as_mut().filter(|_| !self.journal.is_full()) else { return };
        if replica.is_leader() {
            return replica.time_is_up();
        }
        // Only the founder has the initial state, or the backup. So no other disk leads before it has entries.
        let may_lead = replica.last().index > 0 || replica.founders().first() == Some(&self.me);
        if !sees_majority {
            return;
        }
        if !may_lead {
            let founder = replica.founders().first().map(|disk| self.members.name(*disk)).unwrap_or_default();
            let text = format!(
                "the store waits for {founder}, which has founded it and has its initial state. If its directory is lost, start all nodes again with \
                 new ones"
            );
            return warn_throttled(cx, module_path!(), "founder", text);
        }
        let (node, deadline, last) = (cx.handle(), self.timer.deadline(), replica.last());
        let voters: Vec<NodeId> =
            replica.voters().voters.into_iter().filter_map(|disk| self.members.node(disk)).collect();
        let asked = async move {
            let further = voters.iter().map(|to| node.request(*to, AskFurther { last }).timeout(CONFIRMED));
            let leads = async {
                let Some(leader) = leader else { return false };
                node.request(leader, AskLeads).timeout(CONFIRMED).await == Ok(true)
            };
            let (leads, further) = join(leads, join_all(further)).await;
            (leads, further.contains(&Ok(true)))
        };
        cx.then(asked, move |server, cx, (leads, is_behind)| {
            let is_silent = server.timer.deadline() == deadline; // else there was a heartbeat, or the leader has left
            let Some(replica) = server.replica.as_mut().filter(|_| is_silent && !leads) else { return };
            if server.timer.should_campaign(is_behind) {
                replica.time_is_up();
                server.advance(cx);
            }
        });
    }

    /// Heartbeats and their answers do not wait for a slow disk. Else the followers would elect one leader after the other.
    pub(crate) fn heartbeat_during_write(&mut self, cx: &mut Cx) {
        if !self.journal.is_writing() || !self.latency.is_heartbeat_due(cx.now()) {
            return;
        }
        let packets =
            self.replica.as_mut().map(|replica| replica.heartbeat_during_write()).unwrap_or_default();
        packets.into_iter().for_each(|(to, packet)| self.send(to, packet, cx));
    }

    /// Whether this node should lead rather than one whose log ends there.
    pub(crate) fn should_lead(&self, last: Position, now: Duration) -> bool {
        let may_hang = self.journal.is_writing() && self.latency.may_hang(now);
        let can_lead = |replica: &&Replica| {
            !self.journal.is_full()
                && !may_hang
                && self.sees_majority()
                && replica.voters().voters.contains(&self.me)
        };
        self.replica.as_ref().filter(can_lead).is_some_and(|replica| replica.last() > last)
    }
}
