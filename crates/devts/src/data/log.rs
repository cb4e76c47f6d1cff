//! The write buffer between the tasks that produce journal records and the journal writer that persists them.
//!
//! Recovery depends on these invariants:
//!
//! - An event of this node is sent to peers only once it is durable ([`Log::is_durable`]). A crash therefore
//!   cannot leave peers with an event that its origin does not remember.
//! - An event whose fsync is *deferred* counts as durable once it is written. After a power loss, its origin
//!   gets it back from a peer like any event that it has missed.
//! - An event of a peer is recorded after its handler has run, so a handler that crashes the process does not
//!   crash the replay as well.
//! - A *reaction* is an event that a handler emits, to peers only, while it handles another event. Replaying
//!   the cause repeats the reaction's effect on the state, so reactions are marked and are not replayed
//!   themselves.
//! - Records are held back while a handler runs, so that a reaction and its cause are committed atomically.
//! - A checkpoint is a [`Step::Cut`], which marks a point in the log, followed by a [`Step::State`], which
//!   replaces the records before that point. The outbox is locked during the cut, so every emitted event is
//!   either covered by the state or recorded after the cut.

mod buffer;
mod checkpoints;
mod deferral;
mod durability;
#[cfg(test)]
mod tests;

pub(crate) use buffer::{Batch, Mode, Step, TurnKind, Urgency};

use super::record::Records;
use super::recovered::Recovered;
use crate::sync::lock;
use buffer::Buffer;
use deferral::DeferringTurns;
use devts_proto::Life;
use devts_proto::claim::TypeEntry;
use devts_proto::emitter::Emitter;
use futures_util::task::AtomicWaker;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A checkpoint is taken once the log, plus a [head start](Buffer::head_start), is larger than both this many
/// bytes and the previous checkpoint.
const MIN_LOG: usize = 16 << 20;
/// The events of one commit share a time record if their times differ by less than this.
const TIME_RESOLUTION_MILLIS: u64 = 100;

/// The write buffer. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Log {
    buffer: Mutex<Buffer>,
    writer: AtomicWaker,
    /// Whether a handler has emitted anything since the last peer event was recorded. It is outside the mutex
    /// because dispatch reads it after every event.
    has_reactions: AtomicBool,
    /// How often the journal writer has started or ended a write. It runs one at a time, so the number is odd
    /// during a write.
    write_edges: AtomicU64,
    /// The number of checkpoints that are being written to the disk.
    checkpoint_writes: AtomicU64,
}

impl Log {
    /// Creates a log that continues the recovered journal.
    pub(crate) fn after(stored: &Recovered) -> Log {
        let state = stored.state.as_ref().map_or(0, |state| state.bytes.len());
        let buffer =
            Buffer { types: stored.tracked_types(), since_state: stored.len, state, ..Buffer::default() };
        Log { buffer: Mutex::new(buffer), ..Log::default() }
    }

    /// Ends replay mode and sets this node's incarnation.
    pub(crate) fn joined(&self, me: Life) {
        let mut buffer = lock(&self.buffer);
        buffer.me = Some(me);
        buffer.since_state += buffer.head_start();
    }

    pub(crate) fn mode(&self) -> Mode {
        lock(&self.buffer).mode()
    }

    pub(crate) fn own_types(&self, entries: &[TypeEntry]) {
        lock(&self.buffer).own_types.extend_from_slice(entries);
    }

    /// Records an event that this node emits.
    ///
    /// `turn` is `None` if the event is emitted outside of a handler, hook or closure. Otherwise it says
    /// whether the event goes to peers only. The caller must hold the outbox lock, which keeps the records in
    /// sequence order.
    pub(crate) fn emitted(&self, number: u64, event: &[u8], turn: Option<bool>) {
        self.add(|buffer| {
            let Some(me) = buffer.me else { return };
            buffer.write_own_types(me);
            let is_deferred = self.is_deferring();
            buffer.append(is_deferred, |records| records.emitted(me, number, event));
            buffer.emitted = number;
            if !is_deferred {
                buffer.undeferred = number;
            }
            buffer.has_emitted |= turn == Some(true);
            if turn.is_some() && buffer.turn_kind == TurnKind::PeerEvents {
                self.has_reactions.store(true, Relaxed);
                buffer.last_reaction = number;
            }
            match buffer.turn_kind {
                TurnKind::OwnEvents if turn == Some(true) => {
                    buffer.records.reactions(me, (number, number), None)
                }
                TurnKind::PeerEvents if turn == Some(true) => match buffer.reactions.last_mut() {
                    Some((_, last)) if *last + 1 == number => *last = number,
                    _ => buffer.reactions.push((number, number)),
                },
                _ => {}
            }
        });
    }

    /// Records events of a peer after they have been handled, and marks the events that their handlers
    /// emitted as reactions.
    ///
    /// Reactions are marked only at this point. If the process crashes earlier, the peer's event is not in
    /// the journal and is not replayed, so the emitted events have to be replayed as ordinary events.
    pub(crate) fn handled(&self, (origin, first, count): (Life, u64, u32), events: &[u8]) {
        self.add(|buffer| {
            let reactions = std::mem::take(&mut buffer.reactions);
            let is_deferred = std::mem::take(&mut buffer.deferring_turns).count >= count;
            self.has_reactions.store(false, Relaxed);
            if let (Some(me), Mode::Open) = (buffer.me, buffer.mode()) {
                buffer.write_own_types(me);
                buffer.write_types(origin); // first, because reactions must directly precede their cause
                reactions
                    .into_iter()
                    .for_each(|range| buffer.records.reactions(me, range, Some((origin, first))));
                buffer.append(is_deferred, |records| records.events(origin, first, count, events));
            } else if buffer.me.is_some() {
                buffer.skipped += 1;
            }
        });
    }

    /// Returns whether the event just handled must be recorded before the next handler runs.
    ///
    /// This is the case if its handler has emitted events, which are already buffered. If the next handler
    /// panicked or crashed, they would be persisted without the event that caused them, and the node would
    /// emit them a second time after a restart.
    #[inline]
    pub(crate) fn has_reactions(&self) -> bool {
        self.has_reactions.load(Relaxed)
    }

    /// Appends the record that `write` produces, for example a gap. Does nothing during replay or while the
    /// disk is full.
    pub(crate) fn record(&self, write: impl FnOnce(&mut Records)) {
        self.add(|buffer| {
            if buffer.mode() == Mode::Open {
                write(&mut buffer.records);
            }
        });
    }

    /// Records the wall-clock time of the events that the running turn handles or emits. The turn holds its
    /// records back, so they share a commit with this one.
    pub(crate) fn time(&self, time: Option<Duration>) {
        let millis = time.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let mut buffer = lock(&self.buffer);
        if let (Some(me), Mode::Open) = (buffer.me, buffer.mode())
            && buffer.time.is_none_or(|last| last.abs_diff(millis) >= TIME_RESOLUTION_MILLIS)
        {
            buffer.time = Some(millis);
            // The events decide whether the commit needs an fsync.
            buffer.append(true, |records| records.time(me, millis));
        }
    }

    /// Writes events to the log again so that they survive a checkpoint. This is used for events that no
    /// other member has. Each item is the origin, the first sequence number, the count and the encoded
    /// events.
    pub(crate) fn keep<'a>(&self, events: impl Iterator<Item = (Life, u64, u32, &'a [u8])>) {
        self.add(|buffer| {
            // On a full disk the checkpoint fails, so the old segments with these events are kept.
            let is_open = buffer.mode() == Mode::Open;
            for (origin, first, count, events) in events.take_while(|_| is_open) {
                buffer.write_types(origin);
                buffer.records.events(origin, first, count, events);
                let ended = buffer.ended.iter().find(|(ended, _)| *ended == origin);
                ended.into_iter().for_each(|(_, age)| buffer.records.ended(origin, *age));
            }
        });
    }

    pub(crate) fn types(&self, origin: Life, first: u16, entries: &[TypeEntry]) {
        self.add(|buffer| {
            let known = buffer.types.entry(origin).or_default();
            // After a reconnect an origin sends all its types again.
            let repeated = known.len().saturating_sub(usize::from(first)).min(entries.len());
            known.extend_from_slice(&entries[repeated..]);
        });
    }

    /// Records the types of an origin whose events are not recorded, now and after every checkpoint.
    pub(crate) fn keep_types(&self, origin: Life) {
        self.add(|buffer| {
            buffer.kept_types.insert(origin);
            if buffer.mode() == Mode::Open {
                buffer.write_types(origin);
            }
        });
    }

    pub(crate) fn forget(&self, origin: Life) {
        let mut buffer = lock(&self.buffer);
        buffer.types.remove(&origin);
        buffer.kept_types.remove(&origin);
        buffer.peer_types_written.remove(&origin);
    }

    /// Holds back new records from the journal writer while the next handlers run.
    pub(crate) fn hold(&self, turn_kind: TurnKind) {
        let mut buffer = lock(&self.buffer);
        (buffer.is_held, buffer.turn_kind, buffer.has_emitted) = (true, turn_kind, false);
        buffer.deferring_turns = DeferringTurns::default();
    }

    /// Returns whether the code that has run since the last `hold` handled an event, or emitted one to peers
    /// only. If so, it may have changed the state in a way that replaying the journal reproduces.
    pub(crate) fn has_repeatable_turns(&self) -> bool {
        let buffer = lock(&self.buffer);
        buffer.turn_kind != TurnKind::Other || buffer.has_emitted
    }

    /// Releases the held records to the journal writer.
    ///
    /// Called when a handler returns, and also when it suspends. A suspended handler may be waiting for a
    /// peer to respond to an event that it emitted, and that event is sent only once it is durable.
    pub(crate) fn release(&self) {
        self.add(|buffer| buffer.is_held = false);
    }

    /// Applies `change` and wakes the journal writer if it is waiting for such work.
    fn add(&self, change: impl FnOnce(&mut Buffer)) {
        let mut buffer = lock(&self.buffer);
        change(&mut buffer);
        let wake = buffer.urgency() >= Some(buffer.awaited);
        drop(buffer);
        if wake {
            self.writer.wake();
        }
    }

    /// Returns whether a checkpoint is due, because the log is too long or incomplete.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        let buffer = lock(&self.buffer);
        let is_long = buffer.since_state + buffer.buffered() > MIN_LOG.max(buffer.state);
        (is_long || buffer.incomplete) && buffer.storing == 0 && buffer.mode() == Mode::Open
    }

    /// Makes a checkpoint due, because the log is missing events that the state contains.
    pub(crate) fn request_checkpoint(&self) {
        lock(&self.buffer).incomplete = true;
    }

    /// Returns whether a checkpoint is in progress. If so, schedules another checkpoint to follow it.
    pub(crate) fn defer_checkpoint(&self) -> bool {
        let mut buffer = lock(&self.buffer);
        let is_storing = buffer.storing > 0;
        buffer.incomplete |= is_storing;
        is_storing
    }

    /// Starts a checkpoint. `repeated` holds the records that must survive it. The caller must hold the
    /// outbox lock.
    pub(crate) fn cut(&self, mut repeated: Records) {
        self.add(|buffer| {
            buffer.end_records();
            buffer.ended.iter().for_each(|(origin, age)| repeated.ended(*origin, *age));
            repeated.append(&buffer.summaries);
            (buffer.since_state, buffer.incomplete) = (repeated.bytes.len() + buffer.head_start(), false);
            buffer.cuts += 1;
            // The checkpoint deletes the type records of peers, so they have to be recorded again.
            buffer.peer_types_written.clear();
            buffer.skipped_at_cut = buffer.skipped;
            buffer.steps.extend([Step::Cut, Step::Records(repeated.bytes)]);
            buffer.kept_types.clone().into_iter().for_each(|origin| buffer.write_types(origin));
        });
    }

    /// Sets how long ago each departed process left the cluster, and the summaries of all origins.
    pub(crate) fn set_origins<'a>(
        &self,
        ended: Vec<(Life, Duration)>,
        emitters: impl Iterator<Item = &'a Emitter>,
    ) {
        let mut summaries = Records::default();
        summaries.emitters(&Vec::from_iter(emitters));
        let mut buffer = lock(&self.buffer);
        buffer.ended = ended;
        buffer.summaries = summaries;
    }
}
