//! `Mirror`: a process's copy of the log, from which its subscribers read.
//!
//! A subscriber is only a cursor into the copy, whether it is catching up or live. It has no queue, and costs
//! the store's node nothing. The copy shares its messages with the state machine.

use super::bound::Bound;
use super::cursor::Cursor;
use super::log::{Changes, Log};
use super::removals::Removals;
use super::wake_queue::WakeQueue;
use bytes::Bytes;
use devts_store::__private::sync::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

#[derive(Debug, Default)]
pub(super) struct Mirror(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The id of the store that `log` is a copy of. `None` until the first update.
    store: Option<u64>,
    /// The index that the store's Raft log has reached. It is at least that of the last message in `log`.
    applied: u64,
    log: Log,
    /// The table of the replica that `log` is a copy of. It can be ahead of `log`, but never behind.
    removals: Arc<Removals>,
    /// The latest cursor that a call on this process has returned. The copy may not have reached it yet.
    returned: Option<Cursor>,
    /// Invariant: each has a reader.
    followed: BTreeMap<String, Followed>,
    /// The waiting readers that have no stream, by id. They too must notice a shutdown.
    without_streams: BTreeMap<u64, Waker>,
    due: WakeQueue,
    /// The task of [`Mirror::wake_readers`], while `due` is empty.
    pacer: Option<Waker>,
    readers: u64,
    next_reader: u64,
    is_closed: bool,
}

/// A stream that has subscribers.
#[derive(Debug)]
struct Followed {
    /// The index after which the copy has every message of the stream. Unlike the log's floor, it does not
    /// rise when other streams lose messages, so those losses do not make the subscribers of a quiet stream
    /// lag, even if `Removals` is full.
    complete_after: u64,
    readers: usize,
    /// The readers that have read everything, by id.
    waiting: BTreeMap<u64, Waker>,
}

/// The next thing for a subscriber.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// [`Cursor::OLDEST`] or [`Cursor::BEGINNING`] has become a real position.
    FoundStart,
    /// A payload, and the number of its stream in [`Reader::sources`].
    Message(Bytes, usize),
    Lagged,
    Waiting,
    Closed,
}

/// One subscriber. Dropping it unsubscribes.
#[derive(Debug)]
pub(super) struct Reader {
    mirror: Arc<Mirror>,
    pub(super) sources: Vec<Source>,
    pub(super) bound: Bound,
    id: u64,
}

/// One of the streams of a reader.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) stream: String,
    /// Where [`Cursor::OLDEST`] has started in this stream. Earlier removals are not reported again, even
    /// while the cursor is still among the older messages of another stream.
    start: Cursor,
}

impl Mirror {
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }

    /// Returns how far the copy has got.
    pub(super) fn position(&self) -> Option<Cursor> {
        self.lock().position()
    }

    /// Returns the latest position that this process knows.
    pub(super) fn present(&self) -> Option<Cursor> {
        self.lock().present()
    }

    /// Records a cursor that is about to be returned, so that a later subscription starts after it.
    pub(super) fn record_returned(&self, cursor: Cursor) {
        let returned = &mut self.lock().returned;
        *returned = Some(returned.map_or(cursor, |earlier| cursor.not_before(earlier)));
    }

    pub(super) fn readers(&self) -> u64 {
        self.lock().readers
    }

    pub(super) fn uses(&self, removals: &Arc<Removals>) -> bool {
        Arc::ptr_eq(&self.lock().removals, removals)
    }

    pub(super) fn reader(self: &Arc<Mirror>, streams: BTreeSet<String>) -> Reader {
        let state = &mut *self.lock();
        for stream in &streams {
            let complete_after = state.log.complete_after(stream);
            let unread = Followed { complete_after, readers: 0, waiting: BTreeMap::new() };
            state.followed.entry(stream.clone()).or_insert(unread).readers += 1;
        }
        let sources = streams.into_iter().map(|stream| Source { stream, start: Cursor::INVALID }).collect();
        state.readers += 1;
        state.next_reader += 1;
        Reader { mirror: self.clone(), sources, bound: Bound::NONE, id: state.next_reader }
    }

    /// Applies the changes since [`position`](Mirror::position), or all messages of another store.
    ///
    /// The changes must be those of one moment. Only a later message tells that an earlier one was trimmed,
    /// so a reader could pass a hole in a part of them.
    pub(super) fn update(&self, store: u64, applied: u64, changes: Changes, removals: Arc<Removals>) {
        let mut state = self.lock();
        state.applied = applied;
        state.update(store, changes);
        if !Arc::ptr_eq(&state.removals, &removals) {
            state.removals = removals;
            // Some may be waiting for the backfill of the previous table.
            state.queue_all_waiting();
        }
        resume_pacer(state);
    }

    /// Makes all waiting readers take another step.
    pub(super) fn wake_all(&self) {
        let mut state = self.lock();
        state.queue_all_waiting();
        resume_pacer(state);
    }

    /// Wakes the readers that have something to read, one batch each time that it is polled.
    pub(super) async fn wake_readers(&self) {
        poll_fn(|cx| {
            let mut state = self.lock();
            let batch = state.due.take_batch();
            if state.due.is_empty() {
                state.pacer = Some(cx.waker().clone());
            } else {
                cx.waker().wake_by_ref();
            }
            drop(state);
            batch.into_iter().for_each(Waker::wake);
            Poll::Pending
        })
        .await
    }

    /// Ends all current and future subscriptions.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        state.queue_all_waiting();
        let all = state.due.take_all();
        drop(state);
        all.into_iter().for_each(Waker::wake);
    }
}

/// Resumes [`Mirror::wake_readers`] if it has work. A woken task may run at once, so the lock is released
/// first.
fn resume_pacer(mut state: MutexGuard<'_, State>) {
    let task = if state.due.is_empty() { None } else { state.pacer.take() };
    drop(state);
    task.into_iter().for_each(Waker::wake);
}

impl State {
    fn position(&self) -> Option<Cursor> {
        Some(Cursor::new(self.store?, self.log.last()))
    }

    fn present(&self) -> Option<Cursor> {
        match (self.position(), self.returned) {
            (Some(position), Some(returned)) => Some(position.not_before(returned)),
            (position, returned) => position.or(returned),
        }
    }

    fn queue_all_waiting(&mut self) {
        self.due.extend(std::mem::take(&mut self.without_streams));
        self.followed.values_mut().for_each(|followed| followed.queue_waiting(&mut self.due));
    }

    /// Returns the index up to which a stream has lost messages, if the reader has missed one of them.
    fn loss(&self, source: &Source, cursor: Cursor) -> Option<u64> {
        let received = cursor.not_before(source.start).index;
        if received >= self.followed[&source.stream].complete_after {
            return None;
        }
        Some(self.removals.complete_after(&source.stream)).filter(|lost| received < *lost)
    }

    /// Moves a cursor from [`Cursor::OLDEST`] to the position before the oldest message that it may read.
    fn start_replay(
        &self,
        sources: &mut [Source],
        bound: Bound,
        cursor: &mut Cursor,
        position: Cursor,
    ) -> Step {
        let first_wanted = Cursor { index: 0, ..position }.not_before(bound.requested());
        sources.iter_mut().for_each(|source| source.start = Cursor::INVALID);
        let has_lost = sources.iter().any(|source| self.loss(source, first_wanted).is_some());
        if has_lost && self.removals.awaits_backfill() {
            return Step::Waiting;
        }
        *cursor = position;
        for source in sources {
            source.start = Cursor { index: self.followed[&source.stream].complete_after, ..position };
            cursor.index = cursor.index.min(source.start.index);
        }
        if has_lost { Step::Lagged } else { Step::FoundStart }
    }

    fn step(&self, sources: &mut [Source], bound: &mut Bound, cursor: &mut Cursor) -> Step {
        let Some((position, present)) = self.position().zip(self.present()) else { return Step::Waiting };
        if *cursor == Cursor::BEGINNING {
            *cursor = Cursor { index: 0, ..position };
            return Step::FoundStart;
        }
        let hidden = bound.resolve(position, self.applied, &self.log);
        if *cursor == Cursor::OLDEST {
            let step = self.start_replay(sources, *bound, cursor, position);
            if step == Step::Lagged {
                // One `Lagged` also covers the messages that the bound hides.
                *cursor = cursor.not_before(hidden);
            }
            return step;
        }
        if cursor.store != position.store {
            *cursor = present;
            return Step::Lagged;
        }
        *cursor = cursor.not_before(bound.requested());
        if let Some(lost) = sources.iter().filter_map(|source| self.loss(source, *cursor)).max() {
            if self.removals.awaits_backfill() {
                return Step::Waiting;
            }
            // The table can be ahead of the copy, and the same loss must not be reported again.
            *cursor = present.not_before(Cursor { index: lost, ..position });
            return Step::Lagged;
        }
        let unread = sources.iter().enumerate().filter_map(|(number, source)| {
            let (index, payload) = self.log.read(&source.stream, cursor.index).next()?;
            Some((index, payload, number))
        });
        if let Some((index, payload, number)) = unread.min_by_key(|(index, ..)| *index) {
            if index <= hidden.index {
                *cursor = hidden;
                return Step::Lagged;
            }
            cursor.index = index;
            return Step::Message(payload.clone(), number);
        }
        // The cursor is later than the copy if another instance was ahead of this one.
        *cursor = cursor.not_before(position);
        Step::Waiting
    }

    fn update(&mut self, store: u64, Changes { messages, floor }: Changes) {
        let is_new_store = self.store.replace(store) != Some(store);
        if is_new_store {
            self.log = Log::default();
        }
        // Messages were evicted before they were copied, and any stream may have had one of them.
        if is_new_store || floor > self.log.last() {
            for followed in self.followed.values_mut() {
                followed.complete_after = floor;
                followed.queue_waiting(&mut self.due);
            }
        }
        self.log.evict_up_to(floor, |evicted| {
            if let Some(followed) = self.followed.get_mut(&evicted.stream) {
                followed.lose_up_to(evicted.index);
            }
        });
        for message in messages {
            if let Some(followed) = self.followed.get_mut(&message.stream) {
                followed.lose_up_to(message.trimmed);
                followed.queue_waiting(&mut self.due);
            }
            self.log.push(message, |_| {});
        }
    }
}

impl Followed {
    fn lose_up_to(&mut self, index: u64) {
        self.complete_after = self.complete_after.max(index);
    }

    fn queue_waiting(&mut self, due: &mut WakeQueue) {
        due.extend(std::mem::take(&mut self.waiting));
    }
}

impl Reader {
    /// Wakes `waker` after the other readers that have something to read.
    pub(super) fn yield_to_others(&self, waker: &Waker) {
        let mut state = self.mirror.lock();
        if state.is_closed {
            drop(state);
            return waker.wake_by_ref();
        }
        state.due.extend([(self.id, waker.clone())]);
        resume_pacer(state);
    }

    /// Returns what follows `cursor`, and advances it. After [`Step::Waiting`], the next change wakes
    /// `waker`.
    pub(super) fn step(&mut self, cursor: &mut Cursor, waker: &Waker) -> Step {
        let state = &mut *self.mirror.lock();
        let before = *cursor;
        let step = state.step(&mut self.sources, &mut self.bound, cursor);
        if state.is_closed {
            // What is unread stays ahead of the cursor, for the instance on which the client resumes.
            if step != Step::Waiting {
                *cursor = before;
            }
            return Step::Closed;
        }
        if step == Step::Waiting {
            for Source { stream, .. } in &self.sources {
                let followed = state.followed.get_mut(stream).expect("the stream has this reader");
                followed.waiting.insert(self.id, waker.clone());
            }
            if self.sources.is_empty() {
                state.without_streams.insert(self.id, waker.clone());
            }
        }
        step
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let state = &mut *self.mirror.lock();
        state.readers -= 1;
        state.due.remove(self.id);
        state.without_streams.remove(&self.id);
        for Source { stream, .. } in &self.sources {
            let Some(followed) = state.followed.get_mut(stream) else { continue };
            followed.waiting.remove(&self.id);
            followed.readers -= 1;
            if followed.readers == 0 {
                state.followed.remove(stream);
            }
        }
    }
}
