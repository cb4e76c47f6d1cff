//! [`Waiting`], the operations that wait for their buckets, in the order of arrival and of their deadlines.

use super::events::{BucketId, Check, Operation, Outcome};
use devts::handlers::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Numbers the waiting operations from 1, in the order of their arrival. A ticket is never reused.
pub(super) type Ticket = u64;

/// An operation that has not been decided yet.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) bucket: Check,
    pub(super) id: BucketId,
    pub(super) operation: Operation,
    /// When the operation stops waiting for other hubs.
    pub(super) deadline: Duration,
    pub(super) reply: Reply<Outcome>,
}

#[derive(Debug, Default)]
pub(super) struct Waiting {
    queue: BTreeMap<Ticket, Pending>,
    /// Invariant: it contains exactly the deadline and the ticket of each operation in `queue`.
    deadlines: BTreeSet<(Duration, Ticket)>,
    last_ticket: Ticket,
    /// The epoch of the roster in which this hub owns the keys of the operations.
    pub(super) epoch: u64,
    /// When the earliest timer for the deadlines fires.
    pub(super) alarm: Option<Duration>,
    /// The operations that were decided because they could wait no longer.
    pub(super) unconfirmed: u64,
}

impl Waiting {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn push(&mut self, pending: Pending) {
        self.last_ticket += 1;
        self.deadlines.insert((pending.deadline, self.last_ticket));
        self.queue.insert(self.last_ticket, pending);
    }

    /// Lists the operations that have arrived after `ticket`.
    pub(super) fn after(&self, ticket: Ticket) -> impl Iterator<Item = (Ticket, BucketId)> {
        self.queue.range(ticket + 1..).map(|(ticket, pending)| (*ticket, pending.id))
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Removes the oldest operation, unless it has arrived after `last`.
    pub(super) fn pop_until(&mut self, last: Ticket) -> Option<Pending> {
        self.remove(self.queue.keys().next().copied().filter(|ticket| *ticket <= last)?)
    }

    pub(super) fn pop_expired(&mut self, now: Duration) -> Option<Pending> {
        self.remove(self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?.1)
    }

    /// Drops the operations whose callers no longer wait, which frees their request slots.
    pub(super) fn drop_abandoned(&mut self) {
        self.queue.retain(|_, pending| pending.reply.is_awaited());
        self.deadlines.retain(|(_, ticket)| self.queue.contains_key(ticket));
    }

    pub(super) fn take_all(&mut self) -> Vec<Pending> {
        self.deadlines.clear();
        std::mem::take(&mut self.queue).into_values().collect()
    }

    fn remove(&mut self, ticket: Ticket) -> Option<Pending> {
        let pending = self.queue.remove(&ticket)?;
        self.deadlines.remove(&(pending.deadline, ticket));
        Some(pending)
    }
}
