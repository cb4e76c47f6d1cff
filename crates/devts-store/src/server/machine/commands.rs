//! Forwards commands: the caller's node sends them in batches, and the leader appends them to the Raft log.

use crate::error::StoreError;
use crate::machine::callers::Batch;
use crate::raft::message::Refusal;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::proposal::{Command, Proposal};
use bytes::Bytes;
use devts::errors::RequestError;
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
    pub(crate) fn append_batch_from(&mut self, sender: NodeId, commands: CommandBatch) -> BatchResponse {
        let disk = self.members.disk(sender);
        if self.replica.as_ref().zip(disk).is_some_and(|(replica, disk)| replica.is_far_behind(disk)) {
            return BatchResponse::refused(Refusal::NotLeader);
        }
        self.append_batch(commands)
    }

    /// Appends commands to the log. If the term has changed, they are appended but have no effect (see
    /// [`Command::term`]).
    fn append_batch(&mut self, CommandBatch { term, values }: CommandBatch) -> BatchResponse {
        let mut response = BatchResponse { count: 0, refused: None, last: None };
        for payload in values {
            let command = Proposal::Command(Command { term, payload });
            response.refused = self.refusal(Some(&command));
            if response.refused.is_some() {
                break;
            }
            self.append(command, None);
            response.count += 1;
        }
        let leader = self.replica.as_ref().filter(|replica| replica.is_leader() && replica.term() == term);
        BatchResponse { last: leader.map(|replica| replica.last().index), ..response }
    }

    /// Sends the queued commands to the leader, unless a batch is already in flight.
    pub(crate) fn send_commands(&mut self, cx: &mut Cx) {
        while let Some((leader, term)) = self.leader(cx.id()).zip(self.replica.as_ref().map(Replica::term))
            && let Some((batch, values)) = self.machine.callers().next(term)
        {
            let commands = CommandBatch { term, values };
            if leader == cx.id() {
                let response = self.append_batch(commands);
                self.on_batch_response(batch, Ok(response));
                continue;
            }
            let node = cx.handle();
            cx.then(
                async move { node.request(leader, commands).timeout(TIMEOUT).await },
                |server, cx, response| {
                    server.on_batch_response(batch, response);
                    server.advance(cx);
                },
            );
        }
    }

    fn on_batch_response(&mut self, batch: Batch, response: Result<BatchResponse, RequestError>) {
        let BatchResponse { count, refused, last } = match response {
            Ok(response) => response,
            Err(RequestError::Busy { .. } | RequestError::Full { .. }) => {
                BatchResponse::refused(Refusal::Busy)
            }
            Err(error) if !error.may_have_run() => BatchResponse::refused(Refusal::NotLeader),
            Err(_) => return self.machine.callers().lost(batch),
        };
        self.machine.callers().on_batch_response(batch, count, refused.map(StoreError::of), last);
    }
}
