//! Runs the handlers of events and calls. Consecutive events of the same type are handled by a single future
//! (one *turn*), which avoids boxing a future for every event.

use super::Dispatch;
use crate::api::channel::End;
use crate::api::event_reader::EventReader;
use crate::api::reply::Replier;
use crate::api::turn::{Turn, Undecodable};
use crate::config::OnPanic;
use crate::data::record::skip;
use crate::message::definitions::namespace;
use crate::message::rejected::Rejected;
use crate::node_core::overload::DueRequest;
use crate::node_core::turn::TurnMarker;
use crate::queues::endpoint::Endpoint;
use crate::queues::mailbox::{Item, PeerCall, RequestToSelf};
use crate::queues::outbox::HandledOwn;
use crate::queues::subscribers::Delivery;
use crate::sync::oneshot::Sender;
use bytes::Bytes;
use devts_codec::encode::Codec;
use devts_proto::claim::{TypeEntry, event_at};
use devts_proto::engine::Outcome;
use devts_proto::{Instant, Life, NodeId};
use log::Level;
use std::collections::VecDeque;
use std::sync::Arc;

impl Dispatch {
    /// Handles a batch of peer events. If dispatch has to yield midway, the remainder is requeued at the
    /// front.
    pub(super) async fn peer_events(
        &mut self,
        (origin, first, count): (Life, u64, u32),
        events: Bytes,
        via: Option<NodeId>,
    ) {
        let end = first + u64::from(count);
        let mut len = events.len();
        let left = self.events((origin, first, count), events).await;
        if let Some((first, events)) = left {
            len -= events.len();
            let count = (end - first) as u32;
            self.scheduler.requeue(Item::Events { origin, first, count, events, via });
        }
        match via {
            Some(via) => self.scheduler.consumed(&self.core, via, len, 0),
            None => self.core.mailbox.prepaid_handled(len),
        }
    }

    /// Handles `count` events of `origin` starting at `first`, skipping those that the state already
    /// contains. If dispatch has to yield midway, returns the next sequence number and the remaining events.
    async fn events(
        &mut self,
        (origin, first, count): (Life, u64, u32),
        events: Bytes,
    ) -> Option<(u64, Bytes)> {
        let last = first + u64::from(count) - 1;
        let known = self.event_set.track(origin);
        if last <= known {
            return None;
        }
        let new = first.max(known + 1);
        let start = skip(&events, new - first);
        if self.core.origins.is_ignored(origin) {
            self.forward_ignored(origin, &events, start);
            self.event_set.skip_events(&self.core, origin, last);
            return None;
        }
        self.core.outcomes.begin_batch(new);
        let (end, handled) = self.run_turns(Some(origin), events.clone(), start).await;
        // A handler panicked and the node is stopping. The batch is not recorded, so the next start does not
        // replay it.
        if self.ended.is_some() {
            return None;
        }
        self.event_set.record_handled(&self.core, (origin, new, handled), &events[start..end]);
        let next = new + u64::from(handled);
        (next <= last).then(|| (next, events.slice(end..)))
    }

    /// Handles events that this node emitted to itself, skipping those that a restored snapshot already
    /// contained.
    pub(super) async fn own_events(&mut self, (first, last): (u64, u64), events: Vec<u8>) {
        let known = self.life.map_or(0, |life| self.event_set.last(life));
        let contained = (known + 1).saturating_sub(first);
        self.core.subscribers.skip(contained.min(last + 1 - first));
        let start = skip(&events, contained);
        let events = Bytes::from(events);
        self.core.outcomes.begin_batch(first.max(known + 1));
        let (end, handled) = self.run_turns(None, events.clone(), start).await;
        let next = first.max(known + 1) + u64::from(handled);
        self.release_own(HandledOwn::Events { bytes: end, last: last.min(next - 1) });
        if end < events.len() {
            self.scheduler.requeue(Item::OwnEvents { first: next, last, events: events[end..].to_vec() });
        }
    }

    /// Runs the handlers for the events in `bytes`, starting at byte offset `at`, until the batch ends or
    /// dispatch has to yield. Returns the offset reached and the number of events handled.
    pub(super) async fn run_turns(
        &mut self,
        origin: Option<Life>,
        bytes: Bytes,
        mut at: usize,
    ) -> (usize, u32) {
        let mut passed = 0;
        let until = self.scheduler.slice_end();
        while let Some((_, ty)) = bytes.get(at..).and_then(event_at) {
            let from = self.life_of(origin);
            *self.node.turn() = Turn { until, ..Turn::new(from) };
            self.node.turn().reader = EventReader::run(bytes.clone(), at, ty, passed);
            self.run_turn(origin, ty).await;
            (at, passed) = self.node.turn().reader.place();
            if self.ended.is_some() || self.node.must_yield() {
                break;
            }
        }
        (at, passed)
    }

    fn life_of(&self, origin: Option<Life>) -> Life {
        origin.or(self.life).unwrap_or(Life { node: self.core.node, boot: 0 })
    }

    /// Handles consecutive calls from a peer in one turn. If dispatch has to yield midway, the remainder is
    /// requeued at the front.
    pub(super) async fn calls(&mut self, (from, ty): (Life, u16), first: PeerCall, more: VecDeque<PeerCall>) {
        let cost = |calls: &VecDeque<PeerCall>| calls.iter().map(|call| call.cost).sum::<usize>();
        let count = more.len();
        let sum = first.cost + cost(&more);
        let until = self.scheduler.slice_end();
        let target = self.targets.get(Some(from), ty);
        let (codec, unfollowed, may_refuse) = target.map_or((Codec::Postcard, 0, false), |target| {
            (target.codec, target.unfollowed, target.may_refuse)
        });
        let urgent = self.scheduler.urgent_request();
        let turn = self.node.turn();
        *turn = Turn {
            until,
            codec,
            unfollowed,
            may_refuse,
            urgent,
            began: self.scheduler.now(),
            calls: more,
            ..Turn::new(from)
        };
        if turn.begin_call(&self.core, first) || turn.next_call(&self.core) {
            self.run_turn(Some(from), ty).await;
        }
        let mut left = std::mem::take(&mut self.node.turn().calls);
        self.scheduler.count_calls(count - left.len());
        self.scheduler.consumed(&self.core, from.node, 0, sum - cost(&left));
        if let Some(first) = left.pop_front() {
            self.scheduler.requeue(Item::Calls { from, ty, first, more: left });
        }
    }

    /// Handles the event that opens a channel. `origin` is `None` for this node itself.
    pub(super) async fn open(&mut self, origin: Option<Life>, ty: u16, body: Bytes, endpoint: Arc<Endpoint>) {
        *self.node.turn() = Turn::new(self.life_of(origin));
        if let Some(target) = self.targets.get(origin, ty) {
            endpoint.opened_by(&target.ty.name);
        }
        self.node.turn().opened = Some(End::new(self.core.clone(), endpoint));
        self.node.turn().reader = EventReader::single(body);
        self.run_turn(origin, ty).await;
        self.node.turn().opened = None;
    }

    pub(super) async fn own_open(&mut self, ty: u16, body: Bytes, endpoint: Arc<Endpoint>) {
        let len = body.len();
        self.open(None, ty, body, endpoint).await;
        self.release_own(HandledOwn::Call(len));
    }

    pub(super) async fn own_call(&mut self, ty: u16, body: Bytes, request: Option<RequestToSelf>) {
        let len = body.len();
        let target = self.targets.get(None, ty);
        let (codec, may_refuse) =
            target.map_or((Codec::Postcard, false), |target| (target.codec, target.may_refuse));
        let now = Instant::from_origin(self.scheduler.now());
        let urgent = self.scheduler.urgent_request();
        let is_refused = request.as_ref().is_some_and(|&RequestToSelf { id, times, .. }| {
            self.core.must_refuse(DueRequest { from: None, id, times, may_refuse, urgent }, now)
        });
        let reply = request.map(|request| request.tx);
        if !reply.as_ref().is_some_and(Sender::is_closed) {
            match reply.map(|tx| Replier::to_own(self.core.clone(), codec, tx)) {
                Some(replier) if is_refused => replier.refuse(Outcome::Busy, ""),
                replier => {
                    *self.node.turn() = Turn { replier, ..Turn::new(self.life_of(None)) };
                    self.node.turn().reader = EventReader::single(body);
                    self.run_turn(None, ty).await;
                }
            }
        }
        self.release_own(HandledOwn::Call(len));
    }

    /// Runs the handler for type `ty` on the next unread events of the current batch.
    async fn run_turn(&mut self, origin: Option<Life>, ty: u16) {
        let target = self.targets.get(origin, ty);
        let taken = target.and_then(|target| Some((target.handler?, target.codec, target.unfollowed)));
        let Some((index, codec, unfollowed)) = taken else {
            if !self.serve_built_in(origin, ty) {
                self.no_handler(origin, ty).await;
            }
            return;
        };
        self.backups.has_earlier_data = true;
        let handler = &self.targets.handlers[index];
        self.node.turn().codec = codec;
        if let Some(definition) = handler.typed {
            self.node.turn().set_reply(definition.reply);
        }
        let name = handler.name.clone();
        let is_background = handler.typed.is_some_and(|definition| definition.is_background);
        let mark = TurnMarker::new(&self.core);
        self.core.turn_counter.set(Some(name.clone()));
        let future = self.turn_scope(origin, &name, is_background).instrument(self.node.handle(index));
        let result = self.scheduler.guarded(&self.core, (&name, mark), future).await;
        self.core.turn_counter.set(None);
        let turn = self.node.turn();
        if turn.undecodable.is_some() || turn.reader.has_dropped_fields() {
            self.note_misread(origin, ty, &name);
        }
        if let Err(text) = result {
            self.turn_panicked(name.into_owned(), text).await;
        }
        self.node.turn().end_call(&self.core);
        if unfollowed != self.core.subscribers.types() {
            self.forward_to_subscribers(origin, ty);
        }
    }

    /// Records the events of the current turn that could not be decoded, or only in part.
    #[cold]
    fn note_misread(&mut self, origin: Option<Life>, ty: u16, name: &str) {
        if let Some(origin) = origin.filter(|_| self.node.turn().reader.has_dropped_fields()) {
            self.note_dropped_fields(origin, ty, name);
        }
        let Some(undecodable) = self.node.turn().undecodable.take() else { return };
        let Undecodable { why, in_cbor } = *undecodable;
        let Some(target) = self.targets.get(origin, ty) else { return };
        self.core.could_not_decode(&target.ty.name, target.ty.version);
        // An event that was sent by name is just bytes that were never checked against a schema. If this node
        // has sent it, failing to decode it must not fail the replay.
        let is_by_name = target.ty.shape == 0;
        let is_kept = !is_by_name && !in_cbor.is_empty();
        if self.core.is_replay() && !(is_by_name && self.node.turn().from.node == self.core.node) {
            self.unreadable.undecodable(&target.ty, why, is_kept);
        }
        if let Some(origin) = origin.filter(|_| is_kept) {
            self.keep_events(origin, ty, |position| in_cbor.binary_search(&position).is_ok());
        }
    }

    /// Forwards events of an ignored origin to subscribers, starting at byte offset `at`. Types that have a
    /// handler are left out, because their subscribers get exactly the events that the handler gets.
    #[cold]
    fn forward_ignored(&mut self, origin: Life, events: &Bytes, mut at: usize) {
        while let Some((_, ty)) = events.get(at..).and_then(event_at) {
            let reader = &mut self.node.turn().reader;
            *reader = EventReader::run(events.clone(), at, ty, 0);
            while reader.body().is_some() {}
            (at, _) = reader.place();
            if self.targets.get(Some(origin), ty).is_some_and(|target| target.handler.is_none()) {
                self.forward_to_subscribers(Some(origin), ty);
            }
        }
    }

    /// Forwards the events that were just handled to their subscribers.
    fn forward_to_subscribers(&mut self, origin: Option<Life>, ty: u16) -> Delivery {
        let subscribers = &self.core.subscribers;
        let events = self.node.turn().reader.handled();
        let types = subscribers.types();
        let Some(target) = self.targets.get(origin, ty).filter(|target| target.unfollowed != types) else {
            return Delivery::default();
        };
        let delivery = subscribers.push(&target.ty, &target.fingerprint, events);
        if !delivery.is_followed {
            target.unfollowed = types;
        }
        // Events that no handler or subscriber can decode are reported by `no_handler`.
        if delivery.is_missed && (delivery.is_readable || target.handler.is_some()) {
            let TypeEntry { name, version, .. } = &target.ty;
            let text = format!(
                "a subscriber cannot read event `{name}` version {version} and gets `Lagged` instead: follow \
                 a type that has the same schema for this version"
            );
            self.core.log_problem(Level::Warn, "devts::node", &format!("unreadable {name} {version}"), text);
        }
        delivery
    }

    #[cold]
    async fn turn_panicked(&mut self, name: String, text: String) {
        self.panicked(&text);
        self.node.turn().note_failure(&self.core);
        self.node.turn().opened.iter().for_each(|end| end.fail(format!("panicked: {text}")));
        self.unreadable.panicked = Some(name.clone());
        match self.node.turn().replier.take() {
            Some(replier) => replier.refuse(Outcome::Remote, &format!("panicked: {text}")),
            None if self.core.on_panic == OnPanic::Continue => {
                let from = self.node.turn().from;
                self.reject_in_run(Rejected::Panicked { from, name, text }, false).await;
            }
            None => {}
        }
    }

    /// Reports a message that has no handler. A request is refused with an error to its caller. Other
    /// messages are reported to the `rejected` hook, once per type.
    #[cold]
    async fn no_handler(&mut self, origin: Option<Life>, ty: u16) {
        let is_event = self.node.turn().replier.is_none() && self.node.turn().opened.is_none();
        let mut count = 0;
        while self.node.turn().reader.body().is_some() {
            count += 1;
        }
        if let Some(origin) = origin {
            self.keep_unhandled(origin, ty);
        }
        let delivery = if is_event { self.forward_to_subscribers(origin, ty) } else { Delivery::default() };
        if delivery.is_readable {
            return;
        }
        self.core.counted().unknown += count;
        if let Some(replier) = self.node.turn().replier.take() {
            return replier.refuse(Outcome::NoHandler, "");
        }
        let from = self.node.turn().from;
        let Some(target) = self.targets.get(origin, ty) else {
            self.core.subscribers.skip(count);
            let text = format!("node {} sent an event with an unknown type index", from.node);
            return self.core.log_problem(Level::Warn, "devts::node", &text, &text);
        };
        // If a subscriber expects a different schema than the peer sent, the conflict has already been
        // reported as `PeerEvent::Incompatible`, just as it is for handlers.
        let is_incompatible = delivery.has_other_schema && origin.is_some() && target.ty.shape != 0;
        if std::mem::replace(&mut target.reported, true) || is_incompatible {
            return;
        }
        let name = target.ty.name.clone();
        let version = target.ty.version;
        let is_expected_rejection = self.node.turn().reader.is_run() && self.is_in_other_namespace(&name);
        self.reject_in_run(Rejected::Unknown { from, name, version }, is_expected_rejection).await;
    }

    /// Returns whether this node has no handler and no subscriber for any event in the namespace of `name`.
    /// The namespace of `chat.said`, for example, is `chat`.
    fn is_in_other_namespace(&self, name: &str) -> bool {
        let is_same_namespace = |other: &str| namespace(other) == namespace(name);
        !self.targets.handlers.iter().any(|handler| is_same_namespace(&handler.name))
            && !self.core.subscribers.follows(is_same_namespace)
    }

    /// Runs the `rejected` hook in the middle of a batch of events. The hook gets a fresh context, and the
    /// context of the batch is restored afterwards.
    async fn reject_in_run(&mut self, rejected: Rejected, is_expected_rejection: bool) {
        let from = self.node.turn().from;
        let turn = std::mem::replace(self.node.turn(), Turn::new(from));
        self.rejected(rejected, is_expected_rejection).await;
        *self.node.turn() = turn;
    }
}
