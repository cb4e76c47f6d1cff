//! Passes the events and commands of callers and dispatch to the engine.

use super::{Driver, Stopping};
use crate::members::announcement::{Announcement, Availability};
use crate::members::info::Published;
use crate::queues::batch::Buffer;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use devts_proto::Instant;
use devts_proto::engine::Outcome;
use std::time::Duration;

impl Driver {
    /// Drains the outbox into the engine: first new types, then events, then commands.
    pub(super) fn take_commands(&mut self, now: Instant) {
        if self.unsynced.is_some_and(|last| self.has_synced(last)) {
            self.unsynced = None;
            self.pass_on(now);
        }
        let urgent = self.take_outbox();
        if self.unsynced.is_none() {
            self.pass_on(now);
        }
        for command in urgent {
            self.perform(now, command, &[]);
        }
        self.calls.expire(now);
        if self.state_requests.expire(&mut self.engine, now) {
            // The gate made emitters wait for the sake of the expired request, and a handler may in turn be
            // waiting for one of those emitters. Open it. Dispatch closes it again if other snapshot requests
            // need it.
            self.core.set_gate(Gate::Donating, false);
        }
        self.release();
    }

    /// Takes the contents of the outbox, unless the previous batch is still waiting for its fsync. Returns
    /// the urgent commands, which never wait.
    ///
    /// Commands are held back along with the events. A reply or call shows a peer that a handler has run, so
    /// it must not leave the node before the events of that handler are durable.
    fn take_outbox(&mut self) -> Vec<Command> {
        let may_emit = self.joined && self.engine.may_emit();
        let mut outbox = self.core.outbox();
        let urgent = outbox.take_urgent();
        if self.unsynced.is_none() {
            let last = outbox.count();
            let woken = outbox.swap(&mut self.queue, may_emit.then_some(&mut self.taken));
            drop(outbox);
            woken.wake();
            self.unsynced = (!self.has_synced(last)).then_some(last);
        }
        urgent
    }

    /// Returns whether this node's events up to `last` are durable. Always true without a journal.
    fn has_synced(&self, last: u64) -> bool {
        self.core.log.as_ref().is_none_or(|log| log.is_durable(last))
    }

    /// Passes on the durable events of a batch whose later ones wait for a slow or a full disk.
    ///
    /// Their callers have been told that they are emitted, and a node that catches up waits for them.
    pub(super) fn pass_on_durable_events(&mut self, now: Instant) {
        self.take_delayed_events();
        let (Some(last), Some(log)) = (self.unsynced, &self.core.log) else { return };
        let taken: u64 = self.taken.iter().map(Buffer::count).sum();
        let mut durable = taken.saturating_sub(last.saturating_sub(log.last_durable()));
        self.pass_on_types();
        for buffer in self.taken.iter_mut().filter(|buffer| !buffer.bytes.is_empty()) {
            if durable == 0 {
                break;
            }
            let mut front = buffer.take_front(durable);
            durable -= front.count();
            self.engine.emit(now, &front.marks, &mut front.bytes);
        }
    }

    /// A batch that was taken while the send window was full has left its events in the outbox. This adds
    /// them once the window has capacity, so that the durable ones need not wait for the rest of the batch.
    fn take_delayed_events(&mut self) {
        let lacks_events = self.unsynced.is_some() && self.taken.iter().all(|buffer| buffer.bytes.is_empty());
        if lacks_events && self.joined && self.engine.may_emit() {
            let mut outbox = self.core.outbox();
            self.unsynced = Some(outbox.count());
            let woken = outbox.take_events(&mut self.queue, &mut self.taken);
            drop(outbox);
            woken.wake();
        }
    }

    fn pass_on_types(&mut self) {
        if !self.queue.types.is_empty() {
            self.engine.add_types(std::mem::take(&mut self.queue.types));
        }
    }

    fn pass_on(&mut self, now: Instant) {
        self.pass_on_types();
        for buffer in self.taken.iter_mut().filter(|buffer| !buffer.bytes.is_empty()) {
            let capacity = buffer.bytes.capacity();
            self.engine.emit(now, &buffer.marks, &mut buffer.bytes);
            buffer.reset(capacity);
        }
        for (via, events, calls) in self.queue.consumed.drain() {
            self.engine.consumed(via, events, calls);
        }
        if !self.queue.list.is_empty() {
            let mut list = std::mem::take(&mut self.queue.list);
            let bodies = std::mem::take(&mut self.queue.bodies);
            for command in list.drain(..) {
                self.perform(now, command, &bodies);
            }
            (self.queue.list, self.queue.bodies) = (list, bodies);
            self.queue.reset();
        }
    }

    fn perform(&mut self, now: Instant, command: Command, bodies: &[u8]) {
        let engine = &mut self.engine;
        let calls = &mut self.calls;
        match command {
            Command::Call { to, ty, body, kind } => calls.call(engine, now, (to, ty), &bodies[body], kind),
            Command::Cancel { to, call } => calls.cancel(engine, to, call),
            Command::LeaveBehind { to, call } => calls.leave_behind(engine, to, call),
            Command::Reply { to, request, outcome, body } => {
                self.core.interests.remove(Some(to), request);
                engine.reply(to, request, outcome, &bodies[body])
            }
            Command::UrgentReply { to, request, body } => {
                self.core.interests.remove(Some(to), request);
                engine.reply(to, request, Outcome::Ok, &body)
            }
            Command::ReplyOwn { tx, reply } => tx.send(reply),
            Command::Deferred { to, request } => engine.deferred(to, request),
            Command::OpenOwn(ends) => calls.channels.own.open(ends),
            Command::ChannelSend { endpoint, body } => calls.channels.send(engine, &endpoint, &bodies[body]),
            Command::Announce(announcement) => announcement.send(engine),
            Command::ChannelClose { endpoint, why } => calls.channels.close(engine, &endpoint, why),
            Command::ChannelConsumed { endpoint, bytes } => calls.channels.consumed(engine, &endpoint, bytes),
            Command::SetInfo(Published { info, schema }) => {
                self.core.infos.learn_own(self.core.node, &info, &schema);
                engine.set_info(info);
                engine.set_shape("info", &schema);
                self.own_info_changed();
            }
            Command::SetAddress(address) => {
                engine.set_address(address);
                self.own_info_changed();
            }
            // It has waited for a disk that hung, and the watchdog decides when the node returns.
            Command::SetReady if self.core.condition.is_aside() => {}
            Command::SetReady => {
                engine.set_ready();
                self.own_info_changed();
            }
            Command::SetAvailable(_) if self.stopping.is_some() => {}
            Command::SetAvailable(true) => self.announce_availability(Availability::Available, now),
            Command::SetAvailable(false) => self.announce_availability(Availability::Starting, now),
            Command::DiskFullChanged => self.renew_announcement(now),
            Command::RequestSnapshot { donor, request_id, vector, merge } => {
                engine.ask_state(donor, request_id, vector, merge)
            }
            Command::SnapshotStarted { to, request_id } => self.state_requests.answered(to, request_id),
            Command::SendSnapshot { to, request_id, vector, state, schema } => {
                Announcement::StateSchema(schema).send(engine); // the schema must arrive before the snapshot
                Announcement::SnapshotFailure(None).send(engine);
                engine.give_state(to, request_id, vector, state);
            }
            Command::RefuseSnapshot { to, request_id, why } => {
                engine.refuse_state(to, request_id, why);
                self.state_requests.answered(to, request_id);
            }
            Command::Restored(vector) => engine.restored(now, &vector),
            Command::Exchange => self.start_exchange(now),
            Command::AwaitEvents { target, done } => self.await_events(now, target, done),
            Command::Query { topic, body, tx } => tx.send(self.answer(now, topic, &body)),
            Command::Stats(tx) => tx.send(self.stats(now)),
            Command::Why { node, tx } => tx.send(self.why(now, node)),
            Command::Stop => self.begin_stop(now),
            Command::Drained => self.note_drained(now),
        }
    }

    fn begin_stop(&mut self, now: Instant) {
        self.stopping.get_or_insert(Stopping::new(now, self.core.leave_timeouts().flush));
        // Only requests are refused for now. A node that uses Raft needs further sends from its peers to
        // complete the requests that it has accepted.
        self.engine.refuse_requests();
        self.announce_availability(Availability::Stopping, now);
        self.end_all();
        self.note_origins(now);
        self.items.push_back(Item::Stopping);
    }

    fn note_drained(&mut self, now: Instant) {
        self.engine.refuse_calls();
        let stopping = Stopping::new(now, self.core.leave_timeouts().flush);
        let stopping = self.stopping.get_or_insert(stopping);
        stopping.drained = true;
        let for_state = self.core.log.as_ref().map_or(Duration::ZERO, |log| log.time_for_checkpoint());
        stopping.deadline = stopping.deadline + for_state;
        self.core.set_extra_time_to_leave(for_state);
    }

    /// Releases the outbox capacity of the calls that the engine has accepted, and wakes blocked callers.
    pub(super) fn release(&mut self) {
        if self.calls.accepted.is_empty() {
            return;
        }
        let woken = self.core.outbox().release(self.calls.accepted.drain(..));
        woken.wake();
    }
}
