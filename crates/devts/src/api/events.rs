//! [`Events`], a node's table of handlers and state hooks, and the loop that runs a handler.

use crate::api::context::Context;
use crate::api::event_reader::EventReader;
use crate::api::node::{Answer, Handler, Node};
use crate::api::reply::Replier;
use crate::api::state_hooks::{ApplyHook, Encoded, Snapshot, SnapshotHook, StateHooks, Steps};
use crate::api::turn::BoxTurn;
use crate::error::{Error, Result};
use crate::members::member::PeerEvent;
use crate::message::definitions::{self, Definition, EventType};
use crate::message::event::{Event, Older};
use crate::message::rejected::Rejected;
use crate::node_core::join_error::TableError;
use devts_codec::encode::{
    self, CborNotes, Codec, CodecError, DecodeError, Postcard, WithCodec, with_state_depth,
};
use devts_codec::schema::{self, AnyValue, Fingerprint, Layout, RoundTripFn, StateSchema, verify_round_trip};
use devts_proto::engine::Outcome;
use log::Level;
use serde::{Serialize, de::DeserializeOwned};
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

/// Runs a handler for each event of the current batch. Looping inside the runner needs only one boxed future
/// per batch, instead of one per event.
pub(crate) trait Runner<N>: Send + Sync {
    fn run<'a>(&'a self, node: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a>;
}

/// The hooks of one [part](crate::parts) of a node.
pub(crate) trait PartHooks<N>: Send + Sync {
    fn starting(&self, node: &mut N, cx: &Context<N>);
    fn joined<'a>(&'a self, node: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a, Result>;
    fn peer(&self, node: &mut N, event: &PeerEvent);
    fn stopping(&self, node: &mut N);
}

/// An entry of the handler table.
pub(crate) struct Entry {
    pub(crate) name: Cow<'static, str>,
    /// The event's definition, or `None` if the handler accepts any event of this name as raw bytes.
    pub(crate) typed: Option<Definition>,
    /// The type that the node announces, so that peers can compare schemas.
    pub(crate) ty: Option<EventType>,
}

impl Entry {
    fn of(ty: EventType) -> Entry {
        Entry { name: Cow::Borrowed(ty.name), typed: Some(Definition::of(&ty)), ty: Some(ty) }
    }

    /// Returns the reason why this entry cannot be added to a table that contains `others`.
    fn fault(&self, others: &[Entry]) -> Option<TableError> {
        let same = |other: &Entry| {
            let version = |entry: &Entry| entry.typed.map(|typed| typed.version);
            other.name == self.name && version(other) == version(self)
        };
        if !definitions::is_name(&self.name) {
            Some(TableError::Name { name: self.name.to_string() })
        } else if others.iter().any(same) {
            Some(TableError::Twice { name: self.name.to_string() })
        } else {
            None
        }
    }
}

/// A node's table of event handlers and state hooks.
///
/// It is filled in by [`Node::events`], which `#[devts::node]` generates.
pub struct Events<N> {
    pub(crate) entries: Vec<Entry>,
    /// The runner of each entry, at the same index.
    pub(crate) runners: Vec<Box<dyn Runner<N>>>,
    pub(crate) parts: Vec<Box<dyn PartHooks<N>>>,
    pub(crate) snapshot: Option<SnapshotHook<N>>,
    pub(crate) restore: Option<ApplyHook<N>>,
    pub(crate) merge: Option<ApplyHook<N>>,
    /// The state type that `restore` and `merge` accept.
    pub(crate) state: Arc<OnceLock<StateType>>,
    error: Option<TableError>,
}

/// The size above which a snapshot is no longer test-decoded, unless there is a specific reason to doubt that
/// it decodes. The limit exists because handlers are blocked during the check.
const LARGE_STATE: usize = 1 << 20;

/// Describes the type of a node's state.
pub(crate) struct StateType {
    pub(crate) schema: String,
    /// The schema and fingerprint that [`crate::testing`] records in the lock file.
    pub(crate) locked: (String, Fingerprint),
    /// The reason why values of this type cannot be restored, if any.
    fault: Option<String>,
    /// Decodes a snapshot, to check that it can be restored.
    read: RoundTripFn,
    /// Decodes a snapshot and compares it with the original. `None` if `snapshot` may return a different type
    /// than `restore` accepts.
    compare: Option<RoundTripFn>,
    /// Whether all values of this type are known to decode. Even so, a value is checked if the CBOR encoder
    /// reports a part that may not decode, such as a skipped field.
    is_known: bool,
}

impl StateType {
    fn of<S: DeserializeOwned>() -> StateType {
        let StateSchema { schema, locked, fault, uncovered } = schema::of_state::<S>();
        if let Some(uncovered) = uncovered {
            log::warn!(target: "devts::node", "state type: {uncovered}");
        }
        let read: RoundTripFn = |bytes, _| encode::decode::<S>(bytes).map(|_| true);
        StateType { schema, locked, fault, read, compare: None, is_known: false }
    }

    /// Encodes a state, and fails if this node could not restore the result.
    fn encode(&self, state: &dyn AnyValue) -> std::result::Result<Vec<u8>, CodecError> {
        if self.compare.is_none()
            && let Some(what) = schema::own_state_misread(state, &self.schema)
        {
            return Err(CodecError::Misread(format!("this node would misread it: {what}").into()));
        }
        let read = |bytes: &[u8], notes: CborNotes| {
            let is_large = bytes.len() > LARGE_STATE;
            match self.compare {
                Some(compare) if notes.skipped_fields > 0 => verify_round_trip(state, compare, bytes),
                Some(_) if is_large && self.is_known && !notes.is_format_sensitive => Ok(()),
                _ => verify_round_trip(state, self.read, bytes),
            }
        };
        encode::encode_verified(|| state.to_vec(Codec::Postcard), read)
    }
}

/// Encodes a snapshot. `state_type` is `None` if the node cannot restore any.
fn encode_state<S: Serialize>(state: &S, state_type: Option<&StateType>) -> Result<Encoded> {
    let encoded = match state_type {
        Some(ty) => ty.encode(state).map(|bytes| (bytes, ty.schema.clone())),
        None => WithCodec(Codec::Postcard, state)
            .to_vec()
            .map(|bytes| (bytes, Layout::of_value(state).to_string())),
    };
    encoded.map_err(|error| Error::msg(format!("cannot encode the snapshot: {error}")))
}

impl<N> Events<N> {
    pub(crate) fn new() -> Events<N> {
        Events {
            entries: Vec::new(),
            runners: Vec::new(),
            parts: Vec::new(),
            snapshot: None,
            restore: None,
            merge: None,
            state: Arc::default(),
            error: None,
        }
    }

    /// Registers the node's [`Handler`] for `E`, including the older versions that `E` accepts.
    pub fn event<E: Event>(&mut self)
    where
        N: Handler<E>,
    {
        self.typed::<E>(Box::new(Typed::<E, E>(PhantomData)));
        E::older(&mut OlderVersions(self));
    }

    /// Registers a runner for events of type `O`.
    pub(crate) fn typed<O: Event>(&mut self, runner: Box<dyn Runner<N>>) {
        self.add(Entry::of(EventType::of::<O>()), runner);
    }

    pub(crate) fn add(&mut self, entry: Entry, runner: Box<dyn Runner<N>>) {
        match entry.fault(&self.entries) {
            Some(fault) => _ = self.error.get_or_insert(fault),
            None => {
                self.entries.push(entry);
                self.runners.push(runner);
            }
        }
    }

    /// Declares that `snapshot` returns the same type `S` that `restore` accepts. Call this before
    /// registering either; `#[devts::node]` does so.
    ///
    /// `join` then rejects a state type that would not survive a round trip, as `emit` does for events.
    /// Without the declaration, even large snapshots are test-decoded every time, which takes longer than
    /// encoding them.
    pub fn state_type<S: Serialize + DeserializeOwned>(&mut self) {
        self.state.get_or_init(|| {
            let (fault, is_known) = schema::check_state::<S>();
            StateType {
                fault,
                is_known,
                compare: Some(schema::decodes_to_same::<S, Postcard>),
                ..StateType::of::<S>()
            }
        });
    }

    /// Registers the function that takes a snapshot of the node's state. Snapshots are sent to nodes that
    /// join or have missed events, and are written to disk.
    ///
    /// No handler runs while the function does. If this node could not restore the snapshot, an error is
    /// logged and the snapshot is neither sent nor stored. Wrap the state in `devts::codecs::Cbor` if
    /// different versions of your application exchange it.
    pub fn snapshot<S: Serialize>(&mut self, take: impl Fn(&N) -> Result<S> + Send + Sync + 'static) {
        let state_type = self.state.clone();
        let take = move |node: &N| encode_state(&take(node)?, state_type.get()).map(Snapshot::Encoded);
        self.snapshot = Some(SnapshotHook { take: Box::new(take), is_background: false });
    }

    /// Like [`snapshot`](Events::snapshot), but only `take` runs in a turn. Its result is encoded on another
    /// thread while the node keeps running. `#[snapshot(in_background)]` calls this.
    ///
    /// `take` should return a cheap copy that later turns do not change, such as the `Arc`s of a state in
    /// copy-on-write chunks.
    pub fn snapshot_in_background<S: Serialize + Send + 'static>(
        &mut self,
        take: impl Fn(&N) -> Result<S> + Send + Sync + 'static,
    ) {
        let state_type = self.state.clone();
        let take = move |node: &N| {
            let mut state = take(node)?;
            let state_type = state_type.clone();
            Ok(Snapshot::Frozen(Box::new(move || {
                with_state_depth(&mut || {
                    let state: &mut S = &mut state; // a shared reference would need `S: Sync`
                    encode_state(state, state_type.get())
                })
            })))
        };
        self.snapshot = Some(SnapshotHook { take: Box::new(take), is_background: true });
    }

    /// Registers the function that replaces the node's state with a snapshot.
    pub fn restore<S: DeserializeOwned>(
        &mut self,
        put: impl Fn(&mut N, S) -> Result + Send + Sync + 'static,
    ) {
        self.state.get_or_init(StateType::of::<S>);
        self.restore =
            Some(ApplyHook::AtOnce(Box::new(move |node, bytes| put(node, encode::decode(bytes)?))));
    }

    /// Like [`restore`](Events::restore), but the snapshot is decoded on another thread, and `step` may apply
    /// only a part of it. It is called again with the rest that it returns, until that is `None`.
    /// `#[restore(in_steps)]` calls this.
    ///
    /// No other turn runs between the steps, but [readers](crate::toolkit::SharedReader) see the state as
    /// each step leaves it. A step that fails does not undo the earlier ones, so validate in the first.
    pub fn restore_in_steps<S: DeserializeOwned + Send + 'static>(
        &mut self,
        step: impl Fn(&mut N, S) -> Result<Option<S>> + Send + Sync + 'static,
    ) {
        self.state.get_or_init(StateType::of::<S>);
        self.restore = Some(ApplyHook::InSteps(Steps::new(step)));
    }

    /// Registers the function that merges another node's snapshot into this node's state. It is used when
    /// each state contains events that the other is missing.
    ///
    /// Merging must be idempotent.
    pub fn merge<S: DeserializeOwned>(&mut self, put: impl Fn(&mut N, S) -> Result + Send + Sync + 'static) {
        self.state.get_or_init(StateType::of::<S>);
        self.merge = Some(ApplyHook::AtOnce(Box::new(move |node, bytes| put(node, encode::decode(bytes)?))));
    }

    /// Like [`restore_in_steps`](Events::restore_in_steps), for [`merge`](Events::merge). Closures also run
    /// while the snapshot is decoded, and between the steps. `#[merge(in_steps)]` calls this.
    pub fn merge_in_steps<S: DeserializeOwned + Send + 'static>(
        &mut self,
        step: impl Fn(&mut N, S) -> Result<Option<S>> + Send + Sync + 'static,
    ) {
        self.state.get_or_init(StateType::of::<S>);
        self.merge = Some(ApplyHook::InSteps(Steps::new(step)));
    }

    /// Returns the first error in this table, which makes `join` fail.
    pub(crate) fn fault(&self) -> Option<TableError> {
        let state = self.state.get().filter(|_| self.restore.is_some() || self.merge.is_some());
        let fault = || Some(TableError::State { fault: state?.fault.clone()? });
        self.error.clone().or_else(fault)
    }

    /// Returns which state hooks are registered.
    pub(crate) fn state_hooks(&self) -> StateHooks
    where
        N: Node,
    {
        StateHooks {
            snapshot: self.snapshot.is_some(),
            restore: self.restore.is_some(),
            merge: self.merge.is_some(),
            encodes_in_background: self.snapshot.as_ref().is_some_and(|hook| hook.is_background),
            applies_in_steps: [&self.restore, &self.merge]
                .iter()
                .any(|hook| matches!(hook, Some(ApplyHook::InSteps(_)))),
            events_commute: N::EVENTS_COMMUTE,
            schema: self.state.get().map(|state| state.schema.clone()),
        }
    }
}

impl<N> fmt::Debug for Events<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.iter().map(|entry| &entry.name)).finish()
    }
}

/// Registers an event's [`Handler`] for each of its older versions.
struct OlderVersions<'a, N>(&'a mut Events<N>);

impl<E: Event, N: Handler<E>> Older<E> for OlderVersions<'_, N> {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        self.0.typed::<O>(Box::new(Typed::<E, O>(PhantomData)));
    }
}

/// Runs the [`Handler`] of `E` for events of type `O`, which is `E` itself or an older version of it.
struct Typed<E, O>(PhantomData<fn(O) -> E>);

impl<E: Event + From<O>, O: Event, N: Handler<E>> Runner<N> for Typed<E, O> {
    fn run<'a>(&'a self, node: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a> {
        Box::pin(async move {
            while let Some(event) = cx.next(EventReader::next::<O>) {
                cx.core().turn_counter.beat();
                let result = match event {
                    Ok(event) => node.handle(E::from(event), cx).await.map_err(Failure::Handler),
                    Err(error) => Err(Failure::Decode(error)),
                };
                if let Err(failure) = settle(result, cx) {
                    reject(node, cx, E::NAME.into(), failure).await;
                }
                if cx.must_yield() {
                    return;
                }
            }
        })
    }
}

/// The reason why an event was not handled successfully.
pub(crate) enum Failure {
    Decode(DecodeError),
    Handler(Error),
}

/// Sends the handler's result to the requester. If there is no requester, a failure is returned for the
/// `rejected` hook.
#[inline]
pub(crate) fn settle<N, R: Serialize>(
    result: std::result::Result<Answer<R>, Failure>,
    cx: &mut Context<N>,
) -> std::result::Result<(), Failure> {
    if let Err(failure) = &result {
        count(cx, failure);
    }
    match cx.turn.replier.take() {
        Some(replier) => answer(replier, result),
        None => return result.map(drop),
    }
    Ok(())
}

#[inline(never)] // keeps `settle` small enough to be inlined into the event loop
fn answer<R: Serialize>(replier: Replier, result: std::result::Result<Answer<R>, Failure>) {
    match result {
        Ok(Answer::Now(reply)) => replier.answer(&reply),
        Ok(Answer::Later(_)) => {
            replier.refuse(Outcome::Remote, "the handler returned the `Deferred` of another request");
        }
        Err(failure) => replier.refuse(Outcome::Remote, &failure.line()),
    }
}

#[cold]
fn count<N>(cx: &Context<N>, failure: &Failure) {
    let mut counted = cx.core().counted();
    match failure {
        Failure::Decode(_) => counted.undecodable += 1,
        Failure::Handler(_) => counted.failed += 1,
    }
}

impl Failure {
    pub(crate) fn line(&self) -> String {
        match self {
            Failure::Decode(error) => format!("cannot decode the event: {error}"),
            Failure::Handler(error) => error.line(),
        }
    }

    pub(crate) fn rejected<N>(self, cx: &Context<N>, name: String) -> Rejected {
        let from = cx.origin();
        match self {
            Failure::Decode(error) => Rejected::Undecodable { from, name, error },
            Failure::Handler(error) => Rejected::Failed { from, name, error },
        }
    }
}

#[cold]
pub(crate) async fn reject<N: Node>(node: &mut N, cx: &mut Context<N>, name: String, failure: Failure) {
    if let Failure::Decode(error) = &failure {
        cx.turn.undecodable.get_or_insert_with(|| error.to_string());
    }
    cx.turn.note_failure(cx.core());
    let rejected = failure.rejected(cx, name);
    cx.core().log_line(Level::Debug, "devts::node", &rejected);
    node.rejected(rejected, cx).await;
}

#[cfg(test)]
mod tests {
    use super::Events;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    /// Builds the table of a node whose state is the node itself. `is_named` selects whether `state_type` is
    /// called.
    fn table<S: Clone + Serialize + DeserializeOwned + 'static>(is_named: bool) -> Events<S> {
        let mut events = Events::new();
        if is_named {
            events.state_type::<S>();
        }
        events.snapshot(|state: &S| Ok(state.clone()));
        events.restore(|_, _: S| Ok(()));
        events
    }

    /// Returns the error with which `join` rejects this state type.
    fn fault<S: Clone + Serialize + DeserializeOwned + 'static>(is_named: bool) -> Option<String> {
        table::<S>(is_named).fault().map(|error| error.to_string())
    }

    /// Returns the error from taking a snapshot of `state`.
    fn snapshot_error<S: Clone + Serialize + DeserializeOwned + 'static>(
        is_named: bool,
        state: S,
    ) -> Option<String> {
        let snapshot = table::<S>(is_named).snapshot.expect("the table has a snapshot hook");
        (snapshot.take)(&state).err().map(|error| error.to_string())
    }

    macro_rules! types {
        ($($item:item)*) => {$( #[allow(dead_code, reason = "only its schema is used")] #[derive(Clone, Serialize, Deserialize)] $item )*};
    }

    types! {
        #[serde(tag = "kind")] enum Tagged { Tea { grams: u32 } }
        enum Step { Start, #[serde(skip)] Pause, Walk, Run }
        struct Pair(u8, #[serde(default, skip_serializing_if = "is_zero")] u32);
        enum Sent { Known, #[serde(skip_deserializing)] New }
        #[serde(try_from = "u8", into = "u8")] struct Odd(u8);
    }

    fn is_zero(number: &u32) -> bool {
        *number == 0
    }

    impl TryFrom<u8> for Odd {
        type Error = &'static str;
        fn try_from(number: u8) -> Result<Odd, &'static str> {
            if number % 2 == 1 { Ok(Odd(number)) } else { Err("it is even") }
        }
    }

    impl From<Odd> for u8 {
        fn from(Odd(number): Odd) -> u8 {
            number
        }
    }

    #[test]
    fn state_type_that_cannot_round_trip_is_rejected() {
        for is_named in [true, false] {
            let varies = fault::<Vec<Tagged>>(is_named).expect("postcard cannot decode tagged enums");
            assert!(
                ["`Vec<Tagged>`", "`tag`", "`devts::codecs::Cbor`"].iter().all(|word| varies.contains(word)),
                "{varies}"
            );
            assert_eq!(fault::<Vec<Odd>>(is_named), None);
        }
        assert!(fault::<Vec<Step>>(true).is_some_and(|fault| fault.contains("`Walk` is read as `Run`")));
        assert!(
            fault::<Vec<Pair>>(true)
                .is_some_and(|fault| fault.contains("1 values are written and 2 are read"))
        );
        let mut events = table::<Vec<Tagged>>(true);
        (events.snapshot, events.restore) = (None, None);
        assert!(events.fault().is_none(), "a guest has no state");
    }

    #[test]
    fn snapshot_fails_if_value_cannot_be_restored() {
        for is_named in [true, false] {
            assert_eq!(snapshot_error(is_named, vec![Sent::Known]), None);
            assert!(snapshot_error(is_named, vec![Sent::Known, Sent::New]).is_some());
            assert_eq!(snapshot_error(is_named, vec![Odd(3)]), None);
            assert!(snapshot_error(is_named, vec![Odd(3), Odd(4)]).is_some());
        }
        assert!(snapshot_error(false, Step::Walk).is_some_and(|why| why.contains("`Walk` is read as `Run`")));
    }

    /// Decoding a large state would block handlers for too long.
    #[test]
    fn large_state_of_known_type_skips_round_trip_check() {
        let state = (vec![0u8; 2 * super::LARGE_STATE], Odd(4));
        assert!(snapshot_error(false, state.clone()).is_some());
        #[cfg(feature = "cbor")]
        assert_eq!(snapshot_error(true, crate::message::cbor::Cbor(state.clone())), None);
        assert_eq!(snapshot_error(true, state), None);
    }

    #[cfg(feature = "cbor")]
    #[test]
    fn snapshot_with_skipped_field_must_restore_to_same_value() {
        use crate::message::cbor::Cbor;

        types! {
            struct Notes { #[serde(skip_serializing_if = "Vec::is_empty")] notes: Vec<u8> }
            struct Limit { #[serde(default = "ten", skip_serializing_if = "is_zero")] limit: u32 }
            struct Count { #[serde(default, skip_serializing_if = "is_zero")] count: u32 }
        }
        fn ten() -> u32 {
            10
        }
        assert_eq!(snapshot_error(true, Cbor(Notes { notes: vec![1] })), None);
        let refused = snapshot_error(true, Cbor(Notes { notes: vec![] }));
        assert!(refused.is_some_and(|why| why.contains("missing field `notes`")));
        assert_eq!(snapshot_error(true, Cbor(Limit { limit: 1 })), None);
        let refused = snapshot_error(true, Cbor(Limit { limit: 0 }));
        assert!(refused.is_some_and(|why| why.contains("another value")));
        assert_eq!(snapshot_error(true, Cbor(Count { count: 0 })), None);
    }
}
