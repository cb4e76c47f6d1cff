//! `RemoteWrites`: the writes of remote clients that wait for capacity in the outgoing buffer.

use super::operation::Operation;
use devts::NodeId;
use devts::handlers::Reply;
use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct RemoteWrite {
    pub(super) client: NodeId,
    pub(super) operation: Operation,
    pub(super) reply: Reply<bool>,
}

/// Each client has a queue of its own, which `Config::engine.requests` bounds. The queues are served
/// round-robin, so that an import does not hold up the other clients.
#[derive(Debug, Default)]
pub(super) struct RemoteWrites {
    /// In the order in which they are due. Invariant: no queue is empty.
    queues: VecDeque<VecDeque<RemoteWrite>>,
}

impl RemoteWrites {
    /// Returns the number of clients that have a write here.
    pub(super) fn clients(&self) -> usize {
        self.queues.len()
    }

    pub(super) fn push(&mut self, write: RemoteWrite) {
        match self.queues.iter_mut().find(|queue| queue[0].client == write.client) {
            Some(queue) => queue.push_back(write),
            None => self.queues.push_back([write].into()),
        }
    }

    /// Removes the oldest write of the client that is due, and moves on to the next client.
    pub(super) fn pop(&mut self) -> Option<RemoteWrite> {
        let mut queue = self.queues.pop_front()?;
        let write = queue.pop_front();
        self.queues.extend((!queue.is_empty()).then_some(queue));
        write
    }

    /// Undoes the last [`pop`](RemoteWrites::pop).
    pub(super) fn put_back(&mut self, write: RemoteWrite) {
        let has_more = self.queues.back().is_some_and(|queue| queue[0].client == write.client);
        let mut queue = has_more.then(|| self.queues.pop_back()).flatten().unwrap_or_default();
        queue.push_front(write);
        self.queues.push_front(queue);
    }

    /// Drops the writes whose callers no longer wait, which frees their request slots.
    pub(super) fn drop_abandoned(&mut self) {
        self.queues.retain_mut(|queue| {
            queue.retain(|write| write.reply.is_awaited());
            !queue.is_empty()
        });
    }
}
