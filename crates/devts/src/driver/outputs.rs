//! Executes the engine's outputs in order.

use super::Driver;
use crate::api::handle::StopError;
use crate::members::announcement::{Announcement, Availability};
use crate::members::member::{Member, PeerEvent};
use crate::members::views::View;
use crate::message::rejected::Rejected;
use crate::node_core::Cause;
use crate::node_core::join_error::JoinError;
use crate::queues::endpoint::Endpoint;
use crate::queues::mailbox::{Item, PeerCall, RequestTimes};
use crate::queues::skipped::Skip;
use crate::sync::lock;
use crate::text::one_line;
use crate::traces::TRACEPARENT;
use devts_proto::engine::{Call, ChangeKind, DialBack, MemberChange, Output, Refusal, Room, Undeliverable};
use devts_proto::member::Known;
use devts_proto::{Instant, Life, NodeId};
use log::Level;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

/// The maximum number of calls in one item. Their replies are sent together, and dispatch yields before the
/// next item.
const MAX_CALLS: usize = 16;
/// Calls above this size are not batched with others, because flow control credit is returned only after a
/// whole batch has been handled.
const MAX_SHARED: usize = 1024;

impl Driver {
    /// Executes all pending outputs of the engine.
    pub(super) fn perform_outputs(&mut self, now: Instant) {
        loop {
            match self.engine.poll_output(now) {
                Output::Wait(_) if self.calls.retry(&mut self.engine, now) => {}
                Output::Wait(until) => {
                    self.engine_deadline = until;
                    self.initial_members = None; // from now on, their joins are reported
                    break;
                }
                Output::Dial { link, to } => self.links.dial(&self.core, link, to, self.joined),
                Output::Write(link) => self.links.request_write(link),
                Output::Close { link, reason, last } => self.links.close(&self.core, link, &reason, &last),
                Output::Joined { donors } => self.joined(now, donors),
                Output::Refused { refusal, text } => self.refused(refusal, &text),
                Output::SeedRefused { refusal, text } => self.seed_refused(refusal, &text),
                Output::DialledBack { address, result, .. } => self.dialled_back(address, result),
                Output::Superseded { address } => self.superseded(address),
                Output::IdInUse { address } => self.id_in_use(address),
                Output::Supersedes { older, address } => self.supersedes(older, address),
                Output::Exhausted => {
                    self.core.log_line(Level::Warn, "devts::membership", StopError::Exhausted);
                    self.core.stop(Cause::Exhausted);
                }
                Output::Member(change) => {
                    self.review_origin(change.member.life);
                    if matches!(change.kind, ChangeKind::Joined | ChangeKind::Left | ChangeKind::Failed) {
                        self.review_sibling(&change.member);
                    }
                    self.note_reunion(now, &change);
                    self.update_headcount(&change);
                    self.note_change_of_majority(&change);
                    self.member_changed(now, &change);
                }
                Output::ClusterRecord => self.record.needs_review = true,
                Output::Slow { node, excluded } => self.slow(node, excluded),
                output => self.deliver(now, output),
            }
        }
        if !self.changes.is_empty() {
            self.publish_view();
        }
        if self.minority.needs_review {
            self.enforce_minority_rule(now);
        }
        if self.record.needs_review {
            self.review_record(now);
        }
        if !self.joined && self.engine.id_in_use().is_none() {
            *lock(&self.core.joining.duplicate) = None; // the other process has stopped, or we have joined
        }
        if self.awaits_dial_back && !self.engine.awaits_dial_back() {
            self.awaits_dial_back = false;
            self.core.dialled_back(Ok(())); // a failure would have been an output
        }
        while let Some((from, request)) = self.answers.just_answered.pop() {
            self.core.interests.remove(Some(from), request);
        }
        while let Some(peer) = self.calls.overloaded.pop() {
            self.core.report_overload_of(peer);
        }
        for (to, ty, why) in std::mem::take(&mut self.calls.failed) {
            self.undeliverable(to, ty, why);
        }
        self.release();
    }

    /// Passes received messages to dispatch, and the results of calls to their callers.
    fn deliver(&mut self, now: Instant, output: Output) {
        match output {
            Output::Types { origin, first, entries } => {
                self.learn_queries(origin, first, &entries);
                self.review_origin(origin);
                self.pass(Item::Types { origin, first, entries });
            }
            Output::Shape { by, of, shape } => self.on_announcement(by, of, shape),
            Output::Info { of, info, shape: schema } => {
                self.core.infos.learn(of, info, schema, |node| self.engine.known_of(*node).is_some());
            }
            Output::Events { origin, first, count, events, via } => {
                self.lower_baseline(origin, first);
                self.route_events(origin, (first, count), events, via);
            }
            Output::Gap { origin, first, last } => {
                self.lower_baseline(origin, first);
                self.route_gap(origin, first, last);
            }
            Output::Skipped { origin, last } => self.skip_events(origin, Skip::up_to(last)),
            Output::Forgotten { origin } => {
                self.answers.forget(origin);
                self.forget_route(origin);
                self.pass(Item::Forgotten { origin });
            }
            Output::Ending { origin } => self.await_last_events(origin),
            Output::Ended { origin } => {
                self.store_summary(origin);
                self.last_events_arrived(origin);
            }
            Output::Call { from, call, cost } => {
                if !self.answer_query(now, from, &call, cost) {
                    self.call(now, from, call, cost);
                }
            }
            Output::Interest { from, request, interest } => {
                self.core.interests.set(Some(from), request, interest)
            }
            Output::Reply { from, request, result } => self.calls.replied(from, request, result),
            Output::Undeliverable { to, why, types, receipts } => {
                types.into_iter().for_each(|ty| self.undeliverable(to, ty, why));
                receipts.into_iter().for_each(|receipt| self.calls.acknowledged(receipt, Err(why)));
            }
            Output::Delivered { receipt, .. } => self.calls.acknowledged(receipt, Ok(())),
            // The next round takes the batch from the outbox.
            Output::Room(Room::Events) => self.core.driver.wake(),
            Output::Room(Room::Calls(peer)) => self.calls.unblocked.push(peer),
            Output::Room(Room::Channel(peer, channel)) => {
                self.calls.channels.retry(&mut self.engine, peer, channel);
            }
            Output::ChannelData { peer, channel, body } => {
                self.calls.channels.on_data(&mut self.engine, peer, channel, body);
            }
            Output::ChannelFailed { peer, channel, text } => {
                self.calls.channels.on_failure(peer, channel, text)
            }
            Output::ChannelClosed { peer, channel, why } => self.calls.channels.on_closed(peer, channel, why),
            output => self.deliver_state_transfer(now, output),
        }
    }

    fn deliver_state_transfer(&mut self, now: Instant, output: Output) {
        match output {
            Output::StateAsked { from, ask: request_id, vector, merge } => {
                let deadline = now + self.core.config.donor_timeout;
                self.state_requests.add(deadline, from, request_id);
                self.items.push_back(Item::SnapshotRequested { from, request_id, vector, merge, deadline });
            }
            Output::StateArriving { from, ask: request_id, received, len } => {
                self.items.push_back(Item::SnapshotProgress { from, request_id, received, len });
            }
            Output::StateGiven { from, ask: request_id, vector, state } => {
                self.core.awaited.received_snapshot();
                let forgotten = self.forgotten_origins(&vector);
                self.items.push_back(Item::SnapshotReceived { from, request_id, vector, forgotten, state });
            }
            Output::StateRefused { from, ask: request_id, why } => {
                self.core.awaited.refused(from, why);
                self.items.push_back(Item::SnapshotRefused { from, request_id, why })
            }
            other => debug_assert!(false, "unhandled engine output: {other:?}"),
        }
    }

    fn on_announcement(&mut self, by: Life, key: String, text: String) {
        let Some(announcement) = Announcement::decode(key, text) else { return };
        match announcement {
            Announcement::StateSchema(schema) => self.pass(Item::StateSchema { of: by, schema }),
            Announcement::GapRank(rank) => self.items.push_back(Item::Rank { of: by.node, rank }),
            Announcement::UnreadRank(rank) => self.items.push_back(Item::UnreadRank { of: by, rank }),
            Announcement::Generation(generation) => self.pass(Item::Generation { of: by, generation }),
            Announcement::Lineages(lineages) => self.pass(Item::Lineages { of: by, lineages }),
            Announcement::Roster { kind, roster } if kind == self.core.kind => self.adopt_roster(*roster),
            Announcement::Roster { .. } | Announcement::EncodingSnapshot(None) => {}
            Announcement::EncodingSnapshot(Some(_)) => {
                self.core.awaited.encoding(by.node, self.core.runtime.now())
            }
            Announcement::SnapshotFailure(why) => self.core.awaited.announced(by.node, why),
            Announcement::Availability(availability) => {
                self.engine.set_unavailable(by, availability != Availability::Available);
                self.core.picks.learn_hint(by, availability, self.core.runtime.now());
            }
            Announcement::Status { key, value } => self.learn_status(by, &key, &value),
            Announcement::MessageSchemas { kind, schemas } => {
                self.core.messages.learn(by, kind, &schemas, |node| self.engine.known_of(*node).is_some())
            }
        }
    }

    // ---- Membership ----

    /// Handles this node's admission to the cluster.
    fn joined(&mut self, now: Instant, donors: Vec<NodeId>) {
        self.joined = true;
        self.engine.seed_node().map(|node| self.core.joining.joined_through.set(node));
        self.log_joined();
        let life = self.engine.me().life;
        let others = self.engine.view().map(|claim| claim.life).filter(|other| *other != life);
        self.initial_members = Some(others.collect());
        self.publish_view();
        let origins = self.engine.vector().into_keys().chain(self.core.origins.all());
        origins.for_each(|origin| _ = self.review_origin(origin));
        self.awaits_dial_back = true;
        self.name_watcher.start(&self.core);
        self.take_headcount_at_join();
        self.note_origins(now);
        self.roster.joined_at = now;
        let join = Box::new(self.join_point(now));
        self.items.push_back(Item::Joined { life, donors, join });
        self.items.extend(self.duplicate_id.take().map(Item::Peer));
        // Events that were emitted before the join can be sent now.
        self.core.driver.wake();
    }

    /// Returns whether the outputs that are being processed include this node's join.
    pub(super) fn has_just_joined(&self) -> bool {
        self.initial_members.is_some()
    }

    /// Removes events that arrived with the welcome message from the join baseline, which lists the events
    /// that this node has missed. The engine delivers these events right after the join, so they are not
    /// missing.
    fn lower_baseline(&mut self, origin: Life, first: u64) {
        if !self.has_just_joined() {
            return;
        }
        for item in &mut self.items {
            if let Item::Joined { join, .. } = item
                && let Some(last) = join.baseline.get_mut(&origin)
            {
                *last = (*last).min(first - 1);
            }
        }
    }

    fn refused(&mut self, refusal: Refusal, text: &str) {
        let text = one_line(text);
        let by_member = || format!("a member refuses this node: {refusal}: {text}");
        let why = if refusal == Refusal::NotThatNode { text.clone() } else { by_member() };
        self.core.log_problem(Level::Warn, "devts::membership", &why, &why);
        if !self.joined {
            let untrusted = self.links.untrusted_seed().filter(|_| refusal == Refusal::NotThatNode);
            self.core.joined(Err(untrusted.unwrap_or(JoinError::Refused { refusal, text })));
            self.core.stop(Cause::Requested);
        }
    }

    /// Handles a seed node that this node has refused.
    fn seed_refused(&mut self, refusal: Refusal, text: &str) {
        let error = JoinError::SeedRefused { refusal, text: one_line(text) };
        self.core.log_problem(Level::Warn, "devts::membership", &error.to_string(), &error);
        if !self.joined {
            self.core.joined(Err(error));
            self.core.stop(Cause::Requested);
        }
    }

    /// Handles the result of the dial-back, in which a member checks that this node's advertised address is
    /// reachable.
    fn dialled_back(&self, address: SocketAddr, result: DialBack) {
        let why = match result {
            DialBack::Reached => return,
            DialBack::Refused => "nothing is listening there",
            DialBack::NoAnswer => "nothing answers there; a firewall may drop the connections",
            DialBack::OtherNode => "another node is there",
        };
        let error = JoinError::Unreachable { address, why: why.into() };
        self.core.log_line(Level::Warn, "devts::membership", &error);
        self.core.dialled_back(Err(error));
    }

    fn member_changed(&mut self, now: Instant, change: &MemberChange) {
        let member = Member::new(&change.member, &self.core.infos);
        let is_initial = change.kind == ChangeKind::Joined
            && self.initial_members.as_mut().is_some_and(|initial| initial.remove(&member.life()));
        self.log_change(now, change, is_initial);
        let event = PeerEvent::new(change.kind, member);
        if is_initial {
            return;
        }
        self.changes.push((event.clone(), change.version));
        match change.kind {
            _ if !self.joined => {}
            ChangeKind::Left | ChangeKind::Failed => {
                self.end_after_events(change.member.life, Item::Peer(event));
            }
            _ => self.pass(Item::Peer(event)),
        }
    }

    /// Logs that a slow member has been excluded from flow control, or included again.
    fn slow(&self, node: NodeId, excluded: bool) {
        let name = self.name(node);
        if excluded {
            let text = format!(
                "{name} consumes events too slowly, so emitters no longer wait for it: look for slow turns \
                 in its log"
            );
            self.core.log_problem(Level::Warn, "devts::node", &format!("excluded {node}"), text);
        } else {
            self.core.log_line(Level::Info, "devts::node", format_args!("{name} keeps up with events again"));
        }
    }

    /// Records a change of this node's own info, address or readiness.
    pub(super) fn own_info_changed(&mut self) {
        let event = PeerEvent::Updated(Member::new(self.engine.me(), &self.core.infos));
        self.changes.push((event, self.engine.view_version()));
    }

    /// Publishes the changed view.
    fn publish_view(&mut self) {
        self.changes.sort_by_key(|(_, version)| *version);
        let member = |claim| Member::new(claim, &self.core.infos);
        let view = || View::new(self.engine.view_version(), self.engine.view().map(member).collect());
        if self.joined && !self.has_just_joined() {
            self.core.views.change(self.engine.view_version(), &self.changes);
        } else {
            self.core.views.begin(view(), &self.changes); // contains the initial members
        }
        debug_assert_eq!(*self.core.views.view(), *view(), "the published view has diverged from the engine");
        self.changes.iter().for_each(|(event, _)| self.core.monitor.member(event));
        self.changes.clear();
        self.calls.forget_idle();
        self.update_relayed_statuses();
        self.record.needs_review = true;
    }

    // ---- Calls ----

    fn call(&mut self, now: Instant, from: Life, call: Call, cost: usize) {
        let (ty, request, body) = match call {
            Call::Send { ty, body } => (ty, None, body),
            Call::Request { request, ty, body, deadline } => {
                // The ids of a peer that has returned can start over, while a handler holds an old reply.
                self.core.interests.remove(Some(from), request);
                (ty, Some((request, RequestTimes { arrived: now, deadline })), body)
            }
            Call::Open { channel, ty, body } => {
                let endpoint = Arc::new(Endpoint::new(from, Some(channel)));
                self.calls.channels.add(endpoint.clone(), channel, VecDeque::new());
                return self.pass(Item::Open { from, ty, body, endpoint, cost });
            }
            other => return debug_assert!(false, "unhandled call type: {other:?}"),
        };
        let call = PeerCall { request, body, cost };
        match self.items.back_mut() {
            Some(Item::Calls { from: before, ty: before_ty, first, more })
                if (*before, *before_ty) == (from, ty)
                    && first.cost.max(cost) <= MAX_SHARED
                    && more.len() + 1 < MAX_CALLS
                    && self.ended_lives.is_empty() =>
            {
                more.push_back(call);
            }
            _ => self.pass(Item::Calls { from, ty, first: call, more: VecDeque::new() }),
        }
    }

    fn undeliverable(&mut self, to: NodeId, ty: u16, why: Undeliverable) {
        let name = self.core.outbox().types.name(ty).to_string();
        if name == TRACEPARENT {
            return; // the message that follows the trace context is reported instead
        }
        self.core.monitor.undeliverable(to, &name, why);
        let rejected = Rejected::Undeliverable { to, name, why };
        // Messages can always race with a member's shutdown, because it refuses calls before it leaves. That
        // is not worth a warning. Background traffic is lost with every member that goes, which has a log
        // line of its own.
        let has_left = self.engine.known_of(to).is_some_and(Known::has_left);
        let is_leaving = has_left || self.engine.is_stopping(to);
        let is_background = self.core.outbox().types.is_background(ty);
        // The stores of a process all send the same events, so only the kind tells them apart.
        let text = format!("{rejected} (sent by `{}`)", self.core.kind);
        if is_background {
            self.core.log_line(Level::Debug, "devts::node", text);
        } else {
            let level = if is_leaving { Level::Info } else { Level::Warn };
            self.core.log_problem(level, "devts::node", &rejected.kind(), text);
        }
        self.items.push_back(Item::Rejected(rejected));
    }
}
