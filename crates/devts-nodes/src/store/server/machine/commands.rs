//! Forwards commands: the caller's node sends them in batches, and the leader appends them to the Raft log.

use crate::store::error::StoreError;
use crate::store::machine::callers::Batch;
use crate::store::raft::message::Refused;
use crate::store::raft::replica::Replica;
use crate::store::server::Server;
use crate::store::server::context::Cx;
use crate::store::storage::proposal::{Command, Proposal};
use bytes::Bytes;
use devts::{Event, NodeId, RequestError};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a batch waits for the leader's response.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A batch of encoded commands for the leader of `term`.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.commands", reply = Taken)]
pub(crate) struct Commands {
    pub(crate) term: u64,
    pub(crate) values: Vec<Bytes>,
}

/// The leader's immediate response to a batch. It does not wait for the commit, because the sender learns the
/// outcome by applying the log.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Taken {
    /// How many commands from the start of the batch were appended.
    count: usize,
    /// Why the remaining commands were refused.
    refused: Option<Refused>,
    /// The receiver's last log index, if it is the leader of the batch's term.
    last: Option<u64>,
}

impl Taken {
    fn none(refused: Refused) -> Taken {
        Taken { count: 0, refused: Some(refused), last: None }
    }
}

impl Server {
    /// Handles the commands of another node.
    ///
    /// The sender computes the replies by applying the commands itself, which it cannot do if they reach it
    /// inside a snapshot. So a sender that needs a snapshot is refused, and retries until it has caught up.
    pub(crate) fn take_from(&mut self, sender: NodeId, commands: Commands) -> Taken {
        let disk = self.members.disk(sender);
        if self.replica.as_ref().zip(disk).is_some_and(|(replica, disk)| replica.needs_snapshot(disk)) {
            return Taken::none(Refused::NotLeader);
        }
        self.take(commands)
    }

    /// Appends commands to the log. If the term has changed, they are appended but have no effect (see
    /// [`Command::term`]).
    fn take(&mut self, Commands { term, values }: Commands) -> Taken {
        let mut taken = Taken { count: 0, refused: None, last: None };
        for payload in values {
            let command = Proposal::Command(Command { term, payload });
            taken.refused = self.refusal(Some(&command));
            if taken.refused.is_some() {
                break;
            }
            self.append(command, None);
            taken.count += 1;
        }
        let leader = self.replica.as_ref().filter(|replica| replica.is_leader() && replica.term() == term);
        Taken { last: leader.map(|replica| replica.last().index), ..taken }
    }

    /// Sends the queued commands to the leader, unless a batch is already in flight.
    pub(crate) fn send_commands(&mut self, cx: &mut Cx) {
        while let Some((leader, term)) = self.leader(cx.id()).zip(self.replica.as_ref().map(Replica::term))
            && let Some((batch, values)) = self.machine.callers().next(term)
        {
            let commands = Commands { term, values };
            if leader == cx.id() {
                let taken = self.take(commands);
                self.answered(batch, Ok(taken));
                continue;
            }
            let node = cx.handle();
            cx.then(
                async move { node.request(leader, commands).timeout(TIMEOUT).await },
                |server, cx, taken| {
                    server.answered(batch, taken);
                    server.advance(cx);
                },
            );
        }
    }

    fn answered(&mut self, batch: Batch, taken: Result<Taken, RequestError>) {
        let Taken { count, refused, last } = match taken {
            Ok(taken) => taken,
            Err(RequestError::Busy { .. } | RequestError::Full { .. }) => Taken::none(Refused::Busy),
            Err(error) if !error.may_have_run() => Taken::none(Refused::NotLeader),
            Err(_) => return self.machine.callers().lost(batch),
        };
        self.machine.callers().answered(batch, count, refused.map(StoreError::of), last);
    }
}
