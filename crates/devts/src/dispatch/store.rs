//! Decides when to persist the state: shortly after a change that replay cannot reproduce, and as a
//! checkpoint when the log grows long.
//!
//! Replaying the journal reruns event handlers, and so reproduces their changes. Calls, closures and hooks
//! are not replayed. They usually only read the state, so the state's checksum is compared before and after
//! they run, and the state is persisted only if it changed.
//!
//! A stored state and its version vector must describe the same instant. Events that this node has emitted to
//! itself may still be queued at that point. They are stored as gaps in the state and kept in the log, so
//! that the next process handles them during replay.

use super::Dispatch;
use super::change_detector::{Change, ChangeDetector};
use super::encoding::encode_in_background;
use crate::api::state_hooks::Snapshot;
use crate::data::log::{Log, Mode, TurnKind};
use crate::data::record::{Records, StoredState, TypeTables};
use crate::data::writer::WriterHost;
use crate::event_set::{EventSet, Gap};
use crate::queues::mailbox::Item;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long to wait before persisting a small state that a call, closure or hook may have changed.
const STORE_AFTER: Duration = Duration::from_secs(1);
/// The size limit of a small state, in bytes. A larger state is persisted only by checkpoints.
pub(super) const SMALL_STATE: usize = 1 << 20;
/// Replaces [`STORE_AFTER`] for a large state. It is also the minimum interval between the checkpoints that
/// its changes cause.
const LARGE_STORE_AFTER: Duration = Duration::from_secs(60);
/// Limits those checkpoints further, in bytes per second.
const LARGE_RATE: u64 = 256 << 10;
/// Replaces [`LARGE_RATE`] if no comparison can tell reads from changes, because most such checkpoints are
/// needless. It delays a checkpoint by at most [`MAX_UNPROVEN_PAUSE`].
const UNPROVEN_RATE: u64 = 32 << 10;
const MAX_UNPROVEN_PAUSE: Duration = Duration::from_mins(30);
/// Limits the overhead: persisting the state and checking it for changes may each take at most `1 / SHARE` of
/// the elapsed time.
const SHARE: u32 = 50;
/// Limits how often the state is written, in bytes per second, when it is unknown whether replay would
/// reproduce its changes.
const RATE: u64 = 4 << 10;

/// Tracks how the state differs from what has been persisted.
#[derive(Debug, Default)]
pub(super) struct Persistence {
    /// The checksum of the last persisted state and its version vector. `stored` is the time of that write.
    checksum: u32,
    stored: Option<Duration>,
    /// The size of the last encoded state. `encoding_time` is how long it took, and `next` the earliest time
    /// for another comparison.
    len: usize,
    encoding_time: Duration,
    next: Duration,
    pub(super) changes: ChangeDetector,
    /// Whether the state has changes that replaying the journal would not reproduce. That is uncertain if
    /// both event handlers and other code have run, for example in a call that emits an event.
    unpersisted: Change,
    /// Whether an `Item::Store` is scheduled.
    planned: bool,
    /// The time at which the rate-limited write for [`Change::Possible`] is scheduled.
    deferred: Duration,
}

impl Persistence {
    /// Returns whether the state was large when it was last measured.
    pub(super) fn is_large(&self) -> bool {
        self.len > SMALL_STATE
    }

    /// Returns the minimum interval between the checkpoints that calls, closures and hooks cause.
    fn large_pause(&self) -> Duration {
        let at_rate = |rate: u64| Duration::from_secs(self.len as u64 / rate);
        let pause = at_rate(LARGE_RATE).max(LARGE_STORE_AFTER);
        if self.changes.has_baseline() || self.unpersisted == Change::Certain {
            pause
        } else {
            pause.max(at_rate(UNPROVEN_RATE).min(MAX_UNPROVEN_PAUSE))
        }
    }

    /// Returns the earliest time at which the state may be persisted.
    fn due(&self) -> Duration {
        match self.stored {
            Some(at) if self.unpersisted == Change::Possible => {
                at + Duration::from_millis(self.len as u64 * 1000 / RATE)
            }
            _ => Duration::ZERO,
        }
    }
}

impl Dispatch {
    /// Prepares to handle an item. Journal records are held back until the item completes, so that the events
    /// that a handler emits are committed together with the event that triggered it.
    pub(super) fn begin_item(&mut self, item: &Item) {
        let handles = match item {
            Item::Events { .. } => TurnKind::PeerEvents,
            Item::OwnEvents { .. } => TurnKind::OwnEvents,
            _ => TurnKind::Other,
        };
        let is_other = item.is_call() || matches!(item, Item::Job(_) | Item::Peer(_));
        let changes = &self.persistence.changes;
        // Checksum the state between event handlers and other code (calls, closures, hooks), so that it is
        // known which of the two made a change.
        if (changes.has_unchecked_turn() && (is_other || handles != TurnKind::Other))
            || (!changes.has_baseline() && is_other)
        {
            self.compare();
        }
        self.core.log.iter().for_each(|log| log.hold(handles));
        if item.is_call() {
            self.persistence.changes.note_turn(); // `turn` does so for hooks and closures
        }
        if handles != TurnKind::Other {
            self.direct_changes.forget_baseline();
        }
    }

    /// Notes that a snapshot of `len` bytes is about to be restored or merged.
    pub(super) fn note_applied_state(&mut self, len: usize) {
        self.direct_changes.forget_baseline();
        self.persistence.changes.forget_baseline();
        self.persistence.unpersisted = self.persistence.unpersisted.min(Change::Possible);
        self.note_len_of_state(len);
    }

    /// Notes the size of a state that has not been encoded yet. Turns are compared only if the state is known
    /// to be small, and those right after a start need that too.
    pub(super) fn note_len_of_state(&mut self, len: usize) {
        if self.persistence.len == 0 && len <= SMALL_STATE && !self.hooks.encodes_in_background {
            self.persistence.len = len;
        }
    }

    /// Returns whether the state is small, and has to be checked for changes.
    pub(super) fn is_comparable(&self) -> bool {
        let is_stored = self.joined && self.core.log.is_some() && !self.core.event_sourced.load(Relaxed);
        is_stored && (1..=SMALL_STATE).contains(&self.persistence.len)
    }

    /// Encodes the state to detect a change, if it is small and the time budget allows.
    fn compare(&mut self) {
        if self.is_comparable() && self.scheduler.now() >= self.persistence.next {
            self.take_state(false);
        }
    }

    /// Completes an item: passes the held records to the journal writer, persists the state if necessary, and
    /// waits while the write buffer is full.
    pub(super) async fn end_item(&mut self) {
        let Some(log) = self.core.log.clone() else { return };
        log.release();
        if log.has_repeatable_turns() {
            self.persistence.changes.forget_baseline();
        }
        if self.joined && self.persistence.changes.has_unchecked_turn() {
            self.plan_store();
        }
        if self.joined && log.needs_checkpoint() {
            self.checkpoint();
        }
        log.wait_for_capacity().await;
        self.scheduler.read_clock(&self.core);
    }

    /// Schedules a check for changes that replay cannot reproduce.
    fn plan_store(&mut self) {
        let after = if self.persistence.is_large() { LARGE_STORE_AFTER } else { STORE_AFTER };
        self.plan_store_after(after.max(self.persistence.encoding_time * SHARE));
    }

    fn plan_store_after(&mut self, delay: Duration) {
        if !self.core.event_sourced.load(Relaxed) && !std::mem::replace(&mut self.persistence.planned, true) {
            self.push_after(delay, Item::Store);
        }
    }

    /// Persists the state if it has changed: a small one as a record of the log, and a large one as a
    /// checkpoint.
    pub(super) fn store_changes(&mut self) {
        self.persistence.planned = false;
        let Some(log) = self.core.log.clone() else { return };
        if log.mode() == Mode::Full || log.needs_checkpoint() {
            return; // a checkpoint follows at the end of this item, or once the disk has space
        }
        if !self.persistence.changes.has_unchecked_turn() && self.persistence.unpersisted == Change::None {
            return;
        }
        // A state that may be large must not be encoded in a turn just to measure it.
        if self.hooks.encodes_in_background && self.persistence.len == 0 {
            let Some(len) = log.checkpoint_len() else { return self.plan_store() };
            self.persistence.len = len;
        }
        if self.persistence.is_large() {
            return self.store_large_changes();
        }
        if !self.persistence.changes.has_unchecked_turn() && self.scheduler.now() < self.persistence.due() {
            return self.defer_store();
        }
        let Some(state) = self.take_state(false) else { return };
        if state.bytes.len() > SMALL_STATE {
            return self.store_large_changes();
        }
        if checksum(&state) == self.persistence.checksum {
            return;
        }
        match self.persistence.unpersisted {
            Change::None => {}
            _ if self.scheduler.now() >= self.persistence.due() => self.store(state, false),
            _ => self.defer_store(),
        }
    }

    /// Schedules the write that the rate limit does not permit yet, unless it is scheduled already.
    fn defer_store(&mut self) {
        let now = self.scheduler.now();
        if now >= self.persistence.deferred {
            self.persistence.deferred = self.persistence.due();
            self.push_after(self.persistence.deferred.saturating_sub(now), Item::Store);
        }
    }

    /// Takes a checkpoint of a large state that may have changed, after a pause in proportion to its size.
    fn store_large_changes(&mut self) {
        let now = self.scheduler.now();
        let pause = self.persistence.large_pause();
        // A state that this process has only read from its disk counts as just written.
        let due = *self.persistence.stored.get_or_insert(now) + pause;
        if now < due {
            return self.plan_store_after(due - now);
        }
        // Without events since the last encoding, a comparison can prove that all calls were reads.
        let may_be_unchanged =
            self.persistence.changes.has_baseline() && self.persistence.unpersisted == Change::None;
        if !may_be_unchanged || self.hooks.encodes_in_background {
            return self.checkpoint();
        }
        let Some(state) = self.take_state(false) else { return };
        if self.persistence.unpersisted != Change::None && self.claim_checkpoint() {
            // No turn has run since the encoding, so the checkpoint can reuse it.
            let event_set = self.applied_events(true);
            self.store(StoredState { event_set, ..state }, true);
        }
    }

    /// Returns whether a checkpoint may start now. If the previous one is still being written, the new one is
    /// deferred, because checkpoints would otherwise pile up on a slow disk.
    fn claim_checkpoint(&self) -> bool {
        let Some(log) = &self.core.log else { return false };
        self.ended.is_none() && (self.stop_progress.has_begun() || !log.defer_checkpoint())
    }

    /// Takes a checkpoint, now or after the one that is being written.
    pub(super) fn checkpoint(&mut self) {
        let Some(log) = self.core.log.clone().filter(|_| self.claim_checkpoint()) else { return };
        // The stop timeout is extended for the size of the final checkpoint. If changes depend on that
        // checkpoint, its size has to be known before dispatch exits.
        let needs_size = self.stop_progress.has_begun() && !self.core.event_sourced.load(Relaxed);
        if self.hooks.encodes_in_background && !needs_size {
            self.checkpoint_in_background(log);
        } else if let Some(state) = self.take_state(true) {
            self.store(state, true);
        }
    }

    fn checkpoint_in_background(&mut self, log: Arc<Log>) {
        self.assume_direct_changes();
        let event_set = self.applied_events(true);
        let frozen = match self.take_snapshot(Ok) {
            Ok(frozen) => frozen,
            Err(why) => return self.report_failure(&why, true),
        };
        // The size and the checksum are unknown, and the checkpoint contains all changes so far.
        let planned = self.persistence.planned;
        self.persistence =
            Persistence { stored: Some(self.scheduler.now()), planned, ..Persistence::default() };
        let cut = log.await_state();
        let core = self.core.clone();
        self.core.tasks.spawn(async move {
            let writer = log.clone();
            let stored = encode_in_background(&core, frozen, move |(bytes, schema)| {
                writer.complete_checkpoint(
                    cut,
                    StoredState { event_set, types: TypeTables::new(), schema, bytes: bytes.into() },
                );
            });
            let failure = stored.await.err();
            if let Some(why) = &failure {
                core.checkpoint_failed(why);
                log.stored(false);
            }
            core.log_changed(); // a stopping driver waits for all checkpoints
            if failure.is_some() {
                core.retry_checkpoint().await;
            }
        });
    }

    fn store(&mut self, state: StoredState, is_checkpoint: bool) {
        let Some(log) = self.core.log.clone() else { return };
        self.persistence.checksum = if state.bytes.len() > SMALL_STATE { 0 } else { checksum(&state) };
        self.persistence.stored = Some(self.scheduler.now());
        self.persistence.unpersisted = Change::None;
        log.store(state, is_checkpoint);
    }

    /// Takes a snapshot of the state. With `is_checkpoint`, also marks the point in the log up to which the
    /// snapshot replaces the records.
    ///
    /// Returns `None` if the snapshot fails, or after a fatal panic, which may have left the state half
    /// updated.
    pub(super) fn take_state(&mut self, is_checkpoint: bool) -> Option<StoredState> {
        if self.ended.is_some() {
            return None;
        }
        let mut event_set = self.applied_events(is_checkpoint);
        let began = self.scheduler.now();
        let encoded = self.take_snapshot(Snapshot::encode);
        self.persistence.encoding_time = self.scheduler.now().saturating_sub(began);
        self.persistence.next = self.scheduler.now() + self.persistence.encoding_time * SHARE;
        let (state, schema) = encoded.inspect_err(|why| self.report_failure(why, is_checkpoint)).ok()?;
        self.persistence.len = state.len();
        let checksum = crc32c::crc32c(&state);
        self.persistence.unpersisted =
            self.persistence.unpersisted.max(self.persistence.changes.check(checksum));
        let direct_change = self.direct_changes.check(checksum);
        self.record_direct_change(direct_change);
        // The event set was copied together with the cut of the log, before the encoding could reveal a
        // direct change. That change must not reach the disk without its marker.
        if self.event_set.may_have_changes_without_events() {
            event_set.note_change_without_event();
        }
        Some(StoredState { event_set, types: TypeTables::new(), schema, bytes: state.into() })
    }

    /// Reports a snapshot that has failed, unless its panic has stopped the node.
    fn report_failure(&self, why: &str, is_checkpoint: bool) {
        if self.ended.is_some() {
            return;
        }
        self.core.checkpoint_failed(why);
        if is_checkpoint {
            let core = self.core.clone();
            self.core.tasks.spawn(async move { core.retry_checkpoint().await });
        }
    }

    /// Returns the set of events that have been applied to the state. With `cuts_log`, also starts a
    /// checkpoint at the current end of the log.
    pub(super) fn applied_events(&self, cuts_log: bool) -> EventSet {
        let mut listed = self.event_set.listed.clone();
        let mut gaps = self.event_set.gaps.clone();
        // Hold the lock until the checkpoint has been started. Otherwise an event that another task emits in
        // between would be missing from the version vector, yet the checkpoint would delete its record.
        let outbox = self.core.outbox();
        if let Some(life) = self.life {
            // A restored snapshot may already contain some of the queued events. Those are not gaps.
            let last = listed.entry(life).or_default();
            let known = *last;
            let gap = |(first, last): (u64, u64)| Gap::between(life, known.max(first - 1), last);
            gaps.extend(outbox.waiting_events().filter_map(gap));
            *last = outbox.count().max(known);
        }
        if let Some(log) = self.core.log.as_ref().filter(|_| cuts_log) {
            log.cut(self.needed_records());
        }
        EventSet { listed, gaps, ..EventSet::default() }
    }

    /// Returns the records that must be written again because a checkpoint deletes the originals: the last
    /// sequence numbers of departed origins, and the events that this node has emitted to itself but not
    /// handled yet. The caller must hold the outbox lock.
    fn needed_records(&self) -> Records {
        let mut records = Records::default();
        self.event_set.forgotten.in_order().for_each(|(origin, last)| records.forgotten(origin, last));
        let Some(life) = self.life else { return records };
        let add = |item: &Item| {
            if let Item::OwnEvents { first, last, events } = item {
                records.events(life, *first, (last - first + 1) as u32, events);
            }
        };
        self.scheduler.each_waiting(&self.core.mailbox, add);
        records
    }
}

/// Computes a checksum of a state and its event set. The event set is included because two states with equal
/// bytes but different version vectors are not interchangeable: recovery would replay different events on top
/// of them.
fn checksum(state: &StoredState) -> u32 {
    let lives = state.event_set.listed.iter().map(|(origin, last)| (*origin, 0, *last));
    let gaps = state.event_set.gaps.iter().map(|gap| (gap.origin, gap.first, gap.last));
    lives.chain(gaps).fold(crc32c::crc32c(&state.bytes), |sum, (origin, first, last)| {
        let numbers = [origin.node.get(), origin.boot, first, last];
        numbers.iter().fold(sum, |sum, number| crc32c::crc32c_append(sum, &number.to_le_bytes()))
    })
}
