//! The state behind the mutex of the [`Log`](super::Log).

use super::deferral::DeferringTurns;
use crate::data::record::{Records, TypeTables};
use crate::sync::oneshot::Sender;
use crate::sync::waiters::Waiters;
use devts_proto::Life;
use devts_proto::claim::TypeEntry;
use devts_proto::sorted::{SortedMap, SortedSet};
use std::collections::VecDeque;
use std::time::Duration;

/// No handler starts while this many bytes are buffered. This limit, the most that one handler can emit and
/// the records whose fsync is deferred together fit into the journal's reserved disk space.
pub(super) const MAX_BUFFERED: usize = 1 << 20;

/// A unit of work for the journal writer.
#[derive(Debug)]
pub(crate) enum Step {
    Records(Vec<u8>),
    /// Starts a checkpoint. The next [`Step::State`] replaces all records before this point.
    Cut,
    State(Vec<u8>),
}

/// What the buffered records need from the journal writer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// Their fsync is deferred, and no task waits for them.
    #[default]
    Background,
    /// Their fsync is deferred, and a task waits until they are written.
    Write,
    Fsync,
}

/// The steps that the journal writer takes at once.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) steps: Vec<Step>,
    /// The sequence number of this node's last event in these steps or earlier ones.
    pub(crate) emitted: u64,
    pub(crate) needs_fsync: bool,
}

/// Determines what happens to the events that the node emits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The node is replaying its journal. A previous process has already emitted these events.
    Replay,
    /// Events are persisted and then sent.
    Open,
    /// The disk is full. The node cannot emit, and events of peers are not recorded. The next checkpoint
    /// covers them.
    Full,
}

/// What dispatch is currently handling. Event handlers run again during replay, so the events that they emit
/// are marked as reactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TurnKind {
    /// Hooks, calls or closures. These are not replayed.
    #[default]
    Other,
    /// Events that this node emitted to all members including itself. They were recorded when they were
    /// emitted.
    OwnEvents,
    /// Events of peers. They are recorded after their handlers have run.
    PeerEvents,
}

/// The records that have not been written yet, and the progress of the journal writer.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    /// This node's incarnation. `None` until it has joined.
    pub(super) me: Option<Life>,
    /// Whether this process has stored a checkpoint.
    pub(super) has_checkpoint: bool,
    pub(super) own_types: Vec<TypeEntry>,
    /// How many of `own_types` have been recorded.
    pub(super) types_written: usize,
    pub(super) types: TypeTables,
    /// How many types of each peer have been recorded since the last checkpoint was started. Types are
    /// recorded lazily, because most peers never emit an event.
    pub(super) peer_types_written: SortedMap<Life, usize>,
    /// The peers whose types are recorded although their events are not.
    pub(super) kept_types: SortedSet<Life>,
    /// For each departed process, how long ago it left the cluster.
    pub(super) ended: Vec<(Life, Duration)>,
    /// The summaries of all origins, which each checkpoint repeats.
    pub(super) summaries: Records,
    pub(super) steps: Vec<Step>,
    /// The records that have not been moved to `steps` yet.
    pub(super) records: Records,
    /// The sequence numbers of this node's last event that has been buffered in `records`, passed on to
    /// `steps`, and made durable, respectively. `durable <= passed <= emitted` always holds.
    pub(super) emitted: u64,
    pub(super) passed: u64,
    pub(super) durable: u64,
    /// The sequence number of this node's last event that is fsynced. `durable` also includes events that are
    /// written, and whose fsync is deferred.
    pub(super) fsynced: u64,
    /// The sequence number of the last event for whose deferred fsync a task waits.
    pub(super) fsync_wanted: u64,
    /// The sequence number of this node's last event whose fsync is not deferred.
    pub(super) undeferred: u64,
    /// The sequence number of the last event that a handler of a peer's event has emitted.
    pub(super) last_reaction: u64,
    /// The last time record in `records`, in milliseconds.
    pub(super) time: Option<u64>,
    /// How many bytes of `records` may wait for their fsync.
    pub(super) deferred_bytes: usize,
    /// The handlers that have deferred the fsync of a peer's event which has not been recorded yet.
    pub(super) deferring_turns: DeferringTurns,
    /// The least urgency for which the journal writer wants to be woken.
    pub(super) awaited: Urgency,
    /// Whether a handler is running and has not suspended yet. Its records are held back, so that the events
    /// it emits are committed together with the event that it is handling.
    pub(super) is_held: bool,
    pub(super) turn_kind: TurnKind,
    /// Whether the running handler, hook or closure has emitted an event to peers only. Such code applies the
    /// event's change to the local state itself.
    pub(super) has_emitted: bool,
    /// The sequence numbers of events that were emitted in reaction to a peer's event that has not been
    /// recorded yet.
    pub(super) reactions: Vec<(u64, u64)>,
    /// The size of the records since the last checkpoint. `state` is the size of that checkpoint.
    pub(super) since_state: usize,
    pub(super) state: usize,
    /// Whether the journal writer has taken steps that are not fsynced yet.
    pub(super) busy: bool,
    /// The number of checkpoints that have been started.
    pub(super) cuts: u64,
    /// The number of checkpoints in progress.
    pub(super) storing: usize,
    pub(super) full: bool,
    /// Whether a checkpoint is needed because the records alone cannot rebuild the state: the disk was full,
    /// or a checkpoint failed or was deferred.
    pub(super) incomplete: bool,
    /// How many batches of handled events were not recorded, because the disk was full or because they came
    /// in a snapshot.
    pub(super) skipped: u64,
    /// The value of `skipped` when the latest checkpoint was started, and when the latest durable checkpoint
    /// was started.
    pub(super) skipped_at_cut: u64,
    pub(super) skipped_in_state: u64,
    pub(super) closed: bool,
    pub(super) waiters: Waiters,
    /// The callers of turns, each with the last event that it waits for. Sorted by that event.
    pub(super) callers: VecDeque<(u64, Sender<bool>)>,
}

impl Buffer {
    pub(super) fn mode(&self) -> Mode {
        match (self.me, self.full) {
            (None, _) => Mode::Replay,
            (_, true) => Mode::Full,
            _ => Mode::Open,
        }
    }

    pub(super) fn buffered(&self) -> usize {
        self.records.bytes.len()
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.buffered() < MAX_BUFFERED
    }

    /// Returns `None` if the journal writer has no work.
    pub(super) fn urgency(&self) -> Option<Urgency> {
        if !self.steps.is_empty() || self.is_fsync_due() {
            Some(Urgency::Fsync)
        } else if self.is_held || self.records.bytes.is_empty() {
            None
        } else if self.buffered() > self.deferred_bytes {
            Some(Urgency::Fsync)
        } else if self.emitted > self.passed || !self.has_capacity() {
            Some(Urgency::Write)
        } else {
            Some(Urgency::Background)
        }
    }

    /// The writer retries on a full disk at its own pace.
    fn is_fsync_due(&self) -> bool {
        self.fsync_wanted > self.fsynced && !self.full
    }

    /// Appends a record. Unless `is_deferred` is set, the next write includes an fsync.
    pub(super) fn append(&mut self, is_deferred: bool, write: impl FnOnce(&mut Records)) {
        let before = self.buffered();
        write(&mut self.records);
        if is_deferred {
            self.deferred_bytes += self.buffered() - before;
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.closed
            || (!self.busy && self.storing == 0 && self.steps.is_empty() && self.records.bytes.is_empty())
    }

    /// Records this node's new event types. The next process needs them to decode the events that follow, and
    /// to know which events this process could handle.
    pub(super) fn write_own_types(&mut self, me: Life) {
        if self.types_written < self.own_types.len() {
            self.records.types(me, self.types_written as u16, &self.own_types[self.types_written..]);
            self.types_written = self.own_types.len();
        }
    }

    /// Records the new event types of `origin`. Must be called before its events are recorded.
    pub(super) fn write_types(&mut self, origin: Life) {
        let types = self.types.get(&origin).map_or(&[][..], Vec::as_slice);
        let written = self.peer_types_written.entry(origin).or_default();
        if *written < types.len() {
            self.records.types(origin, *written as u16, &types[*written..]);
            *written = types.len();
        }
    }

    /// Takes everything that no handler holds back.
    pub(super) fn take_batch(&mut self) -> Batch {
        let needs_fsync = self.urgency() == Some(Urgency::Fsync);
        if !self.is_held {
            self.end_records();
        }
        self.busy |= !self.steps.is_empty();
        Batch { steps: std::mem::take(&mut self.steps), emitted: self.passed, needs_fsync }
    }

    /// Moves the buffered records into a step.
    pub(super) fn end_records(&mut self) {
        (self.passed, self.deferred_bytes) = (self.emitted, 0);
        self.time = None;
        if !self.records.bytes.is_empty() {
            let records = std::mem::take(&mut self.records);
            self.since_state += records.bytes.len();
            // The next batch is probably as large, and would otherwise grow to that size in many steps.
            self.records.bytes.reserve(records.bytes.len().min(MAX_BUFFERED));
            self.steps.push(Step::Records(records.bytes));
        }
    }
}
