//! Detects nodes that wait for each other's replies, using edge chasing (Chandy, Misra, Haas 1983).
//!
//! A node runs one *turn* (a handler, hook or `with` closure) at a time, so a turn that waits for a reply
//! blocks the whole node. Such a turn sends a probe to the callee. If the callee owes the reply named in the
//! probe and is blocked on a request itself, it forwards the probe to the receiver of that request. If a
//! probe returns to its initiator while the initiator is still blocked, there is a cycle, and the initiator's
//! request fails with `Deadlock`.
//!
//! The request that closes a cycle always detects it, because all other edges exist by then. This holds for
//! turns that wait for one request at a time. A node with several outstanding requests drops probes, so such
//! a deadlock is resolved by the request timeout.
//!
//! A probe is processed only after its request has arrived and all outputs are drained. This is because the
//! driver answers some requests itself, without waiting for a turn.

use super::Rpc;
use crate::engine::env::Env;
use crate::engine::{Output, RequestError};
use crate::id::{Life, NodeId, RequestId};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The outgoing edges of the wait-for graph: the requests on which this node's handlers are blocked.
#[derive(Debug, Default)]
pub(crate) struct WaitGraph {
    next: u64,
    now: BTreeMap<(NodeId, RequestId), u64>,
    /// For each initiator, the last probe that this node forwarded and the local wait along which it was
    /// forwarded. Prevents probes from looping.
    forwarded: BTreeMap<Life, (u64, u64)>,
    /// Unprocessed probes, at most one per peer and initiator.
    arrived: Vec<Probe>,
}

/// A deadlock probe, which states that `from` is waiting for this node's reply to `request`. `initiator` is
/// the node that sent the first probe of the chain, and `wait` identifies the wait that caused it.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) from: NodeId,
    pub(crate) initiator: Life,
    pub(crate) wait: u64,
    pub(crate) request: RequestId,
}

impl WaitGraph {
    /// Returns the outstanding wait if there is exactly one.
    fn single_wait(&self) -> Option<(NodeId, RequestId, u64)> {
        let mut waits = self.now.iter();
        let ((node, request), wait) = waits.next()?;
        if waits.next().is_some() { None } else { Some((*node, *request, *wait)) }
    }
}

impl Rpc {
    pub(crate) fn begin_wait(&mut self, env: &mut Env, to: NodeId, request: RequestId) {
        self.wait_graph.next += 1;
        let wait = self.wait_graph.next;
        self.wait_graph.now.insert((to, request), wait);
        send_probe(env, to, env.own_life(), wait, request);
    }

    pub(crate) fn end_wait(&mut self, to: NodeId, request: RequestId) {
        self.wait_graph.now.remove(&(to, request));
        if self.wait_graph.now.is_empty() {
            self.wait_graph.forwarded.clear();
        }
    }

    pub(crate) fn on_probe(&mut self, env: &Env, probe: Probe) {
        let arrived = &mut self.wait_graph.arrived;
        arrived.retain(|earlier| (earlier.from, earlier.initiator) != (probe.from, probe.initiator));
        if env.members.is_alive(probe.initiator) {
            arrived.push(probe);
        }
    }

    /// Processes the probes whose request has arrived or is blocked by flow control. Returns whether there
    /// were any.
    pub(crate) fn follow_probes(&mut self, env: &mut Env) -> bool {
        if self.wait_graph.arrived.is_empty() {
            return false;
        }
        // Probes travel in the reply lane, so they can overtake their request.
        let is_early = |probe: &Probe| {
            env.peers.get(&probe.from).is_some_and(|peer| peer.session.is_arriving(probe.request))
        };
        let arrived = core::mem::take(&mut self.wait_graph.arrived);
        let (early, due): (Vec<Probe>, Vec<Probe>) = arrived.into_iter().partition(is_early);
        self.wait_graph.arrived = early;
        let any = !due.is_empty();
        due.into_iter().for_each(|probe| self.follow(env, probe));
        any
    }

    fn follow(&mut self, env: &mut Env, Probe { from, initiator, wait, request }: Probe) {
        let owed = env.peers.get(&from).is_some_and(|peer| peer.session.owes(request));
        let Some((to, mine, number)) = self.wait_graph.single_wait().filter(|_| owed) else { return };
        if initiator == env.own_life() {
            // A different number means that the probe is stale: the wait that sent it has already ended.
            if number == wait {
                self.report_deadlock(env, to, mine);
            }
        } else if self.wait_graph.forwarded.insert(initiator, (wait, number)) != Some((wait, number)) {
            send_probe(env, to, initiator, wait, mine);
        }
    }

    fn report_deadlock(&mut self, env: &mut Env, to: NodeId, request: RequestId) {
        env.counters.deadlocks += 1;
        self.cancel(env, to, request);
        env.out.push_back(Output::Reply { from: to, request, result: Err(RequestError::Deadlock) });
    }
}

fn send_probe(env: &mut Env, to: NodeId, initiator: Life, wait: u64, request: RequestId) {
    if let Some(peer) = env.peers.get_mut(&to) {
        peer.session.probe(initiator, wait, request);
        env.request_write_to(to);
    }
}
