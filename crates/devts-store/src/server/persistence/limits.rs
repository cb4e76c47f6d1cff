//! `Limits`: how large the Raft log may grow in memory, in the journal and in the retained files.

use crate::storage::encoded::EncodedMachine;

/// The size to which the in-memory log is trimmed.
const IN_MEMORY: usize = 4 << 20;
/// The size of the journal at which a disk machine gets a checkpoint. A checkpoint contains the commands that
/// the machine has not synced. While those exceed `FEW_UNSYNCED`, the checkpoint waits for the next sync, or
/// until the journal reaches `LATE_CHECKPOINT`.
const CHECKPOINT: u64 = 16 << 20;
const LATE_CHECKPOINT: u64 = 24 << 20;
const FEW_UNSYNCED: usize = 1 << 20;

/// The bounds of the Raft log, in bytes.
pub(in crate::server) struct Limits {
    /// The minimum size of the journal for a checkpoint.
    pub(super) journal: usize,
    /// Replaces `journal` during the rest after a checkpoint.
    pub(super) journal_while_resting: usize,
    pub(super) memory: usize,
    /// Replaces `memory` for entries that a follower or the retained log still needs.
    pub(super) memory_if_needed: usize,
    /// `None` if a snapshot is no larger than the log in memory.
    pub(super) disk: Option<u64>,
    /// Replaces `disk` for entries that a follower still needs, such as those written during its snapshot.
    pub(super) disk_if_needed: u64,
}

impl Limits {
    /// Returns the limits for a state whose size is unknown, given the `LOG_BYTES` of its machine.
    pub(in crate::server) fn for_log_bytes(machine: &EncodedMachine, log_bytes: u64) -> Limits {
        let journal = if machine.commands_len() > FEW_UNSYNCED { LATE_CHECKPOINT } else { CHECKPOINT };
        let journal = log_bytes.min(journal) as usize;
        Limits {
            journal,
            journal_while_resting: journal,
            memory: log_bytes.min(IN_MEMORY as u64) as usize,
            memory_if_needed: 32 << 20,
            disk: Some(log_bytes),
            disk_if_needed: log_bytes.saturating_mul(16).max(8 << 30),
        }
    }

    /// Returns the limits for a state that is part of the map, and may grow to `max_bytes`.
    pub(in crate::server) fn for_state(machine: &EncodedMachine, max_bytes: usize) -> Limits {
        let snapshot_len = (machine.state_len() + machine.commands_len()) as u64;
        // A snapshot leaves the outcome of a follower's pending commands unknown, so even a small state
        // machine keeps more of its log for a follower that is connected.
        let grace = max_bytes / 4;
        Limits {
            journal: IN_MEMORY,
            journal_while_resting: CHECKPOINT as usize,
            memory: IN_MEMORY,
            memory_if_needed: grace,
            disk: (machine.state_len() > IN_MEMORY).then_some(snapshot_len),
            disk_if_needed: (4 * snapshot_len).max(grace as u64),
        }
    }

    /// Returns the size of the unretained entries at which a file is written.
    pub(super) fn min_file(&self) -> usize {
        self.memory / 2
    }
}
