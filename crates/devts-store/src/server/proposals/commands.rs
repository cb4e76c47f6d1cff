//! Forwards commands: the caller's node sends them in batches, and the leader appends them to the Raft log.

use crate::batching::Due;
use crate::error::StoreError;
use crate::machine::callers::Callers;
use crate::machine::callers::call::Call;
use crate::machine::callers::sent::{Batch, Sendable};
use crate::machine::envelope::{self, Envelope};
use crate::raft::message::Refusal;
use crate::raft::timer::extra_time;
use crate::server::Server;
use crate::server::batch_timer::on_batch_timer;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::proposal::{Command, Proposal};
use bytes::{Bytes, BytesMut};
use devts::__private::yield_once;
use devts::errors::RequestError;
use devts::handlers::Reply;
use devts::{Event, NodeId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a batch waits for the leader's response.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A batch of encoded commands for the leader of `term`.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.commands", reply = BatchResponse, background)]
pub(crate) struct CommandBatch {
    pub(crate) term: u64,
    pub(crate) values: Vec<Bytes>,
}

/// A batch that was sent before the response to the previous one. The leader appends it only if the last
/// command that it has appended for the sender in this term has the id `after`.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.next-commands", reply = BatchResponse, background)]
pub(crate) struct NextBatch {
    after: u64,
    batch: CommandBatch,
}

/// The leader's response to a batch. It does not wait for the commit, because the sender learns the
/// outcome by applying the log.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BatchResponse {
    /// How many commands from the start of the batch were appended.
    pub(in crate::server) count: usize,
    /// Why the remaining commands were refused. A [`NextBatch`] that cannot follow needs no reason.
    refused: Option<Refusal>,
    /// The receiver's last log index, if it is the leader of the batch's term.
    last: Option<u64>,
}

impl BatchResponse {
    fn refused(refused: Refusal) -> BatchResponse {
        BatchResponse { count: 0, refused: Some(refused), last: None }
    }
}

impl Server {
    /// Handles the commands of another node.
    ///
    /// The sender computes the replies by applying the commands itself, which it cannot do if they reach it
    /// inside a snapshot. A long catch-up from the retained log could also outlast the call, and leave its
    /// outcome unknown. So a sender that is far behind is refused, and retries until it has caught up.
    pub(crate) fn on_commands(&mut self, commands: CommandBatch, reply: Reply<BatchResponse>, cx: &mut Cx) {
        let sender = self.phase.known().members.disk(cx.from());
        match self.phase.member_mut() {
            Some(member) if !sender.is_some_and(|disk| member.replica.is_far_behind(disk)) => {
                let response = member.append_forwarded(commands, &self.common, cx);
                member.proposals.responses.push((reply, response));
            }
            _ => reply.send(BatchResponse::refused(Refusal::NotLeader)),
        }
        self.advance(cx);
    }

    pub(crate) fn on_next_commands(
        &mut self,
        NextBatch { after, mut batch }: NextBatch,
        reply: Reply<BatchResponse>,
        cx: &mut Cx,
    ) {
        let last = self.phase.member().and_then(|member| member.proposals.last_forwarded.get(&cx.from()));
        if last != Some(&(batch.term, after)) {
            batch.values.clear(); // the response then returns all commands to the sender
        }
        self.on_commands(batch, reply, cx);
    }
}

impl Member {
    fn append_forwarded(
        &mut self,
        CommandBatch { term, values }: CommandBatch,
        common: &Common,
        cx: &Cx,
    ) -> BatchResponse {
        let count = values.len();
        let last_id = values.last().and_then(|payload| Some(Envelope::decode(payload)?.id));
        let response = self.append_commands(cx.from(), term, values, common);
        // Even a sender whose commands were refused waits until it has applied the log up to `last`.
        if let Some((follower, last)) = self.known.members.disk(cx.from()).zip(response.last) {
            self.replication.on_call(follower, last + 1 - response.count.max(1) as u64..=last, cx.now());
        }
        match last_id.filter(|_| response.count == count) {
            Some(id) => self.proposals.last_forwarded.insert(cx.from(), (term, id)),
            None => self.proposals.last_forwarded.remove(&cx.from()),
        };
        response
    }

    /// Appends commands to the log. If the term has changed, they are appended but have no effect (see
    /// [`Command::term`]).
    pub(super) fn append_commands(
        &mut self,
        sender: NodeId,
        term: u64,
        payloads: Vec<Bytes>,
        common: &Common,
    ) -> BatchResponse {
        let mut refused = self.refusal_of_user_data().or_else(|| common.host.backlog_refusal());
        let mut count = 0;
        let mut bytes = 0;
        let loads = self.proposals.writers.command_loads();
        let space = self.persistence.volume().capacity(loads.total().bytes + common.host.backlog_bytes());
        for payload in payloads {
            // The caller's node checks this too, but may learn of it later.
            if self.persistence.volume().is_store_full() && may_add_data(&payload, common) {
                refused.get_or_insert(Refusal::StorageFull);
            }
            let proposal = Proposal::Command(Command { term, payload });
            let replicas = || self.replica_count();
            let fits = bytes < space && loads.admits_command(sender, bytes, proposal.len(), replicas);
            if refused.is_some() || !fits {
                refused.get_or_insert(Refusal::Busy);
                break;
            }
            count += 1;
            bytes += proposal.len();
            self.replica.propose(proposal).expect("only a leader admits proposals");
        }
        let last = self.replica.last();
        self.proposals.writers.add_commands(sender, last, count, bytes);
        let is_leader = self.replica.is_leader() && self.replica.term() == term;
        BatchResponse { count, refused, last: is_leader.then_some(last.index) }
    }

    /// Sends the commands of local callers to the leader, as far as they are admitted and a batch is due.
    pub(in crate::server) fn send_commands(&mut self, common: &mut Common, now: Duration, cx: &mut Cx) {
        if common.machine.callers.is_idle() {
            return;
        }
        let term = self.replica.term();
        while let Some(leader) = self.leader(cx.id())
            && let Some(calls) = self.next_calls(common, now, cx)
        {
            let values = seal(&calls, common.clocks.time(cx.wall(), now, common.machine.time()));
            let batch = common.machine.callers.begin_batch(term, calls, now);
            if leader == cx.id() {
                let response = self.append_commands(leader, term, values, common);
                on_batch_response(&mut common.machine.callers, batch, Ok(response));
            } else {
                forward(leader, CommandBatch { term, values }, batch, cx);
            }
        }
    }

    /// Returns the calls of the next batch, or `None` if no batch is due.
    fn next_calls(&mut self, common: &mut Common, now: Duration, cx: &mut Cx) -> Option<Vec<Call>> {
        let is_due = match common.machine.callers.sendable(self.replica.term()) {
            Sendable::Nothing => false,
            Sendable::EmptyBatch => return Some(Vec::new()),
            // The leader's own commands join any batch that leaves.
            _ if self.replica.has_unsent_entries() => self.is_batch_due(common, now, cx),
            sendable => {
                common.are_commands_due(sendable, now, cx)
                    && (!self.replica.is_leader() || self.is_batch_due(common, now, cx))
            }
        };
        is_due.then(|| self.admit_calls(common, cx)).filter(|calls| !calls.is_empty())
    }

    /// Schedules another turn if the entries that this turn has applied allow a further batch. The callers
    /// that have just received replies run first, so that their next calls join that batch.
    pub(in crate::server) fn schedule_next_batch(&mut self, common: &mut Common, cx: &Cx) {
        let callers = &mut common.machine.callers;
        let is_unblocked =
            !callers.is_idle() && callers.on_progress(common.host.applied_at(Some(&self.replica)));
        let has_callers = callers.end_turn(|| cx.now());
        let has_writers = self.replication.batcher.end_turn(self.replica.has_unsent_entries(), || cx.now());
        if is_unblocked || has_callers || has_writers {
            cx.then(yield_once(), |server, cx, ()| {
                server.common.machine.callers.batcher.on_callers_ran();
                if let Some(member) = server.phase.member_mut() {
                    member.replication.batcher.on_callers_ran();
                }
                server.advance(cx);
            });
        }
    }
}

impl Common {
    /// If the commands of this node are not due, this arranges for a turn when they are.
    fn are_commands_due(&mut self, sendable: Sendable, now: Duration, cx: &Cx) -> bool {
        let due = self.machine.callers.next_batch(sendable, now);
        if let Due::AtOrWith(_, calls) = due {
            let node = cx.handle();
            // The turn serves all callers, so it does not belong to the trace of the last one.
            self.machine
                .callers
                .wake_at(calls, move || devts::traces::untraced(|| node.post(on_batch_timer)));
        }
        self.batch_timer.is_due(due, cx)
    }
}

fn forward(leader: NodeId, commands: CommandBatch, batch: Batch, cx: &Cx) {
    let node = cx.handle();
    let timeout = TIMEOUT + commands.values.iter().map(|value| extra_time(value.len())).sum::<Duration>();
    let sent_at = cx.now();
    let after = batch.after;
    let response = async move {
        match after {
            Some(after) => node.request(leader, NextBatch { after, batch: commands }).timeout(timeout).await,
            None => node.request(leader, commands).timeout(timeout).await,
        }
    };
    // The callers outlast the member, and need the response to each batch.
    cx.then(response, move |server, cx, response| {
        let now = cx.now();
        server.common.machine.callers.batcher.on_delivered(now - sent_at, now);
        on_batch_response(&mut server.common.machine.callers, batch, response);
        server.advance(cx);
    });
}

/// A tick does not count, because timers also remove data.
fn may_add_data(payload: &[u8], common: &Common) -> bool {
    let command = Envelope::decode(payload).and_then(|envelope| envelope.command);
    command.is_some_and(|command| (common.machine_type.makes_room)(&command) != Some(true))
}

/// Returns the payloads of the log entries. They share one buffer, because they also leave the log together.
fn seal(calls: &[Call], time: Duration) -> Vec<Bytes> {
    let capacity = calls.iter().map(|call| call.request.command.len() + envelope::MAX_OVERHEAD).sum();
    let mut buffer = BytesMut::with_capacity(capacity);
    let payload = |call: &Call| {
        envelope::write(&mut buffer, call.id, time, Some(&call.request.command));
        buffer.split().freeze()
    };
    calls.iter().map(payload).collect()
}

fn on_batch_response(callers: &mut Callers, batch: Batch, response: Result<BatchResponse, RequestError>) {
    let BatchResponse { count, refused, last } = match response {
        Ok(response) => response,
        Err(RequestError::Busy { .. } | RequestError::Full { .. }) => BatchResponse::refused(Refusal::Busy),
        Err(error) if !error.may_have_run() => BatchResponse::refused(Refusal::NotLeader),
        Err(_) => return callers.lost(batch),
    };
    callers.on_batch_response(batch, count, refused.map(StoreError::of), last);
}
