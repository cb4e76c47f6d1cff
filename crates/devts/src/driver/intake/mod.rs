//! Takes the contents of the outbox in batches, and holds each batch back until its events are durable.
//!
//! [`Intake`] keeps these invariants:
//!
//! - The engine gets an event only once it is durable, and after its type.
//! - Commands are held back along with the events. A reply or call shows a peer that a handler has run, so it
//!   must not leave the node before the events of that handler are durable. Only urgent commands never wait.
//! - At most one batch is held. Later contents stay in the outbox, whose limits make their callers wait.

use crate::node_core::Core;
use crate::queues::batch::Buffer;
use crate::queues::command::{Command, Commands};
use devts_proto::Instant;
use devts_proto::engine::Engine;

/// The batch that was last taken from the outbox. See the module documentation.
#[derive(Default)]
pub(super) struct Intake {
    /// Buffers that are swapped with those of the outbox.
    queue: Commands,
    taken: Vec<Buffer>,
    /// While the events taken from the outbox are waiting for their fsync, the sequence number of the last
    /// one.
    unsynced: Option<u64>,
}

/// Commands that may be performed now, and the buffer that contains their bodies.
pub(super) struct DueCommands {
    pub(super) list: Vec<Command>,
    pub(super) bodies: Vec<u8>,
}

impl Intake {
    /// Returns whether a batch is waiting for its fsync.
    pub(super) fn is_waiting(&self) -> bool {
        self.unsynced.is_some()
    }

    /// Ends the wait of a batch that has become durable. Returns whether it did.
    pub(super) fn end_wait(&mut self, core: &Core) -> bool {
        self.unsynced.take_if(|last| has_synced(core, *last)).is_some()
    }

    /// Takes the contents of the outbox, unless the previous batch is still waiting for its fsync. Returns
    /// the urgent commands. Events stay in the outbox until the node has joined and may emit.
    pub(super) fn take_outbox(&mut self, core: &Core, engine: &mut Engine, has_joined: bool) -> Vec<Command> {
        let may_emit = has_joined && engine.may_emit();
        let mut outbox = core.outbox();
        let urgent = outbox.take_urgent();
        if self.unsynced.is_none() {
            let last = outbox.count();
            let woken = outbox.swap(&mut self.queue, may_emit.then_some(&mut self.taken));
            drop(outbox);
            woken.wake();
            self.unsynced = (!has_synced(core, last)).then_some(last);
        }
        urgent
    }

    /// Passes the types, events and credit of the batch to the engine, unless the batch is waiting. Returns
    /// its commands, if it has any. The caller performs them, and then calls [`Intake::recycle`].
    pub(super) fn pass_on(&mut self, engine: &mut Engine, now: Instant) -> Option<DueCommands> {
        if self.is_waiting() {
            return None;
        }
        self.pass_on_types(engine);
        for buffer in self.taken.iter_mut().filter(|buffer| !buffer.bytes.is_empty()) {
            let capacity = buffer.bytes.capacity();
            engine.emit(now, &buffer.marks, &mut buffer.bytes);
            buffer.reset(capacity);
        }
        for (via, events, calls) in self.queue.consumed.drain() {
            engine.consumed(via, events, calls);
        }
        let Commands { list, bodies, .. } = &mut self.queue;
        (!list.is_empty()).then(|| DueCommands { list: std::mem::take(list), bodies: std::mem::take(bodies) })
    }

    /// Keeps the buffers of performed commands for the next batch.
    pub(super) fn recycle(&mut self, performed: DueCommands) {
        self.queue.list = performed.list;
        self.queue.bodies = performed.bodies;
        self.queue.reset();
    }

    /// Passes on the durable events of a batch whose later ones wait for a slow or a full disk.
    ///
    /// Their callers have been told that they are emitted, and a node that catches up waits for them.
    pub(super) fn pass_on_durable_events(
        &mut self,
        core: &Core,
        engine: &mut Engine,
        now: Instant,
        has_joined: bool,
    ) {
        self.take_delayed_events(core, engine, has_joined);
        let (Some(last), Some(log)) = (self.unsynced, &core.log) else { return };
        let taken: u64 = self.taken.iter().map(Buffer::count).sum();
        let mut durable = taken.saturating_sub(last.saturating_sub(log.last_durable()));
        self.pass_on_types(engine);
        for buffer in self.taken.iter_mut().filter(|buffer| !buffer.bytes.is_empty()) {
            if durable == 0 {
                break;
            }
            let mut front = buffer.take_front(durable);
            durable -= front.count();
            engine.emit(now, &front.marks, &mut front.bytes);
        }
    }

    /// A batch that was taken while the send window was full has left its events in the outbox. This adds
    /// them once the window has capacity, so that the durable ones need not wait for the rest of the batch.
    fn take_delayed_events(&mut self, core: &Core, engine: &mut Engine, has_joined: bool) {
        let lacks_events = self.unsynced.is_some() && self.taken.iter().all(|buffer| buffer.bytes.is_empty());
        if lacks_events && has_joined && engine.may_emit() {
            let mut outbox = core.outbox();
            self.unsynced = Some(outbox.count());
            let woken = outbox.take_events(&mut self.queue, &mut self.taken);
            drop(outbox);
            woken.wake();
        }
    }

    fn pass_on_types(&mut self, engine: &mut Engine) {
        if !self.queue.types.is_empty() {
            engine.add_types(std::mem::take(&mut self.queue.types));
        }
    }
}

/// Returns whether this node's events up to `last` are durable. Always true without a journal.
fn has_synced(core: &Core, last: u64) -> bool {
    core.log.as_ref().is_none_or(|log| log.is_durable(last))
}
