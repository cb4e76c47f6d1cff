//! `Persistence`: what a member writes to its directory, and how much space and time that takes.
//!
//! * At most one write to the [`journal`] runs. Records accumulate meanwhile, and form the next group commit.
//! * A write that finds the disk full is retried until it succeeds, and no other write starts before that.
//! * At most one of the [`checkpoints`] is being written, beside the appends to the journal.
//! * The [retained log](retention) only spares followers a snapshot, so it gives way when the [`volume`] is
//!   short of space.

mod checkpoints;
mod horizon;
mod journal;
mod latency;
pub(super) mod limits;
pub(super) mod polled;
mod retention;
mod scratch;
mod volume;

use crate::raft::replica::Replica;
use crate::storage::journal::SharedJournal;
use crate::storage::retained::RetainedLog;
use crate::support::busy::Busy;
use checkpoints::Checkpoints;
use journal::JournalWrite;
use latency::DiskLatency;
use polled::Polled;
use retention::Retention;
use std::time::Duration;
use volume::Volume;

/// What the journal is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JournalState {
    Idle,
    /// A write is in progress. Further records wait for it.
    Writing,
    /// A write is waiting for free disk space.
    Full,
}

#[derive(Debug)]
pub(super) struct Persistence {
    journal: SharedJournal,
    state: JournalState,
    /// The write that is in progress, or waiting for space.
    write: Polled<JournalWrite>,
    latency: DiskLatency,
    has_joined_store: bool,
    checkpoints: Checkpoints,
    retention: Retention,
    volume: Volume,
    /// Set while commands are being moved to a scratch file.
    spilling: Busy,
}

impl Persistence {
    /// `retained` has the files of a disk that was reopened, and is `None` for one that was blank.
    pub(super) fn new(
        journal: SharedJournal,
        retained: Option<RetainedLog>,
        replica: &Replica,
    ) -> Persistence {
        Persistence {
            journal,
            state: JournalState::Idle,
            write: Polled::default(),
            latency: DiskLatency::default(),
            has_joined_store: retained.is_some(),
            checkpoints: Checkpoints::new(replica),
            retention: Retention::new(retained, replica),
            volume: Volume::default(),
            spilling: Busy::default(),
        }
    }

    /// Returns the journal, for the last write of a member and for the phase that follows it.
    pub(super) fn journal(&self) -> &SharedJournal {
        &self.journal
    }

    pub(super) fn volume(&self) -> &Volume {
        &self.volume
    }

    /// Returns whether the disk has persisted which store it belongs to.
    pub(super) fn has_joined_store(&self) -> bool {
        self.has_joined_store
    }

    /// Returns whether no write to the journal is in progress or waiting for space.
    pub(super) fn is_idle(&self) -> bool {
        self.state == JournalState::Idle
    }

    /// Returns whether a write to the journal or a checkpoint has yet to complete.
    pub(super) fn has_pending_write(&self) -> bool {
        !self.is_idle() || self.checkpoints.is_writing()
    }

    /// Returns whether a write is waiting for free space.
    pub(super) fn is_full(&self) -> bool {
        self.state == JournalState::Full
    }

    /// Returns whether the current write is taking so long that the disk may be hung.
    pub(super) fn may_hang(&self, now: Duration) -> bool {
        self.state == JournalState::Writing && self.latency.may_hang(now)
    }

    /// Returns for how long the current write had lasted at the last tick.
    pub(super) fn current_write(&self) -> Duration {
        if self.state == JournalState::Writing { self.latency.elapsed() } else { Duration::ZERO }
    }

    /// Returns the extra time that an election needs for its fsyncs.
    pub(super) fn vote_delay(&self) -> Duration {
        self.latency.vote_delay()
    }

    pub(super) fn on_tick(&mut self, now: Duration) {
        self.latency.observe(now);
    }

    /// Returns whether a follower should respond to its leader before the current write ends. If so,
    /// schedules the next response.
    pub(super) fn is_response_due(&mut self, now: Duration) -> bool {
        self.state == JournalState::Writing && self.latency.is_response_due(now)
    }
}
