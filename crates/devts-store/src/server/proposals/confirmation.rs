//! Holds back the commands of local callers until the peers have confirmed that they can decode them.
//! [`upgrades`](super::upgrades) decides which peers have to.

use super::upgrades::Obstacle;
use crate::error::StoreError;
use crate::machine::callers::Verdict;
use crate::machine::callers::call::{Call, Confirmation, Pause};
use crate::machine::vocabulary::Novelty;
use crate::raft::timer::extra_time;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::machine::polling::confirm;
use crate::server::member::Member;
use crate::support::logging::warn_throttled;
use crate::support::network::scale_timeout;
use bytes::Bytes;
use devts::membership::Life;
use devts::{Cluster, NodeId};
use std::time::Duration;

const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// The target size of the commands in one query. The last command may exceed it.
const QUERY_BYTES: usize = 256 << 10;

/// Commands that the same peers have to confirm. A peer confirms either all of them or none.
struct Query {
    peers: Vec<Life>,
    /// The numbers of the calls.
    numbers: Vec<u64>,
    commands: Vec<Bytes>,
    /// How many further bytes of commands may join.
    capacity: usize,
}

/// The queries that one round of admission calls for.
#[derive(Default)]
pub(in crate::server) struct Queries(Vec<Query>);

impl Queries {
    fn add(&mut self, number: u64, command: &Bytes, peers: Vec<Life>, is_alone: bool) {
        let can_join = |last: &Query| !is_alone && last.capacity > 0 && last.peers == peers;
        if !self.0.last().is_some_and(can_join) {
            let capacity = if is_alone { 0 } else { QUERY_BYTES };
            self.0.push(Query { peers, numbers: Vec::new(), commands: Vec::new(), capacity });
        }
        let query = self.0.last_mut().expect("there is a query to join");
        query.numbers.push(number);
        query.commands.push(command.clone());
        query.capacity = query.capacity.saturating_sub(command.len());
    }

    pub(in crate::server) fn start(self, common: &mut Common, cx: &Cx) {
        for Query { peers, numbers, commands, .. } in self.0 {
            let Some(permit) = common.permit(cx) else {
                update(common, &numbers, |confirmation| confirmation.retry_later(StoreError::Busy));
                continue;
            };
            let node = Cluster::clone(cx);
            let query = async move {
                let _permit = permit;
                let extra: Duration = commands.iter().map(|command| extra_time(command.len())).sum();
                let timeout = scale_timeout(&node, QUERY_TIMEOUT) + extra;
                let mut confirmed = Vec::new();
                (confirm(&node, &commands, peers, &mut confirmed, timeout).await, confirmed)
            };
            cx.then(query, move |server, cx, (outcome, confirmed)| {
                server.on_query_ended(&numbers, outcome, &confirmed);
                server.advance(cx);
            });
        }
    }
}

/// Changes the confirmations of those calls that are still waiting.
fn update(common: &mut Common, numbers: &[u64], change: impl Fn(&mut Confirmation)) {
    for number in numbers {
        let call = common.machine.callers.waiting_mut(*number);
        call.and_then(|call| call.confirmation.as_deref_mut()).into_iter().for_each(&change);
    }
}

impl Member {
    /// Decides about a call whose command a peer may not know, and adds the query that it needs.
    pub(super) fn check_peers(&self, call: &mut Call, queries: &mut Queries, cx: &Cx) -> Verdict {
        let command = &call.request.command;
        let confirmation = call.confirmation.get_or_insert_default();
        if confirmation.pause.is_none() {
            let novelty = self.known.vocabulary.novelty(command);
            confirmation.is_new = novelty == Novelty::New;
            match self.obstacle_for(novelty, &confirmation.confirmed, cx) {
                None => {
                    confirmation.error = None;
                    return Verdict::Send;
                }
                Some(Obstacle::Unconfirmed(peers)) => {
                    confirmation.pause = Some(Pause::Query);
                    confirmation.error.get_or_insert(StoreError::Unresponsive { node: peers[0].node });
                    queries.add(call.number, command, peers, confirmation.is_queried_alone);
                }
                Some(Obstacle::Absent(disk)) => {
                    let text = format!("a command is held back: {}", self.describe_absence(disk));
                    warn_throttled(cx, "held command", text);
                    let node = self.known.members.last_node(disk).or(NodeId::new(disk));
                    let error = node.map_or(StoreError::NoMajority, |node| StoreError::Unresponsive { node });
                    confirmation.retry_later(error);
                }
            }
        }
        if confirmation.is_new { Verdict::StepAside } else { Verdict::Block }
    }
}

impl Server {
    /// `outcome` has the peers that did not respond, or one that has rejected the commands. A single command
    /// then fails, and those of a group are queried again one at a time.
    fn on_query_ended(&mut self, numbers: &[u64], outcome: Result<Vec<NodeId>, NodeId>, confirmed: &[Life]) {
        if let (Err(node), [number]) = (&outcome, numbers) {
            let error = StoreError::NotYet { node: *node };
            return self
                .common
                .machine
                .callers
                .fail_waiting(|call, _| (call.number == *number).then(|| error.clone()));
        }
        let error = outcome.as_ref().ok().and_then(|unresponsive| self.unresponsive_error(unresponsive));
        update(&mut self.common, numbers, |confirmation| {
            confirmation.confirmed.extend(confirmed);
            confirmation.is_queried_alone |= outcome.is_err();
            confirmation.pause = error.as_ref().map(|_| Pause::Tick);
            confirmation.error.clone_from(&error);
        });
    }

    /// Returns the error for a call that times out while it waits for these nodes, if there are any.
    fn unresponsive_error(&self, unresponsive: &[NodeId]) -> Option<StoreError> {
        let node = *unresponsive.first()?;
        let known = self.phase.known();
        let responds = |disk| {
            disk == known.me || known.members.node(disk).is_some_and(|node| !unresponsive.contains(&node))
        };
        let has_quorum = self.phase.replica().is_some_and(|replica| replica.is_quorum(responds));
        Some(if has_quorum { StoreError::Unresponsive { node } } else { StoreError::NoMajority })
    }
}
