//! Passes committed commands to a disk machine, syncs it, and wakes the callers that wait for it.

use super::Worker;
use crate::disk_machine::backlog::Backlog;
use crate::disk_machine::engine::{Engine, Postponed};
use crate::error::StoreError;
use crate::raft::replica::{Applied, Effect, Replica};
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::encoded::BaseState;
use crate::storage::record::Position;
use crate::support::logging::log_line;
use futures_channel::oneshot::{Receiver, channel};
use log::Level;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::disk_machine::applying";

/// The machine is synced after this time, which bounds the work of a restart.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// It is also synced after commands of this size, because they stay in memory until then.
const SYNC_BYTES: usize = 8 << 20;
/// The delay before a batch is retried on a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);

impl Worker {
    /// Queues an entry that the replica has applied, if it is a command.
    pub(in crate::server) fn enqueue(&mut self, applied: &Applied, now: Duration) {
        if let Effect::Command(payload) = &applied.effect {
            self.backlog.push(applied.position, payload.clone(), now);
        }
    }

    /// Called when the disk was replaced. The indexes that callers wait for belong to the previous history.
    pub(in crate::server) fn forget_history(&mut self) {
        self.is_verified = false;
        for waiter in std::mem::take(&mut self.waiters).into_values().flatten() {
            _ = waiter
                .send(Err(StoreError::Invalid { text: "the store is being restored, and gets another id" }));
        }
    }
}

impl Server {
    /// Starts over with the commands in a map that was read from the disk or from a snapshot.
    pub(in crate::server) fn rebuild_backlog(&mut self, now: Duration) {
        let Some(replica) = self.replica.as_ref().filter(|_| self.machine_type.is_on_disk()) else { return };
        self.worker.backlog = Backlog::default();
        for command in replica.map().machine.commands() {
            let (index, payload) = command.expect("the commands of a disk machine are in memory");
            // The map has no terms. One that is too low only delays the resending of lost commands.
            self.worker.backlog.push(Position { term: 0, index }, payload, now);
        }
    }

    /// Returns a position up to which the state machine has applied all commands.
    pub(in crate::server) fn machine_applied_at(&self) -> Position {
        match self.worker.backlog.first() {
            Some(next) => Position { index: next.index - 1, ..next },
            None => self.replica.as_ref().map(Replica::applied_at).unwrap_or_default(),
        }
    }

    /// Yields the index of the disk machine's last command, once that is at least `index`.
    pub(crate) fn wait_for_command(&mut self, index: u64) -> Receiver<Result<u64, StoreError>> {
        let (sender, receiver) = channel();
        if self.has_verified_files() && self.files_cover(index) {
            _ = sender.send(Ok(self.worker.files.applied.index));
        } else {
            self.worker.waiters.entry(index).or_default().push(sender);
        }
        receiver
    }

    /// Acts on the progress of the disk machine, and gives it more work if it is idle.
    pub(in crate::server) fn advance_disk_machine(&mut self, cx: &mut Cx) {
        self.verify_files(cx);
        if !self.has_machine_files() {
            return;
        }
        self.forget_synced_commands();
        let worker = &mut self.worker;
        let applied = worker.files.applied;
        worker.backlog.remove_until(applied.index);
        while worker.is_verified
            && let Some(due) = worker.waiters.first_entry().filter(|first| *first.key() <= applied.index)
        {
            due.remove().into_iter().for_each(|waiter| _ = waiter.send(Ok(applied.index)));
        }
        self.machine.set_time(applied.time);
        if !worker.jobs.is_idle()
            || worker.full_disk_retry.is_some_and(|full_disk_retry| cx.now() < full_disk_retry)
        {
            return;
        }
        // A failed sync would stop the node, so none is attempted on a disk that is known to be full.
        let may_sync = worker.files.synced != applied && worker.full_disk_retry.is_none();
        if may_sync && (cx.now() >= worker.next_sync || worker.unsynced_bytes >= SYNC_BYTES) {
            self.run_job(cx, Engine::sync, |server, cx, ()| {
                server.worker.unsynced_bytes = 0;
                server.worker.next_sync = cx.now() + SYNC_INTERVAL;
            });
        } else if worker.backlog.first().is_some() {
            self.apply_batch(cx);
        } else {
            worker.full_disk_retry = None; // a snapshot may have replaced the commands that did not fit
        }
    }

    fn forget_synced_commands(&mut self) {
        let Some((founder, replica)) = self.founder().zip(self.replica.as_mut()) else { return };
        let synced = self.worker.files.synced;
        let encoded = &replica.map().machine;
        let index = synced.index.min(encoded.last());
        if synced.founder == Some(founder) && index > encoded.base().index {
            replica.replace_base(BaseState { index, ..encoded.base().clone() });
        }
    }

    fn apply_batch(&mut self, cx: &mut Cx) {
        let batch = self.worker.backlog.batch();
        let bytes: usize = batch.iter().map(|(_, payload)| payload.len()).sum();
        let apply = |engine: &mut Engine| engine.apply(batch);
        self.run_job(cx, apply, move |server, cx, applied| match applied {
            Ok(replies) => {
                server.worker.full_disk_retry = None;
                server.worker.unsynced_bytes += bytes;
                replies.into_iter().for_each(|(id, reply)| server.machine.callers().end(id, Ok(reply)));
            }
            Err(Postponed(why)) => {
                if server.worker.full_disk_retry.replace(cx.now() + FULL_RETRY).is_none() {
                    let text = format!("the state machine's disk is full, waiting for free space: {why}");
                    log_line(cx, Level::Error, LOG_TARGET, text);
                }
                server.give_up_retained_log(why, cx);
            }
        });
    }
}
