//! The progress of the journal writer: how it takes work from the [`Log`] and reports the results, and how
//! other tasks wait for them.

use super::Log;
use super::buffer::{Batch, Buffer, Step, Urgency};
use crate::sync::lock;
use crate::sync::oneshot::Sender;
use std::future::poll_fn;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

/// The assumed write throughput of a checkpoint. It extends the stop timeout and the time after which the
/// write hangs, which a large state would otherwise exceed.
const CHECKPOINT_BYTES_PER_SECOND: usize = 8 << 20;

impl Log {
    /// Returns whether this node's events up to sequence number `number` are durable.
    pub(crate) fn is_durable(&self, number: u64) -> bool {
        lock(&self.buffer).durable >= number
    }

    /// Returns whether the journal writer has exited. On a running node, this means that the disk has failed.
    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.buffer).closed
    }

    /// Returns whether there is nothing left to write.
    pub(crate) fn is_idle(&self) -> bool {
        lock(&self.buffer).is_idle()
    }

    /// Returns the sequence number of this node's last durable event.
    pub(crate) fn last_durable(&self) -> u64 {
        lock(&self.buffer).durable
    }

    /// Returns whether all events that handlers have emitted in reaction to peers' events are durable.
    pub(crate) fn are_reactions_durable(&self) -> bool {
        let buffer = lock(&self.buffer);
        buffer.durable >= buffer.last_reaction
    }

    /// Returns a number that identifies the write in progress, and the time that its size explains.
    ///
    /// A checkpoint counts as a new write after each append, because that shows that the disk works.
    pub(crate) fn running_write(&self) -> Option<(u64, Duration)> {
        let edges = self.write_edges.load(Relaxed);
        if edges % 2 == 1 {
            return Some((edges, Duration::ZERO));
        }
        (self.checkpoint_writes.load(Relaxed) > 0).then(|| (edges, self.time_for_checkpoint()))
    }

    /// Returns whether every handled event was either recorded or is covered by a durable checkpoint.
    pub(crate) fn has_handled_events(&self) -> bool {
        let buffer = lock(&self.buffer);
        buffer.skipped == buffer.skipped_in_state
    }

    /// Returns whether all records are durable. Checkpoints may still be pending.
    pub(crate) fn has_all_events(&self) -> bool {
        let buffer = lock(&self.buffer);
        let is_state = |step: &Step| matches!(step, Step::State(_));
        !buffer.busy && buffer.records.bytes.is_empty() && buffer.steps.iter().all(is_state)
    }

    /// Returns the extra time to allow for a pending checkpoint.
    pub(crate) fn time_for_checkpoint(&self) -> Duration {
        let buffer = lock(&self.buffer);
        let len = if buffer.storing > 0 { buffer.state } else { 0 };
        Duration::from_secs((len / CHECKPOINT_BYTES_PER_SECOND) as u64)
    }

    /// Waits until every event that this node has emitted so far is durable. Returns `false` if the log is
    /// closed first.
    pub(crate) async fn synced(&self) -> bool {
        let last = lock(&self.buffer).emitted;
        self.until(|buffer| buffer.durable >= last).await
    }

    /// Sends the result that [`Log::synced`] would have. This spares a task from being woken only to start
    /// that wait.
    pub(crate) fn send_when_synced(&self, sender: Sender<bool>) {
        let mut buffer = lock(&self.buffer);
        let (last, is_durable) = (buffer.emitted, buffer.durable >= buffer.emitted);
        if is_durable || buffer.closed {
            drop(buffer);
            return sender.send(is_durable);
        }
        // While the disk hangs, callers that give up must not accumulate.
        if buffer.callers.len() == buffer.callers.capacity() {
            buffer.callers.retain(|(_, caller)| !caller.is_closed());
            let waiting = buffer.callers.len();
            buffer.callers.reserve(waiting);
        }
        buffer.callers.push_back((last, sender));
    }

    /// Like [`Log::synced`], but does not wait for events whose fsync is deferred.
    pub(crate) async fn undeferred_synced(&self) -> bool {
        let last = {
            let buffer = lock(&self.buffer);
            if buffer.durable >= buffer.undeferred {
                return true;
            }
            buffer.undeferred
        };
        self.until(|buffer| buffer.durable >= last).await
    }

    /// Starts the deferred fsync of the events that are written, and waits for it. Returns `false` if the log
    /// is closed first.
    pub(crate) async fn fsync(&self) -> bool {
        let last = {
            let mut buffer = lock(&self.buffer);
            if buffer.fsynced >= buffer.durable {
                return true;
            }
            buffer.fsync_wanted = buffer.durable;
            buffer.durable
        };
        self.writer.wake();
        self.until(|buffer| buffer.fsynced >= last).await
    }

    /// Waits until this process has stored a checkpoint. Returns `false` if the log is closed first.
    pub(crate) async fn first_checkpoint(&self) -> bool {
        self.until(|buffer| buffer.has_checkpoint).await
    }

    /// Waits until the buffer is below its limit.
    pub(crate) async fn wait_for_capacity(&self) {
        self.until(Buffer::has_capacity).await;
    }

    /// Returns whether the buffer is below its limit. Dispatch runs no turns while it is not.
    pub(crate) fn has_capacity(&self) -> bool {
        lock(&self.buffer).has_capacity()
    }

    /// Waits for a condition. Returns `false` if the log is closed before the condition holds.
    async fn until(&self, condition: impl Fn(&Buffer) -> bool) -> bool {
        let mut waiting = WaiterGuard { log: self, key: None };
        poll_fn(|cx| {
            let mut buffer = lock(&self.buffer);
            let held = condition(&buffer);
            if held || buffer.closed {
                return Poll::Ready(held);
            }
            buffer.waiters.register(&mut waiting.key, cx.waker());
            Poll::Pending
        })
        .await
    }

    // ---- Called by the journal writer ----

    /// Waits until there is work of at least this urgency, and returns its urgency.
    pub(crate) async fn wait_for_work(&self, least: Urgency) -> Urgency {
        poll_fn(|cx| {
            // Register before checking, so that a record added in between cannot be missed.
            self.writer.register(cx.waker());
            let mut buffer = lock(&self.buffer);
            buffer.awaited = least;
            buffer.urgency().filter(|urgency| *urgency >= least).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for any work, and takes it before the next handler can hold it back.
    pub(crate) async fn next(&self) -> Batch {
        poll_fn(|cx| {
            self.writer.register(cx.waker());
            let mut buffer = lock(&self.buffer);
            buffer.awaited = Urgency::Background;
            if buffer.urgency().is_some() { Poll::Ready(buffer.take_batch()) } else { Poll::Pending }
        })
        .await
    }

    /// Takes the work, which may be none.
    pub(crate) fn take(&self) -> Batch {
        lock(&self.buffer).take_batch()
    }

    /// Reports the start of a write, for [`Log::running_write`].
    pub(crate) fn write_started(&self) {
        self.write_edges.fetch_add(1, Relaxed);
    }

    /// Reports that the running write has returned, with any result.
    pub(crate) fn write_ended(&self) {
        self.write_edges.fetch_add(1, Relaxed);
    }

    /// Runs the write of a checkpoint, so that [`Log::running_write`] reports it.
    pub(crate) async fn timing_checkpoint<T>(&self, write: impl Future<Output = T>) -> T {
        self.checkpoint_writes.fetch_add(1, Relaxed);
        let result = write.await;
        self.checkpoint_writes.fetch_sub(1, Relaxed);
        result
    }

    /// Reports that this node's events up to `emitted` are written, and that only their deferred fsync is
    /// left.
    pub(crate) fn written_without_fsync(&self, emitted: u64) {
        self.change(|buffer| buffer.durable = emitted);
    }

    /// Reports the result of a write and wakes all waiters.
    ///
    /// `synced` is this node's last durable event, or `None` if the write did not fit on the disk. While
    /// `full` is set, the node cannot emit.
    pub(crate) fn written(&self, synced: Option<u64>, full: bool) {
        self.change(|buffer| {
            if let Some(emitted) = synced {
                buffer.durable = emitted;
                buffer.fsynced = emitted;
                buffer.busy = false;
            }
            // Records were dropped while the disk was full. Record the types again before any event that
            // needs them, and request a checkpoint.
            if std::mem::replace(&mut buffer.full, full) && !full {
                buffer.peer_types_written.clear();
                (buffer.types_written, buffer.incomplete) = (0, true);
            }
        });
    }

    /// Requests another checkpoint after one has failed.
    pub(crate) fn set_incomplete(&self) {
        self.change(|buffer| buffer.incomplete = true);
    }

    /// Reports that a checkpoint has completed or failed.
    pub(crate) fn stored(&self, is_stored: bool) {
        self.change(|buffer| {
            buffer.storing -= 1;
            buffer.has_checkpoint |= is_stored;
            if is_stored && buffer.storing == 0 {
                buffer.skipped_in_state = buffer.skipped_at_cut;
            }
        });
    }

    /// Marks the log as closed and wakes all waiters.
    pub(crate) fn close(&self) {
        self.change(|buffer| buffer.closed = true);
    }

    fn change(&self, change: impl FnOnce(&mut Buffer)) {
        let mut buffer = lock(&self.buffer);
        change(&mut buffer);
        let woken = buffer.waiters.take();
        let durable = buffer.durable;
        let due = buffer.callers.partition_point(|(last, _)| *last <= durable || buffer.closed);
        let callers: Vec<_> = buffer.callers.drain(..due).collect();
        drop(buffer);
        callers.into_iter().for_each(|(last, caller)| caller.send(last <= durable));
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
            lock(&self.log.buffer).waiters.remove(key);
        }
    }
}
