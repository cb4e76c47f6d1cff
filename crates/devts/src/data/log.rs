//! The write buffer between the tasks that produce journal records and the journal writer that persists them.
//!
//! Recovery depends on these invariants:
//!
//! - An event of this node is sent to peers only once it is durable ([`Log::is_durable`]). A crash therefore
//!   cannot leave peers with an event that its origin does not remember.
//! - An event of a peer is recorded after its handler has run, so a handler that crashes the process does not
//!   crash the replay as well.
//! - A *reaction* is an event that a handler emits, to peers only, while it handles another event. Replaying
//!   the cause repeats the reaction's effect on the state, so reactions are marked and are not replayed
//!   themselves.
//! - Records are held back while a handler runs, so that a reaction and its cause are committed atomically.
//! - A checkpoint is a [`Step::Cut`], which marks a point in the log, followed by a [`Step::State`], which
//!   replaces the records before that point. The outbox is locked during the cut, so every emitted event is
//!   either covered by the state or recorded after the cut.

use super::Recovered;
use super::record::{Records, StoredState, TypeTables};
use crate::sync::lock;
use crate::sync::waiters::Waiters;
use devts_proto::Life;
use devts_proto::claim::TypeEntry;
use futures_util::task::AtomicWaker;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

/// No handler starts while this many bytes are buffered. This limit plus the most that one handler can emit
/// fits into the journal's reserved disk space.
const MAX_BUFFERED: usize = 1 << 20;
/// A checkpoint is taken once the log is larger than both this many bytes and the previous checkpoint.
const MIN_LOG: usize = 16 << 20;

/// The assumed write throughput of a checkpoint. It extends the stop timeout, which a large state would
/// otherwise exceed.
const CHECKPOINT_BYTES_PER_SECOND: usize = 8 << 20;

/// A unit of work for the journal writer.
#[derive(Debug)]
pub(crate) enum Step {
    Records(Vec<u8>),
    /// Starts a checkpoint. The next [`Step::State`] replaces all records before this point.
    Cut,
    State(Vec<u8>),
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
pub(crate) enum Handles {
    /// Hooks, calls or closures. These are not replayed.
    #[default]
    NoEvents,
    /// Events that this node emitted to all members including itself. They were recorded when they were
    /// emitted.
    Own,
    /// Events of peers. They are recorded after their handlers have run.
    Others,
}

/// The write buffer. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Log {
    inner: Mutex<Inner>,
    writer: AtomicWaker,
    /// Whether a handler has emitted anything since the last peer event was recorded. It is outside the mutex
    /// because dispatch reads it after every event.
    has_reacted: AtomicBool,
}

#[derive(Debug, Default)]
struct Inner {
    /// This node's incarnation. `None` until it has joined.
    me: Option<Life>,
    own_types: Vec<TypeEntry>,
    /// How many of `own_types` have been recorded.
    types_written: usize,
    types: TypeTables,
    /// How many types of each peer have been recorded since the last checkpoint was started. Types are
    /// recorded lazily, because most peers never emit an event.
    others_written: BTreeMap<Life, usize>,
    /// For each departed process, how long ago it left the cluster.
    ended: Vec<(Life, Duration)>,
    steps: Vec<Step>,
    /// The records that have not been moved to `steps` yet.
    records: Records,
    /// The sequence numbers of this node's last event that has been buffered in `records`, passed on to
    /// `steps`, and made durable, respectively. `durable <= passed <= emitted` always holds.
    emitted: u64,
    passed: u64,
    durable: u64,
    /// Whether a handler is running and has not suspended yet. Its records are held back, so that the events
    /// it emits are committed together with the event that it is handling.
    is_held: bool,
    handles: Handles,
    /// Whether the running handler, hook or closure has emitted an event to peers only. Such code applies the
    /// event's change to the local state itself.
    has_emitted: bool,
    /// The sequence numbers of events that were emitted in reaction to a peer's event that has not been
    /// recorded yet.
    reactions: Vec<(u64, u64)>,
    /// The size of the records since the last checkpoint. `state` is the size of that checkpoint.
    since_state: usize,
    state: usize,
    /// Whether the journal writer has taken steps that are not durable yet.
    busy: bool,
    /// The number of checkpoints in progress.
    storing: usize,
    full: bool,
    /// Whether a checkpoint is needed because the records alone cannot rebuild the state: the disk was full,
    /// or a checkpoint failed or was deferred.
    incomplete: bool,
    /// How many batches of handled events were not recorded because the disk was full.
    skipped: u64,
    /// The value of `skipped` when the latest checkpoint was started, and when the latest durable checkpoint
    /// was started.
    skipped_at_cut: u64,
    skipped_in_state: u64,
    closed: bool,
    waiters: Waiters,
}

impl Inner {
    fn mode(&self) -> Mode {
        match (self.me, self.full) {
            (None, _) => Mode::Replay,
            (_, true) => Mode::Full,
            _ => Mode::Open,
        }
    }

    fn buffered(&self) -> usize {
        self.records.bytes.len()
    }

    fn has_capacity(&self) -> bool {
        self.buffered() < MAX_BUFFERED
    }

    /// Returns whether the journal writer has work.
    fn has_steps(&self) -> bool {
        !self.steps.is_empty() || (!self.is_held && !self.records.bytes.is_empty())
    }

    fn is_idle(&self) -> bool {
        self.closed
            || (!self.busy && self.storing == 0 && self.steps.is_empty() && self.records.bytes.is_empty())
    }

    /// Records this node's new event types. The next process needs them to decode the events that follow, and
    /// to know which events this process could handle.
    fn write_own_types(&mut self, me: Life) {
        if self.types_written < self.own_types.len() {
            self.records.types(me, self.types_written as u16, &self.own_types[self.types_written..]);
            self.types_written = self.own_types.len();
        }
    }

    /// Records the new event types of `origin`. Must be called before its events are recorded.
    fn write_types(&mut self, origin: Life) {
        let types = self.types.get(&origin).map_or(&[][..], Vec::as_slice);
        let written = self.others_written.entry(origin).or_default();
        if *written < types.len() {
            self.records.types(origin, *written as u16, &types[*written..]);
            *written = types.len();
        }
    }

    /// Moves the buffered records into a step.
    fn end_records(&mut self) {
        self.passed = self.emitted;
        if !self.records.bytes.is_empty() {
            let records = std::mem::take(&mut self.records);
            self.since_state += records.bytes.len();
            self.steps.push(Step::Records(records.bytes));
        }
    }
}

impl Log {
    /// Creates a log that continues the recovered journal.
    pub(crate) fn after(stored: &Recovered) -> Log {
        let state = stored.state.as_ref().map_or(0, |state| state.bytes.len());
        let inner =
            Inner { types: stored.listed_types(), since_state: stored.len, state, ..Inner::default() };
        Log { inner: Mutex::new(inner), ..Log::default() }
    }

    // ---- Called by handlers and emitters ----

    /// Ends replay mode and sets this node's incarnation.
    pub(crate) fn joined(&self, me: Life) {
        lock(&self.inner).me = Some(me);
    }

    pub(crate) fn mode(&self) -> Mode {
        lock(&self.inner).mode()
    }

    pub(crate) fn own_types(&self, entries: &[TypeEntry]) {
        lock(&self.inner).own_types.extend_from_slice(entries);
    }

    /// Records an event that this node emits.
    ///
    /// `turn` is `None` if the event is emitted outside of a handler, hook or closure. Otherwise it says
    /// whether the event goes to peers only. The caller must hold the outbox lock, which keeps the records in
    /// sequence order.
    pub(crate) fn emitted(&self, number: u64, event: &[u8], turn: Option<bool>) {
        self.add(|inner| {
            let Some(me) = inner.me else { return };
            inner.write_own_types(me);
            inner.records.emitted(me, number, event);
            inner.emitted = number;
            inner.has_emitted |= turn == Some(true);
            self.has_reacted.fetch_or(turn.is_some() && inner.handles == Handles::Others, Relaxed);
            match inner.handles {
                Handles::Own if turn == Some(true) => inner.records.reactions(me, (number, number), None),
                Handles::Others if turn == Some(true) => match inner.reactions.last_mut() {
                    Some((_, last)) if *last + 1 == number => *last = number,
                    _ => inner.reactions.push((number, number)),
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
        self.add(|inner| {
            let reactions = std::mem::take(&mut inner.reactions);
            self.has_reacted.store(false, Relaxed);
            if let (Some(me), Mode::Open) = (inner.me, inner.mode()) {
                inner.write_own_types(me);
                inner.write_types(origin); // first, because reactions must directly precede their cause
                reactions
                    .into_iter()
                    .for_each(|range| inner.records.reactions(me, range, Some((origin, first))));
                inner.records.events(origin, first, count, events);
            } else if inner.me.is_some() {
                inner.skipped += 1;
            }
        });
    }

    /// Returns whether the event just handled must be recorded before the next handler runs.
    ///
    /// This is the case if its handler has emitted events, which are already buffered. If the next handler
    /// panicked or crashed, they would be persisted without the event that caused them, and the node would
    /// emit them a second time after a restart.
    #[inline]
    pub(crate) fn has_reacted(&self) -> bool {
        self.has_reacted.load(Relaxed)
    }

    /// Appends the record that `write` produces, for example a gap. Does nothing during replay or while the
    /// disk is full.
    pub(crate) fn record(&self, write: impl FnOnce(&mut Records)) {
        self.add(|inner| {
            if inner.mode() == Mode::Open {
                write(&mut inner.records);
            }
        });
    }

    /// Writes events to the log again so that they survive a checkpoint. This is used for events that no
    /// other member has. Each item is the origin, the first sequence number, the count and the encoded
    /// events.
    pub(crate) fn keep<'a>(&self, events: impl Iterator<Item = (Life, u64, u32, &'a [u8])>) {
        self.add(|inner| {
            // On a full disk the checkpoint fails, so the old segments with these events are kept.
            let is_open = inner.mode() == Mode::Open;
            for (origin, first, count, events) in events.take_while(|_| is_open) {
                inner.write_types(origin);
                inner.records.events(origin, first, count, events);
                let ended = inner.ended.iter().find(|(ended, _)| *ended == origin);
                ended.into_iter().for_each(|(_, age)| inner.records.ended(origin, *age));
            }
        });
    }

    pub(crate) fn types(&self, origin: Life, first: u16, entries: &[TypeEntry]) {
        self.add(|inner| {
            let known = inner.types.entry(origin).or_default();
            // After a reconnect an origin sends all its types again.
            let repeated = known.len().saturating_sub(usize::from(first)).min(entries.len());
            known.extend_from_slice(&entries[repeated..]);
        });
    }

    pub(crate) fn forget(&self, origin: Life) {
        let mut inner = lock(&self.inner);
        inner.types.remove(&origin);
        inner.others_written.remove(&origin);
    }

    /// Holds back new records from the journal writer while the next handlers run.
    pub(crate) fn hold(&self, handles: Handles) {
        let mut inner = lock(&self.inner);
        (inner.is_held, inner.handles, inner.has_emitted) = (true, handles, false);
    }

    /// Returns whether the code that has run since the last `hold` handled an event, or emitted one to peers
    /// only. If so, it may have changed the state in a way that replaying the journal reproduces.
    pub(crate) fn has_repeatable_turns(&self) -> bool {
        let inner = lock(&self.inner);
        inner.handles != Handles::NoEvents || inner.has_emitted
    }

    /// Releases the held records to the journal writer.
    ///
    /// Called when a handler returns, and also when it suspends. A suspended handler may be waiting for a
    /// peer to respond to an event that it emitted, and that event is sent only once it is durable.
    pub(crate) fn release(&self) {
        self.add(|inner| inner.is_held = false);
    }

    /// Applies `change` and wakes the journal writer if it has work.
    fn add(&self, change: impl FnOnce(&mut Inner)) {
        let mut inner = lock(&self.inner);
        change(&mut inner);
        let wake = inner.has_steps();
        drop(inner);
        if wake {
            self.writer.wake();
        }
    }

    /// Returns whether a checkpoint is due, because the log is too long or incomplete.
    pub(crate) fn needs_state(&self) -> bool {
        let inner = lock(&self.inner);
        let is_long = inner.since_state + inner.buffered() > MIN_LOG.max(inner.state);
        (is_long || inner.incomplete) && inner.storing == 0 && inner.mode() == Mode::Open
    }

    /// Returns whether a checkpoint is in progress. If so, schedules another checkpoint to follow it.
    pub(crate) fn defers_state(&self) -> bool {
        let mut inner = lock(&self.inner);
        let is_storing = inner.storing > 0;
        inner.incomplete |= is_storing;
        is_storing
    }

    /// Starts a checkpoint. `repeated` holds the records that must survive it. The caller must hold the
    /// outbox lock.
    pub(crate) fn cut(&self, mut repeated: Records) {
        self.add(|inner| {
            inner.end_records();
            inner.ended.iter().for_each(|(origin, age)| repeated.ended(*origin, *age));
            (inner.since_state, inner.incomplete) = (repeated.bytes.len(), false);
            // The checkpoint deletes the type records of peers, so they have to be recorded again.
            inner.others_written.clear();
            inner.skipped_at_cut = inner.skipped;
            inner.steps.extend([Step::Cut, Step::Records(repeated.bytes)]);
        });
    }

    /// Sets, for each departed process, how long ago it left the cluster.
    pub(crate) fn set_ended(&self, ended: Vec<(Life, Duration)>) {
        lock(&self.inner).ended = ended;
    }

    /// Appends a state together with this node's event types. With `after_cut` it completes a checkpoint,
    /// otherwise it is an ordinary record.
    pub(crate) fn store(&self, mut state: StoredState, after_cut: bool) {
        self.add(|inner| {
            if let Some(me) = inner.me {
                state.types.insert(me, inner.own_types.clone());
                state.event_set.listed.entry(me).or_default(); // only listed origins have their types stored
            }
            let state = state.encode();
            if after_cut {
                inner.state = state.len();
                inner.storing += 1;
                inner.steps.push(Step::State(state));
            } else {
                inner.records.state(&state);
            }
        });
    }

    // ---- Durability ----

    /// Returns whether this node's events up to sequence number `number` are durable.
    pub(crate) fn is_durable(&self, number: u64) -> bool {
        lock(&self.inner).durable >= number
    }

    /// Returns whether the journal writer has exited. On a running node, this means that the disk has failed.
    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.inner).closed
    }

    /// Returns whether there is nothing left to write.
    pub(crate) fn is_idle(&self) -> bool {
        lock(&self.inner).is_idle()
    }

    /// Returns whether every handled event was either recorded or is covered by a durable checkpoint.
    pub(crate) fn has_handled_events(&self) -> bool {
        let inner = lock(&self.inner);
        inner.skipped == inner.skipped_in_state
    }

    /// Returns whether all records are durable. Checkpoints may still be pending.
    pub(crate) fn has_all_events(&self) -> bool {
        let inner = lock(&self.inner);
        let is_state = |step: &Step| matches!(step, Step::State(_));
        !inner.busy && inner.records.bytes.is_empty() && inner.steps.iter().all(is_state)
    }

    /// Returns the extra time to allow for a pending checkpoint.
    pub(crate) fn time_for_state(&self) -> Duration {
        let inner = lock(&self.inner);
        let len = if inner.storing > 0 { inner.state } else { 0 };
        Duration::from_secs((len / CHECKPOINT_BYTES_PER_SECOND) as u64)
    }

    /// Waits until every event that this node has emitted so far is durable. Returns `false` if the log is
    /// closed first.
    pub(crate) async fn synced(&self) -> bool {
        let last = lock(&self.inner).emitted;
        self.until(|inner| inner.durable >= last).await
    }

    /// Waits until the buffer is below its limit.
    pub(crate) async fn wait_for_capacity(&self) {
        self.until(Inner::has_capacity).await;
    }

    /// Returns whether the buffer is below its limit. Dispatch runs no turns while it is not.
    pub(crate) fn has_capacity(&self) -> bool {
        lock(&self.inner).has_capacity()
    }

    /// Waits for a condition. Returns `false` if the log is closed before the condition holds.
    async fn until(&self, condition: impl Fn(&Inner) -> bool) -> bool {
        let mut waiting = WaiterGuard { log: self, key: None };
        poll_fn(|cx| {
            let mut inner = lock(&self.inner);
            let held = condition(&inner);
            if held || inner.closed {
                return Poll::Ready(held);
            }
            inner.waiters.register(&mut waiting.key, cx.waker());
            Poll::Pending
        })
        .await
    }

    // ---- Called by the journal writer ----

    /// Waits for work. Returns the steps, and the sequence number of this node's last event in them.
    pub(crate) async fn next(&self) -> (Vec<Step>, u64) {
        poll_fn(|cx| {
            // Register before checking, so that a record added in between cannot be missed.
            self.writer.register(cx.waker());
            let mut inner = lock(&self.inner);
            if !inner.is_held {
                inner.end_records();
            }
            if inner.steps.is_empty() {
                return Poll::Pending;
            }
            inner.busy = true;
            Poll::Ready((std::mem::take(&mut inner.steps), inner.passed))
        })
        .await
    }

    /// Reports the result of a write and wakes all waiters.
    ///
    /// `synced` is this node's last durable event, or `None` if the write did not fit on the disk. While
    /// `full` is set, the node cannot emit.
    pub(crate) fn written(&self, synced: Option<u64>, full: bool) {
        self.change(|inner| {
            if let Some(emitted) = synced {
                (inner.durable, inner.busy) = (emitted, false);
            }
            // Records were dropped while the disk was full. Record the types again before any event that
            // needs them, and request a checkpoint.
            if std::mem::replace(&mut inner.full, full) && !full {
                inner.others_written.clear();
                (inner.types_written, inner.incomplete) = (0, true);
            }
        });
    }

    /// Requests another checkpoint after one has failed.
    pub(crate) fn set_incomplete(&self) {
        self.change(|inner| inner.incomplete = true);
    }

    /// Reports that a checkpoint has completed or failed.
    pub(crate) fn stored(&self, is_stored: bool) {
        self.change(|inner| {
            inner.storing -= 1;
            if is_stored && inner.storing == 0 {
                inner.skipped_in_state = inner.skipped_at_cut;
            }
        });
    }

    /// Marks the log as closed and wakes all waiters.
    pub(crate) fn close(&self) {
        self.change(|inner| inner.closed = true);
    }

    fn change(&self, change: impl FnOnce(&mut Inner)) {
        let mut inner = lock(&self.inner);
        change(&mut inner);
        let woken = inner.waiters.take();
        drop(inner);
        woken.wake();
    }
}

/// Deregisters a waker when its future is dropped.
struct WaiterGuard<'a> {
    log: &'a Log,
    key: Option<u64>,
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            lock(&self.log.inner).waiters.remove(key);
        }
    }
}

#[cfg(test)]
mod tests;
