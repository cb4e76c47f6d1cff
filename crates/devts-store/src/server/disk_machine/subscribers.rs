//! Starts the subscribers of a disk machine between two of its batches.
//!
//! The closure of a subscriber opens a read transaction, which must contain exactly the commands whose events
//! it does not get. So it runs as a job of the machine. Such jobs are short and alternate with the batches,
//! so that no number of new subscribers keeps the commands waiting.

use super::Worker;
use crate::machine::events::announcer::Announcer;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::gaps;
use devts::Cluster;
use futures_channel::oneshot::Sender;
use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

/// A job starts no further subscriber after this time.
const SLICE: Duration = Duration::from_millis(2);

/// The closure of a subscriber, and the channel for its result.
pub(crate) trait Start: Send {
    fn run(self: Box<Self>);
    fn is_cancelled(&self) -> bool;
}

impl<T: Send, F: FnOnce() -> T + Send> Start for (F, Sender<T>) {
    fn run(self: Box<Self>) {
        let (closure, caller) = *self;
        if !caller.is_canceled() {
            _ = caller.send(closure());
        }
    }

    fn is_cancelled(&self) -> bool {
        self.1.is_canceled()
    }
}

#[derive(Default)]
pub(super) struct Starts {
    /// Each has a caller that waits, apart from those that have given up since the last tick.
    waiting: VecDeque<Box<dyn Start>>,
    /// Whether subscribers have been started since the last batch.
    pub(super) is_batch_next: bool,
}

impl Starts {
    pub(super) fn prune(&mut self) {
        self.waiting.retain(|start| !start.is_cancelled());
    }
}

impl fmt::Debug for Starts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Starts").field("waiting", &self.waiting.len()).finish_non_exhaustive()
    }
}

impl Worker {
    /// Returns the index that follows a restored backup, until the machine has applied the backup's commands.
    ///
    /// A backup can have commands that its files do not include yet. Subscribers may have got their events
    /// before the restore, so the gap is reported only after them.
    pub(super) fn end_of_pending_backup(&self, replica: &Replica, announcer: &Announcer) -> Option<u64> {
        if announcer.has_history() {
            return None;
        }
        let next = self.backlog.first()?.index;
        gaps::of(replica.map()).last().map(|gap| gap.start).filter(|end| next < *end)
    }

    /// A barrier has preceded each start, but a restore or a snapshot may have replaced the files since then.
    pub(super) fn should_start_subscribers(&self, announcer: &Announcer) -> bool {
        let is_their_turn = !self.starts.is_batch_next || self.backlog.first().is_none();
        !self.starts.waiting.is_empty()
            && is_their_turn
            && self.is_verified
            && announcer.continues_after(self.files.applied.index)
    }

    pub(super) fn start_subscribers(&mut self, cx: &Cx) {
        self.starts.is_batch_next = true;
        let mut waiting = std::mem::take(&mut self.starts.waiting);
        let node = Cluster::clone(cx);
        let run = move |_: &mut _| {
            let end = node.now() + SLICE;
            while let Some(start) = waiting.pop_front() {
                start.run();
                if node.now() >= end {
                    break;
                }
            }
            Ok(waiting)
        };
        self.jobs.run(cx, run, |server, _, mut remaining: VecDeque<_>| {
            let starts = &mut server.common.host.worker().starts;
            remaining.append(&mut starts.waiting);
            starts.waiting = remaining;
        });
    }
}

impl Server {
    pub(crate) fn on_subscriber(&mut self, start: Box<dyn Start>, cx: &mut Cx) {
        let worker = self.common.host.worker();
        worker.starts.waiting.push_back(start);
        if worker.jobs.is_idle() {
            self.advance(cx);
        }
    }
}
