//! Writes checkpoints ahead of time, to keep the journal small while its volume is near the reserve.

use crate::raft::replica::Replica;
use crate::rules::space::is_checkpoint_worthwhile;
use crate::server::member::Member;
use std::time::Duration;

/// How long no early checkpoint follows a failed one.
const PAUSE: Duration = Duration::from_secs(10);

/// Tracks the size of the journal, which says how much space a checkpoint would free up.
#[derive(Debug)]
pub(in crate::server) struct EarlyCheckpoints {
    /// The size of the last checkpoint. After a failed one, this includes the records before it.
    checkpoint_len: usize,
    /// The size of the journal that the checkpoint in progress replaces.
    replaced_len: usize,
    /// Set after a failed checkpoint, which may have filled the volume for a moment.
    paused_until: Option<Duration>,
}

impl EarlyCheckpoints {
    pub(in crate::server) fn new(replica: &Replica) -> EarlyCheckpoints {
        EarlyCheckpoints { checkpoint_len: replica.map().stored_len(), replaced_len: 0, paused_until: None }
    }

    fn journal_len(&self, replica: &Replica) -> usize {
        self.checkpoint_len.saturating_add(replica.bytes_since_checkpoint())
    }

    pub(in crate::server) fn on_checkpoint_started(&mut self, replica: &Replica) {
        self.replaced_len = self.journal_len(replica);
        self.checkpoint_len = replica.map().stored_len();
    }

    pub(in crate::server) fn on_checkpoint_failed(&mut self, now: Duration) {
        self.checkpoint_len = self.replaced_len;
        self.paused_until = Some(now + PAUSE);
    }

    pub(in crate::server) fn end_pause_if_due(&mut self, now: Duration) {
        self.paused_until.take_if(|until| now >= *until);
    }
}

impl Member {
    pub(in crate::server) fn needs_early_checkpoint(&self) -> bool {
        let Member { early_checkpoints, replica, .. } = self;
        let is_worthwhile = |budget| {
            is_checkpoint_worthwhile(
                budget,
                early_checkpoints.journal_len(replica),
                replica.map().stored_len(),
            )
        };
        !self.writes_checkpoint
            && early_checkpoints.paused_until.is_none()
            && self.volume.budget().is_some_and(is_worthwhile)
    }
}
