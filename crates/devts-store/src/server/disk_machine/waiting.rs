//! The node's side of the tasks that [wait](crate::disk_machine::waiters) for a disk machine.

use super::Worker;
use crate::disk_machine::waiters::{Wait, Waiters};
use crate::error::StoreError;
use crate::error::invalid::UNDONE;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::gaps;
use std::ops::{Deref, Range, RangeInclusive};
use std::sync::Arc;

/// The index of a disk machine's last command, for a caller that needs it to reach a certain one.
pub(crate) enum Reached {
    Now(Result<u64, StoreError>),
    Later(Wait),
}

/// Fails the waits when it is dropped, because a node that has failed runs no last turn.
#[derive(Debug, Default)]
pub(super) struct OwnedWaiters(pub(super) Arc<Waiters>);

impl Deref for OwnedWaiters {
    type Target = Arc<Waiters>;

    fn deref(&self) -> &Arc<Waiters> {
        &self.0
    }
}

impl Drop for OwnedWaiters {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Worker {
    /// Returns whether a caller waits for a command in the backlog.
    pub(super) fn is_backlog_awaited(&self) -> bool {
        self.backlog.last().is_some_and(|last| self.waiters.first().is_some_and(|first| first <= last.index))
    }

    /// Returns whether a caller waits while the machine is idle, although it has commands to apply.
    pub(in crate::server) fn holds_back_awaited_commands(&self) -> bool {
        self.jobs.is_idle() && self.is_backlog_awaited()
    }

    pub(in crate::server) fn fail_waiters(&self, error: &StoreError) {
        self.waiters.fail_all(error);
    }

    /// Wakes the callers whose command the machine has applied, and fails those that wait in vain.
    pub(super) fn wake_waiters(&self, member: &Member) {
        let Some(first) = self.waiters.first() else { return };
        if member.known.has_yielded_for_good() {
            return self.waiters.fail_all(&StoreError::NoMajority);
        }
        let undone = gaps::of(member.replica.map()).map(successors);
        let applied = self.files.applied.index;
        if first <= applied && self.has_verified_files(&member.replica) {
            // A task can start to wait at any moment, so failing the undone cursors first would not suffice.
            let is_undone = |index| undone.clone().any(|indexes| indexes.contains(&index));
            self.waiters
                .complete(0..=applied, |index| if is_undone(index) { Err(UNDONE) } else { Ok(applied) });
        }
        for indexes in undone.filter(|indexes| first <= *indexes.end()) {
            self.waiters.complete(indexes, |_| Err(UNDONE));
        }
    }
}

/// Returns the indexes that the callers wait for whose cursor is in this gap.
fn successors(gap: Range<u64>) -> RangeInclusive<u64> {
    gap.start.saturating_add(1)..=gap.end
}

impl Server {
    /// The turn that follows a wait for an index that no other task was waiting for.
    pub(crate) fn on_waiters(&mut self, cx: &mut Cx) {
        let worker = self.common.host.worker();
        worker.waiters.begin_review();
        match self.phase.member() {
            Some(member) => worker.wake_waiters(member),
            None if self.phase.known().has_yielded_for_good() => {
                worker.waiters.fail_all(&StoreError::NoMajority)
            }
            None => {}
        }
        if worker.holds_back_awaited_commands() {
            self.advance(cx); // a follower may be gathering the commands
        }
    }

    /// Yields the index of the disk machine's last command, once that includes all that the replica has.
    pub(crate) fn wait_for_last_command(&mut self) -> Reached {
        let worker = self.common.host.worker();
        let replica = self.phase.replica();
        let index = replica.map_or(0, |replica| replica.map().machine.last());
        let has_command = |replica| worker.has_verified_files(replica) && worker.files_cover(replica, index);
        if self.phase.known().has_yielded_for_good() {
            Reached::Now(Err(StoreError::NoMajority))
        } else if replica.is_some_and(has_command) {
            Reached::Now(Ok(worker.files.applied.index))
        } else {
            Reached::Later(worker.waiters.wait_reviewed(index))
        }
    }
}
