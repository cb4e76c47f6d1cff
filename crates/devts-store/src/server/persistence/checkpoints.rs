//! Decides when the journal gets a checkpoint, and writes it.
//!
//! A checkpoint is due once the journal is large. While the volume is near its reserve, an *early* one keeps
//! the journal small.

use super::limits::Limits;
use super::volume::Volume;
use crate::raft::replica::Replica;
use crate::rules::space::is_checkpoint_worthwhile;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::journal::StartedCheckpoint;
use crate::support::logging::warn_throttled;
use devts::rt::is_full;
use devts::toolkit::unblock_disk;
use std::io;
use std::time::Duration;

/// A checkpoint delays commits by several fsyncs, however small the state is. So for this long after one, the
/// journal may grow to a higher [limit](Limits). That adds at most the commands of one rest to the work of a
/// restart.
const REST: Duration = Duration::from_secs(1);
/// How long no early checkpoint follows a failed one.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Checkpoints {
    is_writing: bool,
    /// The size of the last checkpoint. After a failed one, this includes the records before it.
    checkpoint_len: usize,
    /// The size of the journal that the checkpoint in progress replaces.
    replaced_len: usize,
    /// The end of the rest after the last checkpoint.
    rests_until: Duration,
    /// Set after a failed checkpoint, which may have filled the volume for a moment.
    paused_until: Option<Duration>,
}

impl Checkpoints {
    pub(super) fn new(replica: &Replica) -> Checkpoints {
        Checkpoints {
            is_writing: false,
            checkpoint_len: replica.map().stored_len(),
            replaced_len: 0,
            rests_until: Duration::ZERO,
            paused_until: None,
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.is_writing
    }

    fn journal_len(&self, replica: &Replica) -> usize {
        self.checkpoint_len.saturating_add(replica.bytes_since_checkpoint())
    }

    pub(super) fn is_needed_early(&self, volume: &Volume, replica: &Replica) -> bool {
        let is_worthwhile =
            |budget| is_checkpoint_worthwhile(budget, self.journal_len(replica), replica.map().stored_len());
        !self.is_writing && self.paused_until.is_none() && volume.budget().is_some_and(is_worthwhile)
    }

    pub(super) fn is_due(&self, limits: &Limits, volume: &Volume, replica: &Replica, cx: &Cx) -> bool {
        let exceeds = |limit| replica.needs_checkpoint(limit);
        let has_rested = || cx.now() >= self.rests_until;
        let is_large = exceeds(limits.journal) && (exceeds(limits.journal_while_resting) || has_rested());
        self.is_needed_early(volume, replica) || (is_large && !self.is_writing)
    }

    /// Records that a checkpoint follows the write which has just started.
    pub(super) fn begin(&mut self, replica: &Replica) {
        self.replaced_len = self.journal_len(replica);
        self.checkpoint_len = replica.map().stored_len();
    }

    fn finish(&mut self, has_succeeded: bool, now: Duration) {
        self.is_writing = false;
        if has_succeeded {
            self.rests_until = now + REST;
        } else {
            self.checkpoint_len = self.replaced_len;
            self.paused_until = Some(now + PAUSE);
        }
    }

    pub(super) fn end_pause_if_due(&mut self, now: Duration) {
        self.paused_until.take_if(|until| now >= *until);
    }
}

impl Member {
    /// Writes a checkpoint concurrently with further appends, so that it does not hold up the leader's
    /// heartbeats on a slow disk.
    pub(super) fn write_checkpoint(&mut self, (checkpoint, state): StartedCheckpoint, cx: &Cx) {
        self.persistence.checkpoints.is_writing = true;
        let stored = unblock_disk(cx, move || checkpoint.store_pieces(&state.to_blobs()));
        self.then(cx, stored, |member, common, cx, stored| {
            member.on_checkpoint_written(stored, common, cx);
            Ok(())
        });
    }

    fn on_checkpoint_written(&mut self, stored: io::Result<()>, common: &Common, cx: &Cx) {
        self.persistence.checkpoints.finish(stored.is_ok(), cx.now());
        let Err(error) = stored else { return self.persistence.retention.on_checkpoint(cx.now()) };
        let text = format!("cannot write a checkpoint, so the store's journal keeps growing: {error}");
        warn_throttled(cx, "checkpoint", text);
        if is_full(&error) {
            common.machine.scratch.on_disk_full();
            self.give_up_retained_log(error, common, cx);
        }
    }
}
