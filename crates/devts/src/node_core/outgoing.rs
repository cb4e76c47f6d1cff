//! Validates and encodes outgoing events and calls, and puts them into the outbox.

use super::Core;
use crate::data::log::Mode;
use crate::diagnostics::queries::is_query;
use crate::message::applied::Emitted;
use crate::message::definitions::{self, EventType};
use crate::message::event::Event;
use crate::node_core::turn;
use crate::queues::command::{CallKind, Command};
use crate::queues::endpoint::Opening;
use crate::queues::mailbox::{Item, RequestTimes, RequestToSelf};
use crate::queues::outbox::{Caller, Outbox, Refused};
use crate::traces::{self, TRACEPARENT, TraceContext};
use bytes::Bytes;
use devts_codec::encode::{Codec, CodecError, Encode, has_field_names};
use devts_codec::schema::{self, AnyValue, Check, ValueToSend};
use devts_proto::claim::TypeEntry;
use devts_proto::{Instant, NodeId, RequestId};
use std::any::TypeId;
use std::sync::MutexGuard;

/// Returns the trace context to send ahead of a message of this type. Diagnostic queries carry none, because
/// the driver responds to them without running a handler.
#[inline]
fn trace_context(ty: TypeId) -> Option<Box<TraceContext>> {
    traces::outgoing().filter(|_| !is_query(ty))
}

/// A type-erased event, so that the code for calls is compiled only once.
pub(crate) struct AnyEvent<'a> {
    ty: EventType,
    /// See [`Event::named`].
    named: Option<(&'static str, u16)>,
    value: &'a dyn AnyValue,
}

impl<'a> AnyEvent<'a> {
    pub(crate) fn new<E: Event>(event: &'a E) -> AnyEvent<'a> {
        AnyEvent { ty: EventType::of::<E>(), named: event.named(), value: event }
    }
}

/// The locked outbox, the index of the event's type, and the value to encode.
type Accepted<'a, 'b> = (MutexGuard<'a, Outbox>, u16, ValueToSend<'b, dyn AnyValue + 'b>);

impl Core {
    /// Locks the outbox for an event, registering and checking its type if necessary.
    fn outbox_for<'a>(&self, event: &AnyEvent<'a>) -> Result<Accepted<'_, 'a>, Refused> {
        let mut outbox = self.outbox();
        if let Some((ty, Some(Check::Passed))) = outbox.types.checked(event.ty.id) {
            return Ok((outbox, ty, ValueToSend::Unencoded(event.ty.codec, event.value)));
        }
        drop(outbox);
        let (outbox, ty, bytes) = self.check(event)?;
        Ok((outbox, ty, ValueToSend::Encoded(bytes)))
    }

    /// The slow path of [`Self::outbox_for`], for a new type or one whose values must be checked
    /// individually. The check runs outside of the lock, because it calls the user's `Deserialize`.
    #[cold]
    fn check(&self, event: &AnyEvent<'_>) -> Result<(MutexGuard<'_, Outbox>, u16, Vec<u8>), Refused> {
        let AnyEvent { ty: event_type, named, value } = event;
        let check = if named.is_some() { Check::EachValue } else { self.check_type(event_type)? };
        let bytes = schema::encode_checked(*value, event_type.codec, (event_type.read[0], check))
            .map_err(Refused::Encode)?;
        let mut outbox = self.outbox();
        let ty = match *named {
            None => {
                outbox.types.checked(event_type.id).map(|(ty, _)| ty).ok_or(Refused::Name(event_type.name))?
            }
            Some((name, version)) => {
                let (ty, added) =
                    outbox.types.named(name, version, event_type.codec).ok_or(Refused::Name(name))?;
                added.into_iter().for_each(|entry| self.add_own_types(vec![entry]));
                ty
            }
        };
        Ok((outbox, ty, bytes))
    }

    /// Registers a type on first use. Fails if other nodes would decode it incorrectly.
    fn check_type(&self, ty: &EventType) -> Result<Check, Refused> {
        let known = self.outbox().types.checked(ty.id);
        if let Some((_, Some(check))) = known {
            return Ok(check);
        }
        if !definitions::is_name(ty.name) && !is_query(ty.id) {
            return Err(Refused::Name(ty.name));
        }
        let schema = (ty.schema)();
        if let Some(fault) = schema.fault {
            return Err(Refused::Encode(CodecError::Misread(fault.into())));
        }
        let check = schema.checks[0];
        let entries = definitions::entries(ty);
        let mut outbox = self.outbox();
        let added = outbox.types.add(ty.id, entries, Some(check)).ok_or(Refused::Name(ty.name))?;
        if ty.is_background {
            outbox.types.set_background(ty.id);
        }
        if !added.is_empty() {
            self.add_own_types(added);
        }
        Ok(check)
    }

    /// Announces the schema of a subscribed event type, so that conflicts with other nodes are detected.
    pub(crate) fn declare<E: Event>(&self) {
        if let Err(Refused::Name(name)) = self.check_type(&EventType::of::<E>()) {
            let text = format!("the subscription will receive no events: {name:?} is not a valid event name");
            self.log_line(log::Level::Error, "devts::node", text);
        }
    }

    /// Passes new types to dispatch and to the journal. The caller must hold the outbox lock, so that both
    /// see them in index order.
    pub(crate) fn add_own_types(&self, entries: Vec<TypeEntry>) {
        self.log.iter().for_each(|log| log.own_types(&entries));
        self.mailbox.push(Item::OwnTypes(entries));
    }

    /// Records in the journal that this process failed to decode an event of this type. The next process may
    /// then skip such events during replay without losing data.
    pub(crate) fn could_not_decode(&self, name: &str, version: u16) {
        if self.log.is_some() {
            let mut outbox = self.outbox();
            let entry = outbox.types.set_undecodable(name, version);
            entry.into_iter().for_each(|entry| self.add_own_types(vec![entry]));
        }
    }

    /// Queues an event, and retries once if encoding it in CBOR fails.
    ///
    /// The fast path rejects any value that skips a field, although such a value may be valid. The retry
    /// takes the slow path, which decodes the encoded value outside of the lock to verify that peers can read
    /// it. Later events of this type take the slow path too.
    #[inline]
    fn queue(
        &self,
        ty: (TypeId, Codec),
        mut caller: Caller<'_>,
        mut queue: impl FnMut(Caller<'_>) -> Result<(), Refused>,
    ) -> Result<(), Refused> {
        if !has_field_names(ty.1) {
            return queue(caller);
        }
        match queue(caller.reborrow()) {
            Err(Refused::Encode(_)) => {
                self.outbox().types.set_incomplete(ty.0);
                queue(caller)
            }
            result => result,
        }
    }

    /// Emits an event, or returns why it was refused.
    #[inline]
    pub(crate) fn emit<E: Event>(&self, event: &E, to_self: bool, caller: Caller<'_>) -> Result<(), Refused> {
        self.queue((TypeId::of::<E>(), E::CODEC), caller, |caller| self.try_emit(event, to_self, caller))
    }

    #[inline]
    fn try_emit<E: Event>(&self, event: &E, to_self: bool, caller: Caller<'_>) -> Result<(), Refused> {
        match self.log.as_ref().map_or(Mode::Open, |log| log.mode()) {
            Mode::Open => {}
            Mode::Replay => return Ok(()),
            Mode::Full => return Err(Refused::StorageFull),
        }
        let context = trace_context(TypeId::of::<E>());
        let mut outbox = self.outbox();
        let Some(ty) = outbox.types.get::<E>().filter(|_| context.is_none()) else {
            drop(outbox);
            return self.emit_any(&AnyEvent::new(event), context, to_self, caller).map(drop);
        };
        let appended =
            self.append((&mut outbox, ty), &ValueToSend::Unencoded(E::CODEC, event), to_self, caller)?;
        drop(outbox);
        self.emitted(appended);
        Ok(())
    }

    /// Like [`Core::emit`], and identifies the event. Returns `None` during replay, when nothing is emitted.
    pub(crate) fn emit_numbered(
        &self,
        event: &AnyEvent<'_>,
        to_self: bool,
        caller: Caller<'_>,
    ) -> Result<Option<Emitted>, Refused> {
        let mut emitted = None;
        match self.log.as_ref().map_or(Mode::Open, |log| log.mode()) {
            Mode::Open => self.queue((event.ty.id, event.ty.codec), caller, |caller| {
                emitted = Some(self.emit_any(event, trace_context(event.ty.id), to_self, caller)?);
                Ok(())
            })?,
            Mode::Replay => {}
            Mode::Full => return Err(Refused::StorageFull),
        }
        Ok(emitted)
    }

    /// The slow path of `emit`, for the first event of a type, and for one that needs a check or carries a
    /// trace context. It is not generic, which keeps the per-type code small.
    #[cold]
    fn emit_any(
        &self,
        event: &AnyEvent<'_>,
        context: Option<Box<TraceContext>>,
        to_self: bool,
        mut caller: Caller<'_>,
    ) -> Result<Emitted, Refused> {
        let (mut outbox, ty, event) = self.outbox_for(event)?;
        // Peers receive the marker ahead of the event.
        outbox.types.set_emitted(ty).into_iter().for_each(|marker| self.add_own_types(vec![marker]));
        let mut appended = Vec::new();
        let preceded = self.queue_context(context, &mut outbox, |outbox, ty, body| {
            appended.push(self.append((outbox, ty), body, to_self, caller.reborrow())?);
            Ok(())
        });
        let last = preceded.and_then(|()| self.append((&mut outbox, ty), &event, to_self, caller));
        drop(outbox);
        appended.into_iter().for_each(|context| self.emitted(context)); // even if the event is refused
        last.inspect(|last| self.emitted(*last)).map(|(_, number)| Emitted { number, ty })
    }

    /// Notifies the monitor and the driver of an appended event. Must be called after the outbox lock is
    /// released.
    #[inline]
    fn emitted(&self, (is_first, number): (bool, u64)) {
        self.monitor.emitted(number);
        self.driver.queued(is_first);
    }

    /// Appends an event to the batch and to the journal's write buffer. Returns whether the batch was empty,
    /// and the event's sequence number.
    #[inline]
    fn append<E: Encode>(
        &self,
        (outbox, ty): (&mut Outbox, u16),
        event: &E,
        to_self: bool,
        caller: Caller<'_>,
    ) -> Result<(bool, u64), Refused> {
        let (is_first, number, encoded) = outbox.emit(ty, event, to_self, caller)?;
        if let Some(log) = &self.log {
            log.emitted(number, encoded, turn::current(self).map(|_| !to_self));
        }
        if to_self {
            // Queued under the outbox lock, so that this node handles its own events in sequence order.
            self.mailbox.push_own_event(number, encoded);
        }
        Ok((is_first, number))
    }

    /// Calls `queue` for each event that carries the trace context of the next message. The context is
    /// omitted if the type table is full.
    #[inline]
    fn queue_context(
        &self,
        context: Option<Box<TraceContext>>,
        outbox: &mut Outbox,
        mut queue: impl FnMut(&mut Outbox, u16, &ValueToSend<'_, dyn AnyValue>) -> Result<(), Refused>,
    ) -> Result<(), Refused> {
        let Some(context) = context else { return Ok(()) };
        let Some((ty, added)) = outbox.types.named(TRACEPARENT, 1, Codec::Postcard) else { return Ok(()) };
        added.into_iter().for_each(|entry| self.add_own_types(vec![entry]));
        context.encode(self.config.engine.max_message).try_for_each(|body| queue(outbox, ty, &body))
    }

    /// Queues a call, or returns why it was refused. `kind` is consumed only on success.
    pub(crate) fn call(
        &self,
        to: NodeId,
        event: &AnyEvent<'_>,
        kind: &mut Option<CallKind>,
        caller: Caller<'_>,
    ) -> Result<(), Refused> {
        self.queue((event.ty.id, event.ty.codec), caller, |caller| self.try_call(to, event, kind, caller))
    }

    fn try_call(
        &self,
        to: NodeId,
        event: &AnyEvent<'_>,
        kind: &mut Option<CallKind>,
        mut caller: Caller<'_>,
    ) -> Result<(), Refused> {
        if self.is_replay() {
            if let Some(CallKind::Send(Some(receipt))) = kind.take() {
                receipt.send(Ok(()));
            }
            return Ok(());
        }
        if to == self.node {
            return self.call_self(event, kind, caller);
        }
        if self.views.view().member(to).is_none() {
            return Err(if self.is_stopping() { Refused::Stopped } else { Refused::NotMember });
        }
        let context = trace_context(event.ty.id);
        let (mut outbox, ty, event) = self.outbox_for(event)?;
        let mut context_is_first = false;
        let preceded = self.queue_context(context, &mut outbox, |outbox, ty, body| {
            context_is_first |=
                outbox.call((to, ty), body, &mut Some(CallKind::Send(None)), caller.reborrow())?;
            Ok(())
        });
        let queued = preceded.and_then(|()| outbox.call((to, ty), &event, kind, caller));
        drop(outbox);
        if context_is_first {
            self.driver.wake(); // even if the call is refused
        }
        self.driver.queued(queued?);
        Ok(())
    }

    fn call_self(
        &self,
        event: &AnyEvent<'_>,
        kind: &mut Option<CallKind>,
        mut caller: Caller<'_>,
    ) -> Result<(), Refused> {
        let context = trace_context(event.ty.id);
        let (mut outbox, ty, event) = self.outbox_for(event)?;
        self.queue_context(context, &mut outbox, |outbox, ty, body| {
            let body = Bytes::from(outbox.call_self(body, false, caller.reborrow())?);
            self.mailbox.push(Item::OwnCall { ty, body, request: None });
            Ok(())
        })?;
        let is_request = matches!(kind, Some(CallKind::Request(_) | CallKind::Open(_)));
        let body = Bytes::from(outbox.call_self(&event, is_request, caller)?);
        let (request, receipt) = match kind.take() {
            Some(CallKind::Request(request)) => {
                let arrived = Instant::from_origin(self.runtime.now());
                let times = RequestTimes { arrived, deadline: request.deadline };
                (Some(RequestToSelf { id: RequestId(request.call), times, tx: request.tx }), None)
            }
            Some(CallKind::Send(receipt)) => (None, receipt),
            Some(CallKind::Open(opening)) => {
                let endpoint = opening.endpoint().counterpart();
                // The driver must know both ends before the handler can use its own.
                let is_first = outbox.push(Command::OpenOwn([opening, Opening::new(endpoint.clone())]));
                self.mailbox.push(Item::OwnOpen { ty, body, endpoint });
                drop(outbox);
                self.driver.queued(is_first);
                return Ok(());
            }
            None => (None, None),
        };
        if self.mailbox.push(Item::OwnCall { ty, body, request }) {
            receipt.into_iter().for_each(|receipt| receipt.send(Ok(())));
        }
        Ok(())
    }
}
