//! The state of a running *turn*: one execution of a handler, a hook or a closure. A turn can handle a batch
//! of events or calls of the same type.

use crate::api::channel::End;
use crate::api::event_reader::EventReader;
use crate::api::reply::{Deferred, Replier, Reply, UNTYPED};
use crate::node_core::Core;
use crate::node_core::outcomes::EventId;
use crate::node_core::overload::DueRequest;
use crate::queues::command::Command;
use crate::queues::mailbox::PeerCall;
use devts_codec::encode::{Codec, CodecError, DecodeError};
use devts_codec::schema::{Check, RoundTripFn};
use devts_proto::engine::Outcome;
use devts_proto::{Instant, Life, RequestId};
use serde::Serialize;
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// The boxed future of a handler, hook or closure.
pub(crate) type BoxTurn<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The state of the running turn.
pub(crate) struct Turn {
    pub(crate) from: Life,
    /// The codec of the events that are being handled.
    pub(crate) codec: Codec,
    pub(crate) reader: EventReader,
    /// The time at which the turn started.
    pub(crate) began: Duration,
    /// The time at which the turn must yield to other tasks, even if more events are left in its batch.
    pub(crate) until: Duration,
    pub(crate) replier: Option<Replier>,
    /// How replies are checked to be decodable before they are sent.
    pub(crate) reply: (RoundTripFn, Check),
    /// Further calls of the same type, which this turn may handle as a batch.
    pub(crate) calls: VecDeque<PeerCall>,
    /// Whether an overload refuses requests of this type.
    pub(crate) may_refuse: bool,
    /// See [`DueRequest::urgent`].
    pub(crate) urgent: Option<RequestId>,
    /// Caches a failed subscriber lookup: the number of subscribed event types at the time when this type was
    /// found to have no subscriber. If that number has changed since, the type may have gained a subscriber.
    pub(crate) unfollowed: usize,
    /// The request whose reply the handler has deferred.
    pub(crate) deferred: Option<(Life, RequestId)>,
    /// The channel that the current event opens.
    pub(crate) opened: Option<Arc<End>>,
    pub(crate) undecodable: Option<Box<Undecodable>>,
    /// Whether the rejection passed to the `rejected` hook is expected, and should not be logged as a
    /// warning.
    pub(crate) is_expected_rejection: bool,
    /// Set by the default implementations of the hooks, which cannot change the state.
    pub(crate) is_default_hook: bool,
}

/// The events of a turn that could not be decoded.
pub(crate) struct Undecodable {
    /// The error of the first one.
    pub(crate) why: String,
    /// The positions of those that another release may understand, because they have failed in CBOR. In
    /// postcard, the sender is known to have the same schema.
    pub(crate) in_cbor: Vec<u32>,
}

impl Turn {
    pub(crate) fn new(from: Life) -> Turn {
        Turn {
            from,
            codec: Codec::Postcard,
            reader: EventReader::default(),
            began: Duration::ZERO,
            until: Duration::MAX,
            replier: None,
            reply: UNTYPED,
            calls: VecDeque::new(),
            may_refuse: false,
            urgent: None,
            unfollowed: 0,
            deferred: None,
            opened: None,
            undecodable: None,
            is_expected_rejection: false,
            is_default_hook: false,
        }
    }

    /// Sets how replies are checked to be decodable, including the reply to the current call.
    pub(crate) fn set_reply(&mut self, reply: (RoundTripFn, Check)) {
        self.reply = reply;
        self.replier.iter_mut().for_each(|replier| replier.read = reply);
    }

    /// Makes `call` the current call. If it has expired, was cancelled or is a part of an overload, responds
    /// with an error instead and returns `false`.
    pub(crate) fn begin_call(&mut self, core: &Arc<Core>, call: PeerCall) -> bool {
        let PeerCall { request, body, .. } = call;
        if let Some((request, times)) = request {
            let mut replier =
                Replier::to_peer(core.clone(), self.codec, (self.from, request), times.deadline);
            let now = Instant::from_origin(self.began);
            let Turn { from, may_refuse, urgent, .. } = *self;
            if core.must_refuse(DueRequest { from: Some(from), id: request, times, may_refuse, urgent }, now)
            {
                replier.refuse(Outcome::Busy, "");
                return false;
            }
            if now >= times.deadline {
                core.counted().expired += 1;
                replier.refuse(Outcome::Remote, "the request's deadline passed before its handler could run");
                return false;
            }
            replier.read = self.reply;
            self.replier = Some(replier);
        }
        self.reader = EventReader::single(body);
        true
    }

    /// Reads the next event. Advances to the next call of the batch when the current input is exhausted.
    #[inline]
    pub(crate) fn next<T>(
        &mut self,
        core: &Arc<Core>,
        read: impl Fn(&mut EventReader) -> Option<T>,
    ) -> Option<T> {
        loop {
            // Keep a single call site for `read`, so that the compiler inlines it into the handler's loop.
            let event = read(&mut self.reader);
            if event.is_some() || !self.next_call(core) {
                return event;
            }
        }
    }

    /// Moves the replier of the current request into a [`Reply`], which can respond after the turn.
    pub(crate) fn defer<R: Serialize>(&mut self) -> (Reply<R>, Deferred<R>) {
        let replier = self.replier.take();
        if let Some(replier) = &replier {
            self.deferred = replier.request();
        }
        (Reply::new(replier), Deferred(PhantomData))
    }

    /// Advances to the next call of the batch. Returns `false` if the handler should return to dispatch
    /// instead.
    ///
    /// Calls are not batched if their type has subscribers, because a call is forwarded to subscribers only
    /// when the handler returns to dispatch. Nor are they batched on a node with a journal, which holds back
    /// the handler's output until then.
    pub(crate) fn next_call(&mut self, core: &Arc<Core>) -> bool {
        while core.log.is_none()
            && self.unfollowed == core.subscribers.types()
            && let Some(call) = self.calls.pop_front()
        {
            self.end_call(core);
            if self.begin_call(core, call) {
                return true;
            }
        }
        false
    }

    /// Returns the broadcast event that is being handled. Returns `None` for a call, and during replay.
    pub(crate) fn event(&self, core: &Core) -> Option<EventId> {
        let (_, passed) = self.reader.place();
        (self.reader.is_run() && !core.is_replay()).then(|| (self.from, core.outcomes.number_after(passed)))
    }

    /// Records that the current event was not applied, so that it is never confirmed to its emitter.
    pub(crate) fn note_failure(&self, core: &Core) {
        self.event(core).into_iter().for_each(|event| core.outcomes.failed(event));
    }

    pub(crate) fn note_undecodable(&mut self, error: &DecodeError) {
        let first = || Box::new(Undecodable { why: error.to_string(), in_cbor: Vec::new() });
        let undecodable = self.undecodable.get_or_insert_with(first);
        if matches!(error, DecodeError::Serde(CodecError::Cbor(_))) {
            undecodable.in_cbor.push(self.reader.place().1);
        }
    }

    /// Finishes the current call.
    ///
    /// If the reply was deferred, this notifies the engine that the requester is no longer waiting for one of
    /// this node's handlers. Deadlock detection needs to know that.
    pub(crate) fn end_call(&mut self, core: &Core) {
        if let Some((to, request)) = self.deferred.take() {
            core.command(Command::Deferred { to, request });
        }
    }
}
