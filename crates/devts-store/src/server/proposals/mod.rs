//! `Proposals`: how [`writes`], [`commands`] and the ticks of [`timers`] get into the Raft log.
//!
//! A node sends the commands of its callers once they pass [`admission`]. The leader appends them, and
//! keeps these invariants:
//!
//! * A write or a command of a caller counts against its sender's share until its entry is applied or
//!   replaced, or a full disk makes the leader abandon it. A write gets at most one response.
//! * A batch that was sent ahead is appended only directly after the previous batch of its sender, so the
//!   commands of a node keep their order.
//! * At most one batch of ticks is in the log unapplied.

mod admission;
pub(crate) mod commands;
mod confirmation;
mod timers;
pub(super) mod upgrades;
mod writes;

use crate::raft::replica::Applied;
use crate::storage::record::Position;
use crate::waiters::writers::Writers;
use commands::BatchResponse;
use devts::NodeId;
use devts::handlers::Reply;
use devts_proto::sorted::SortedMap;
use timers::Ticker;

#[derive(Debug, Default)]
pub(super) struct Proposals {
    writers: Writers,
    /// The term and the id of the last command of each peer, if its whole batch was appended.
    last_forwarded: SortedMap<NodeId, (u64, u64)>,
    /// The responses to forwarded batches. They wait until the entries are sent, so that both share a packet.
    /// Each sender limits its batches in flight.
    responses: Vec<(Reply<BatchResponse>, BatchResponse)>,
    ticker: Ticker,
}

impl Proposals {
    /// Returns the number of writes that wait for their outcome.
    pub(super) fn waiting_writes(&self) -> usize {
        self.writers.len()
    }

    pub(super) fn on_tick(&mut self) {
        self.writers.tick();
    }

    /// See [`Writers::respond`].
    pub(super) fn on_applied(&mut self, applied: &Applied) -> Option<NodeId> {
        self.writers.respond(applied)
    }

    pub(super) fn respond_to_batches(&mut self) {
        self.responses.drain(..).for_each(|(reply, response)| reply.send(response));
    }

    /// Drops the writes up to the end of a snapshot, whose outcome this node cannot know.
    pub(super) fn on_snapshot(&mut self, end: Position) {
        self.writers.forget(end);
    }

    /// Drops the replies of all pending writes, which leaves their outcome unknown.
    pub(super) fn abandon_writes(&mut self) {
        self.writers = Writers::default();
    }

    pub(super) fn on_peer_gone(&mut self, node: NodeId) {
        self.last_forwarded.remove(&node);
    }
}
