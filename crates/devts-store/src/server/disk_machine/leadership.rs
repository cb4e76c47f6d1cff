//! Whether the state of a disk machine lets its node lead. See
//! [`abdication`](crate::server::leadership::abdication).

use super::Worker;
use crate::raft::replica::Replica;
use crate::server::member::Member;
use std::time::Duration;

/// How long a failed snapshot counts. If the snapshots of all nodes fail, this limits the rate of elections.
const FAILURE_MEMORY: Duration = Duration::from_secs(300);

/// The times at which the last three snapshots have failed, oldest first.
#[derive(Debug, Default)]
pub(super) struct SnapshotFailures([Option<Duration>; 3]);

impl SnapshotFailures {
    fn record(&mut self, now: Duration) {
        self.0[0] = Some(now);
        self.0.rotate_left(1);
    }

    fn are_repeated(&self, now: Duration) -> bool {
        self.0[0].is_some_and(|oldest| now < oldest + FAILURE_MEMORY)
    }
}

impl Worker {
    pub(in crate::server) fn on_failed_snapshot(&mut self, now: Duration) {
        self.snapshot_failures.record(now);
    }

    pub(in crate::server) fn is_broken(&self, replica: &Replica, now: Duration) -> bool {
        self.problem(Some(replica)).is_some() || self.snapshot_failures.are_repeated(now)
    }

    pub(in crate::server) fn can_take_over(&self, member: &Member, now: Duration) -> bool {
        !self.is_broken(&member.replica, now) && self.delay(Some(member), now).is_none()
    }
}
