//! Forwards commands: the caller's node sends them in batches, and the leader appends them to the Raft log.

use crate::error::StoreError;
use crate::machine::callers::Batch;
use crate::machine::running::RunningMachine;
use crate::raft::message::Refusal;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::proposal::{Command, Proposal};
use bytes::Bytes;
use devts::Event;
use devts::errors::RequestError;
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

/// The leader's immediate response to a batch. It does not wait for the commit, because the sender learns the
/// outcome by applying the log.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BatchResponse {
    /// How many commands from the start of the batch were appended.
    count: usize,
    /// Why the remaining commands were refused.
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
    pub(crate) fn on_commands(&mut self, commands: CommandBatch, cx: &mut Cx) -> BatchResponse {
        let sender = self.phase.known().members.disk(cx.from());
        let response = match self.phase.member_mut() {
            Some(member) if !sender.is_some_and(|disk| member.replica.is_far_behind(disk)) => {
                member.append_batch(commands, &self.common)
            }
            _ => BatchResponse::refused(Refusal::NotLeader),
        };
        self.advance(cx);
        response
    }
}

impl Member {
    /// Appends commands to the log. If the term has changed, they are appended but have no effect (see
    /// [`Command::term`]).
    fn append_batch(
        &mut self,
        CommandBatch { term, values }: CommandBatch,
        common: &Common,
    ) -> BatchResponse {
        let mut response = BatchResponse { count: 0, refused: None, last: None };
        for payload in values {
            response.refused = self.append(Proposal::Command(Command { term, payload }), None, common).err();
            if response.refused.is_some() {
                break;
            }
            response.count += 1;
        }
        let replica = &self.replica;
        let is_leader = replica.is_leader() && replica.term() == term;
        BatchResponse { last: is_leader.then(|| replica.last().index), ..response }
    }

    /// Sends the queued commands to the leader, unless a batch is already in flight.
    pub(in crate::server) fn send_commands(&mut self, common: &mut Common, cx: &Cx) {
        let term = self.replica.term();
        while let Some(leader) = self.leader(cx.id())
            && let Some((batch, values)) = common.machine.callers().next(term)
        {
            let commands = CommandBatch { term, values };
            if leader == cx.id() {
                let response = self.append_batch(commands, common);
                on_batch_response(&mut common.machine, batch, Ok(response));
                continue;
            }
            let node = cx.handle();
            let response = async move { node.request(leader, commands).timeout(TIMEOUT).await };
            // The callers outlast this member, and send no further batch of this term without the response.
            cx.then(response, |server, cx, response| {
                on_batch_response(&mut server.common.machine, batch, response);
                server.advance(cx);
            });
        }
    }
}

fn on_batch_response(
    machine: &mut RunningMachine,
    batch: Batch,
    response: Result<BatchResponse, RequestError>,
) {
    let BatchResponse { count, refused, last } = match response {
        Ok(response) => response,
        Err(RequestError::Busy { .. } | RequestError::Full { .. }) => BatchResponse::refused(Refusal::Busy),
        Err(error) if !error.may_have_run() => BatchResponse::refused(Refusal::NotLeader),
        Err(_) => return machine.callers().lost(batch),
    };
    machine.callers().on_batch_response(batch, count, refused.map(StoreError::of), last);
}
