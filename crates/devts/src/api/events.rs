//! [`Events`], a node's table of handlers and state hooks, and the loop that runs a handler.

use crate::api::context::Context;
use crate::api::event_reader::EventReader;
use crate::api::node::{Handler, Node};
use crate::api::outcome::{Failure, reject};
use crate::api::state_hooks::{ApplyHook, Snapshot, SnapshotHook, StateHooks, Steps, decode_state};
use crate::api::state_type::{StateType, encode_state};
use crate::api::state_versions::{Conversion, StateVersions};
use crate::api::turn::BoxTurn;
use crate::error::Result;
use crate::members::member::PeerEvent;
use crate::message::definitions::{self, Definition, EventType};
use crate::message::event::{Event, Older};
use crate::node_core::join_error::TableError;
use devts_codec::encode::with_state_depth;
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
    pub(crate) fn of(ty: EventType) -> Entry {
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
    state: Arc<OnceLock<StateType>>,
    /// Its current type is in `state`.
    versions: StateVersions,
    error: Option<TableError>,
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
            versions: StateVersions::new(),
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
        self.state.get_or_init(StateType::round_trip::<S>);
    }

    /// Sets the version of the state, which is 1 by default. `#[restore(version = 2)]` calls this.
    pub fn state_version(&mut self, version: u16) {
        self.versions.version = version.max(1);
    }

    /// Accepts an earlier version of the state, from the disk and from peers. `S` is the type that `restore`
    /// takes. `#[restore(from(1 = Old))]` calls this.
    pub fn state_from<Old, S>(&mut self, version: u16, convert: fn(Old) -> S)
    where
        Old: DeserializeOwned + 'static,
        S: Serialize + 'static,
    {
        self.versions.from.insert(version, Conversion::new(StateType::of::<Old>(), convert));
    }

    /// Adds a copy in an earlier version to every snapshot, so that the release with that version can join
    /// this one, or replace it in a rollback. `#[restore(into(1 = Old))]` calls this.
    pub fn state_into<Old, S>(&mut self, version: u16, convert: fn(S) -> Old)
    where
        Old: Serialize + DeserializeOwned + 'static,
        S: DeserializeOwned + 'static,
    {
        self.versions.into.insert(version, Conversion::new(StateType::round_trip::<Old>(), convert));
    }

    /// Registers the function that takes a snapshot of the node's state. Snapshots are sent to nodes that
    /// join or have missed events, and are written to disk.
    ///
    /// No handler runs while the function does. If this node could not restore the snapshot, an error is
    /// logged and the snapshot is neither sent nor stored.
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
        self.restore = Some(ApplyHook::AtOnce(Box::new(move |node, bytes| put(node, decode_state(bytes)?))));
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
        self.merge = Some(ApplyHook::AtOnce(Box::new(move |node, bytes| put(node, decode_state(bytes)?))));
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
        let has_state = self.restore.is_some() || self.merge.is_some();
        let fault =
            || Some(TableError::State { fault: self.state_versions().fault().filter(|_| has_state)? });
        self.error.clone().or_else(fault)
    }

    pub(crate) fn state_versions(&self) -> StateVersions {
        StateVersions { current: self.state.get().cloned(), ..self.versions.clone() }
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
            versions: Arc::new(self.state_versions()),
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
                if let Err(failure) = cx.settle(result) {
                    reject(node, cx, E::NAME.into(), failure).await;
                }
                if cx.must_yield() {
                    return;
                }
            }
        })
    }
}
