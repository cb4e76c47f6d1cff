//! `Events`: the events that a node handles, and how each handler is run.

use crate::api::context::Context;
use crate::api::event_reader::EventReader;
use crate::api::handle::BoxTurn;
use crate::api::node::{Answer, Handler, Node};
use crate::api::reply::Replier;
use crate::encode::{self, Codec, CodecError, DecodeError, In, Notes};
use crate::joining::error::TableError;
use crate::message::definitions::{self, Definition, EventType};
use crate::message::rejected::Rejected;
use crate::shape::{self, AnyValue, Fingerprint, ReadBack, Restored, read_back};
use crate::{Error, Event, Older, Result};
use devts_proto::engine::Outcome;
use log::Level;
use serde::{Serialize, de::DeserializeOwned};
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

/// Runs the handler for the next events of a reader: one boxed future for consecutive events of one type.
pub(crate) trait Runner<N>: Send + Sync {
    fn run<'a>(&'a self, node: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a>;
}

/// One event that the node handles.
pub(crate) struct Entry {
    pub(crate) name: Cow<'static, str>,
    /// `None` accepts any event of this name, as bytes.
    pub(crate) typed: Option<Definition>,
    /// What the node publishes of it, so that peers can compare definitions.
    pub(crate) ty: Option<EventType>,
}

impl Entry {
    fn of(ty: EventType) -> Entry {
        Entry { name: Cow::Borrowed(ty.name), typed: Some(Definition::of(&ty)), ty: Some(ty) }
    }

    /// Why it cannot follow the others.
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

/// Returns the encoded state and its shape.
type Snapshot<N> = Box<dyn Fn(&N) -> Result<(Vec<u8>, String)> + Send + Sync>;
type Restore<N> = Box<dyn Fn(&mut N, &[u8]) -> Result + Send + Sync>;

/// The table of events that a node handles, filled in [`Node::events`]. `#[devts::node]` writes it.
pub struct Events<N> {
    pub(crate) entries: Vec<Entry>,
    /// One for each entry.
    pub(crate) runners: Vec<Box<dyn Runner<N>>>,
    pub(crate) snapshot: Option<Snapshot<N>>,
    pub(crate) restore: Option<Restore<N>>,
    pub(crate) merge: Option<Restore<N>>,
    /// The type that `restore` and `merge` take.
    pub(crate) state: Arc<OnceLock<StateType>>,
    error: Option<TableError>,
}

/// A longer state is read back only if its type or its value leaves doubts, because turns wait meanwhile.
const LONG_STATE: usize = 1 << 20;

/// The type of a state.
pub(crate) struct StateType {
    pub(crate) shape: String,
    /// What [`crate::testing`] records of it.
    pub(crate) locked: (String, Fingerprint),
    /// Why nodes could not restore it.
    fault: Option<String>,
    /// Decodes a state, to check it.
    read: ReadBack,
    /// Also compares it. `None` if snapshots may have another type.
    compare: Option<ReadBack>,
    /// Whether values of this type are known to be readable, unless CBOR notes something unusual.
    is_known: bool,
}

impl StateType {
    fn of<S: DeserializeOwned>() -> StateType {
        let Restored { shape, locked, fault, hidden } = shape::of_restored::<S>();
        if let Some(hidden) = hidden {
            log::warn!(target: "devts::node", "the state: {hidden}");
        }
        let read: ReadBack = |codec, bytes, _| codec.decode::<S>(bytes).map(|_| true);
        StateType { shape, locked, fault, read, compare: None, is_known: false }
    }

    /// Encodes a state that this node can restore.
    fn encode(&self, state: &dyn AnyValue) -> std::result::Result<Vec<u8>, CodecError> {
        if self.compare.is_none()
            && let Some(what) = shape::own_state_misread(state, &self.shape)
        {
            return Err(CodecError::Misread(format!("this node would misread it: {what}").into()));
        }
        let read = |bytes: &[u8], notes: Notes| {
            let is_long = bytes.len() > LONG_STATE;
            match self.compare {
                Some(compare) if notes.left_out > 0 => read_back(state, Codec::Postcard, compare, bytes),
                Some(_) if is_long && self.is_known && !notes.is_special => Ok(()),
                _ => read_back(state, Codec::Postcard, self.read, bytes),
            }
        };
        encode::readable(|| state.to_vec(Codec::Postcard), read)
    }
}

impl<N> Events<N> {
    pub(crate) fn new() -> Events<N> {
        Events {
            entries: Vec::new(),
            runners: Vec::new(),
            snapshot: None,
            restore: None,
            merge: None,
            state: Arc::default(),
            error: None,
        }
    }

    /// Registers `E`, which the node's [`Handler`] takes.
    pub fn event<E: Event>(&mut self)
    where
        N: Handler<E>,
    {
        self.typed::<E>(Box::new(Typed::<E, E>(PhantomData)));
        E::older(&mut Handled(self));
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

    /// Names the type that `snapshot` gives and `restore` takes, before both are set. `#[devts::node]` does.
    ///
    /// Then `join` refuses a type whose values nodes would misread, as `emit` does for events. Without it also long states are read back each time,
    /// which takes longer than to encode them.
    pub fn state_type<S: Serialize + DeserializeOwned>(&mut self) {
        self.state.get_or_init(|| {
            let (fault, is_known) = shape::check_state::<S>();
            StateType { fault, is_known, compare: Some(shape::read::<S>), ..StateType::of::<S>() }
        });
    }

    /// Sets how the node's state is taken: for a node that joins or missed events, and for the disk.
    ///
    /// It runs between turns, which wait meanwhile. A state that this node could not restore is logged, and neither sent nor stored. Wrap it in
    /// `devts::Cbor` if programs of different versions exchange it.
    pub fn snapshot<S: Serialize>(&mut self, take: impl Fn(&N) -> Result<S> + Send + Sync + 'static) {
        let taken = self.state.clone();
        self.snapshot = Some(Box::new(move |node| {
            let state = take(node)?;
            let encoded = match taken.get() {
                Some(taken) => taken.encode(&state).map(|bytes| (bytes, taken.shape.clone())),
                None => In(Codec::Postcard, &state)
                    .to_vec()
                    .map(|bytes| (bytes, shape::written(&state).to_string())),
            };
            encoded.map_err(|error| Error::msg(format!("cannot encode the snapshot: {error}")))
        }));
    }

    /// Sets how the state of another node replaces this node's own.
    pub fn restore<S: DeserializeOwned>(
        &mut self,
        put: impl Fn(&mut N, S) -> Result + Send + Sync + 'static,
    ) {
        self.state.get_or_init(StateType::of::<S>);
        self.restore = Some(Box::new(move |node, bytes| put(node, encode::decode(bytes)?)));
    }

    /// Sets how the state of another node is merged into this node's own, if each contains events that the other
    /// lacks.
    ///
    /// Merging the same state twice must change nothing.
    pub fn merge<S: DeserializeOwned>(&mut self, put: impl Fn(&mut N, S) -> Result + Send + Sync + 'static) {
        self.state.get_or_init(StateType::of::<S>);
        self.merge = Some(Box::new(move |node, bytes| put(node, encode::decode(bytes)?)));
    }

    /// Why no node can have this table.
    pub(crate) fn fault(&self) -> Option<TableError> {
        let state = self.state.get().filter(|_| self.restore.is_some() || self.merge.is_some());
        let fault = || Some(TableError::State { fault: state?.fault.clone()? });
        self.error.clone().or_else(fault)
    }

    /// What the table says of the node's state.
    pub(crate) fn state_hooks(&self) -> StateHooks {
        StateHooks {
            snapshot: self.snapshot.is_some(),
            restore: self.restore.is_some(),
            merge: self.merge.is_some(),
            taken: self.state.get().map(|state| state.shape.clone()),
        }
    }
}

/// Which hooks for states the node has.
pub(crate) struct StateHooks {
    pub(crate) snapshot: bool,
    pub(crate) restore: bool,
    pub(crate) merge: bool,
    /// The shape of the state that `restore` and `merge` take.
    pub(crate) taken: Option<String>,
}

impl<N> fmt::Debug for Events<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.iter().map(|entry| &entry.name)).finish()
    }
}

/// Registers the older versions of an event for its [`Handler`].
struct Handled<'a, N>(&'a mut Events<N>);

impl<E: Event, N: Handler<E>> Older<E> for Handled<'_, N> {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        self.0.typed::<O>(Box::new(Typed::<E, O>(PhantomData)));
    }
}

/// Runs a [`Handler`] for events of type `O`, the same or an older version.
struct Typed<E, O>(PhantomData<fn(O) -> E>);

impl<E: Event + From<O>, O: Event, N: Handler<E>> Runner<N> for Typed<E, O> {
    fn run<'a>(&'a self, node: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a> {
        Box::pin(async move {
            while let Some(event) = cx.next(EventReader::next::<O>) {
                cx.core().pulse.beat();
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

/// Why a turn did not handle its event.
pub(crate) enum Failure {
    Decode(DecodeError),
    Handler(Error),
}

/// Answers the requester. Without one, returns the failure for the `rejected` hook.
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

#[inline(never)] // so that `settle` is short enough for the loop of events
fn answer<R: Serialize>(replier: Replier, result: std::result::Result<Answer<R>, Failure>) {
    match result {
        Ok(Answer::Now(reply)) => replier.answer(&reply),
        Ok(Answer::Later(_)) => {
            replier.refuse(Outcome::Remote, "the handler returned a token of another request");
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
    let rejected = failure.rejected(cx, name);
    cx.core().log_line(Level::Debug, "devts::node", &rejected);
    node.rejected(rejected, cx).await;
}

#[cfg(test)]
mod tests {
    use super::Events;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    /// The table of a node that is its own state. `is_named`: the table knows that both types are the same.
    fn table<S: Clone + Serialize + DeserializeOwned + 'static>(is_named: bool) -> Events<S> {
        let mut events = Events::new();
        if is_named {
            events.state_type::<S>();
        }
        events.snapshot(|state: &S| Ok(state.clone()));
        events.restore(|_, _: S| Ok(()));
        events
    }

    /// Why `join` refuses a state of this type.
    fn fault<S: Clone + Serialize + DeserializeOwned + 'static>(is_named: bool) -> Option<String> {
        table::<S>(is_named).fault().map(|error| error.to_string())
    }

    /// Why there is no snapshot of this state.
    fn refusal<S: Clone + Serialize + DeserializeOwned + 'static>(
        is_named: bool,
        state: S,
    ) -> Option<String> {
        let snapshot = table::<S>(is_named).snapshot.expect("it is set above");
        snapshot(&state).err().map(|error| error.to_string())
    }

    macro_rules! types {
        ($($item:item)*) => {$( #[allow(dead_code, reason = "it is traced")] #[derive(Clone, Serialize, Deserialize)] $item )*};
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
    fn a_state_type_that_nodes_would_misread_is_refused() {
        for is_named in [true, false] {
            let varies = fault::<Vec<Tagged>>(is_named).expect("postcard cannot read it");
            assert!(
                ["`Vec<Tagged>`", "`tag`", "`devts::Cbor`"].iter().all(|word| varies.contains(word)),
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
    fn a_state_that_its_node_could_not_restore_is_refused() {
        for is_named in [true, false] {
            assert_eq!(refusal(is_named, vec![Sent::Known]), None);
            assert!(refusal(is_named, vec![Sent::Known, Sent::New]).is_some());
            assert_eq!(refusal(is_named, vec![Odd(3)]), None);
            assert!(refusal(is_named, vec![Odd(3), Odd(4)]).is_some());
        }
        assert!(refusal(false, Step::Walk).is_some_and(|why| why.contains("`Walk` is read as `Run`")));
    }

    /// That would take long, and turns wait meanwhile.
    #[test]
    fn a_long_state_of_a_known_type_is_not_read_back() {
        let state = (vec![0u8; 2 * super::LONG_STATE], Odd(4));
        assert!(refusal(false, state.clone()).is_some());
        #[cfg(feature = "cbor")]
        assert_eq!(refusal(true, crate::Cbor(state.clone())), None);
        assert_eq!(refusal(true, state), None);
    }

    #[cfg(feature = "cbor")]
    #[test]
    fn a_state_that_lacks_a_field_is_refused_unless_it_is_restored_as_it_was() {
        use crate::Cbor;

        types! {
            struct Notes { #[serde(skip_serializing_if = "Vec::is_empty")] notes: Vec<u8> }
            struct Limit { #[serde(default = "ten", skip_serializing_if = "is_zero")] limit: u32 }
            struct Count { #[serde(default, skip_serializing_if = "is_zero")] count: u32 }
        }
        fn ten() -> u32 {
            10
        }
        assert_eq!(refusal(true, Cbor(Notes { notes: vec![1] })), None);
        let refused = refusal(true, Cbor(Notes { notes: vec![] }));
        assert!(refused.is_some_and(|why| why.contains("missing field `notes`")));
        assert_eq!(refusal(true, Cbor(Limit { limit: 1 })), None);
        let refused = refusal(true, Cbor(Limit { limit: 0 }));
        assert!(refused.is_some_and(|why| why.contains("another value")));
        assert_eq!(refusal(true, Cbor(Count { count: 0 })), None);
    }
}
