//! Passes the events and commands of callers and dispatch to the engine.

use super::{Driver, Stopping};
use crate::members::announcement::{Announcement, Availability};
use crate::members::info::Published;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use devts_proto::Instant;
use devts_proto::engine::Outcome;
use std::time::Duration;

impl Driver {
    /// Drains the outbox into the engine: first new types, then events, then commands.
    pub(super) fn take_commands(&mut self, now: Instant) {
        if self.intake.end_wait(&self.core) {
            self.pass_on(now);
        }
        let urgent = self.intake.take_outbox(&self.core, &mut self.engine, self.joined);
        self.pass_on(now);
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

    fn pass_on(&mut self, now: Instant) {
        let Some(mut commands) = self.intake.pass_on(&mut self.engine, now) else { return };
        for command in commands.list.drain(..) {
            self.perform(now, command, &commands.bodies);
        }
        self.intake.recycle(commands);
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
            Command::ReviewRecord => self.record.needs_review = true,
            Command::CreateCluster { missing } => self.create_cluster(now, &missing),
            Command::RequestKind => self.request_kind(now),
            Command::Exchange => self.start_exchange(now),
            Command::AwaitEvents { target, done } => self.await_events(now, target, done),
            Command::Query { topic, body, tx } => tx.send(self.answer(now, topic, &body)),
            Command::Stats(tx) => tx.send(self.stats(now)),
            Command::Why { node, tx } => tx.send(self.why(now, node)),
            Command::Stop => self.begin_stop(now),
            Command::ExtendStop(time) => self.extend_stop(now + time),
            Command::Drained => self.note_drained(now),
        }
    }

    fn extend_stop(&mut self, until: Instant) {
        if let Some(stopping) = &mut self.stopping {
            stopping.deadline = stopping.deadline.max(until);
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
        let latest = stopping.deadline;
        let stopping = self.stopping.get_or_insert(stopping);
        stopping.deadline = stopping.deadline.min(latest); // without the extension that the hook has not used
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
