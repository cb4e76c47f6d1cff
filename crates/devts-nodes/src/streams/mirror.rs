//! `Mirror`: a process's copy of the log, from which its subscribers read.
//!
//! A subscriber is only a cursor into the copy, whether it is catching up or live. It has no queue, and costs
//! the store's node nothing. The copy shares its messages with the state machine.

use super::cursor::Cursor;
use super::log::{Changes, Log};
use super::wake_queue::WakeQueue;
use bytes::Bytes;
use devts_store::internal::sync::lock;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

#[derive(Debug, Default)]
pub(super) struct Mirror(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The id of the store that `log` is a copy of. `None` until the first update.
    store: Option<u64>,
    log: Log,
    /// The latest cursor that a call on this process has returned. The copy may not have reached it yet.
    returned: Option<Cursor>,
    /// Invariant: each has a reader.
    followed: BTreeMap<String, Followed>,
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
    /// lag.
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
    Message(Bytes),
    Lagged,
    Waiting,
    Closed,
}

/// One subscriber of a stream. Dropping it unsubscribes.
#[derive(Debug)]
pub(super) struct Reader {
    mirror: Arc<Mirror>,
    pub(super) stream: String,
    id: u64,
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

    pub(super) fn reader(self: &Arc<Mirror>, stream: String) -> Reader {
        let state = &mut *self.lock();
        let complete_after = state.log.complete_after(&stream);
        let unread = Followed { complete_after, readers: 0, waiting: BTreeMap::new() };
        state.followed.entry(stream.clone()).or_insert(unread).readers += 1;
        state.readers += 1;
        state.next_reader += 1;
        Reader { mirror: self.clone(), stream, id: state.next_reader }
    }

    /// Applies the changes since [`position`](Mirror::position), or all messages of another store.
    ///
    /// The changes must be those of one moment. Only a later message tells that an earlier one was trimmed,
    /// so a reader could pass a hole in a part of them.
    pub(super) fn update(&self, store: u64, changes: Changes) {
        let mut state = self.lock();
        state.update(store, changes);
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
        let State { followed, due, .. } = &mut *state;
        followed.values_mut().for_each(|followed| followed.queue_waiting(due));
        let all = due.take_all();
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
        Some(Cursor { store: self.store?, index: self.log.last() })
    }

    fn present(&self) -> Option<Cursor> {
        match (self.position(), self.returned) {
            (Some(position), Some(returned)) => Some(position.not_before(returned)),
            (position, returned) => position.or(returned),
        }
    }

    fn step(&self, stream: &str, cursor: &mut Cursor) -> Step {
        let Some((position, present)) = self.position().zip(self.present()) else { return Step::Waiting };
        let complete_after = self.followed[stream].complete_after;
        if matches!(*cursor, Cursor::OLDEST | Cursor::BEGINNING) {
            let index = if *cursor == Cursor::OLDEST { complete_after } else { 0 };
            *cursor = Cursor { index, ..position };
            return Step::FoundStart;
        }
        if cursor.store != position.store || cursor.index < complete_after {
            *cursor = present;
            return Step::Lagged;
        }
        if let Some((index, payload)) = self.log.read(stream, cursor.index).next() {
            cursor.index = index;
            return Step::Message(payload.clone());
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
            self.log.push(message);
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
    pub(super) fn step(&self, cursor: &mut Cursor, waker: &Waker) -> Step {
        let state = &mut *self.mirror.lock();
        let before = *cursor;
        let step = state.step(&self.stream, cursor);
        if state.is_closed {
            // What is unread stays ahead of the cursor, for the instance on which the client resumes.
            if step != Step::Waiting {
                *cursor = before;
            }
            return Step::Closed;
        }
        if step == Step::Waiting {
            let followed = state.followed.get_mut(&self.stream).expect("the stream has this reader");
            followed.waiting.insert(self.id, waker.clone());
        }
        step
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let state = &mut *self.mirror.lock();
        state.readers -= 1;
        state.due.remove(self.id);
        let Some(followed) = state.followed.get_mut(&self.stream) else { return };
        followed.waiting.remove(&self.id);
        followed.readers -= 1;
        if followed.readers == 0 {
            state.followed.remove(&self.stream);
        }
    }
}
