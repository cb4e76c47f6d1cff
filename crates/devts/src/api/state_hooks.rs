//! The type-erased forms of the `snapshot`, `restore` and `merge` hooks. Each has a variant for large states,
//! which does most of its work outside of the node's turns.

use crate::api::state_versions::StateVersions;
use crate::error::{Error, Result};
use devts_codec::encode::{self, DecodeError, with_state_depth};
use serde::de::DeserializeOwned;
use std::any::Any;
use std::sync::Arc;

/// An encoded state and its schema.
pub(crate) type Encoded = (Vec<u8>, String);

/// The result of a `snapshot` hook.
pub(crate) enum Snapshot {
    Encoded(Encoded),
    /// A copy of the state that later turns do not change, in a closure that encodes it on any thread.
    Frozen(Box<dyn FnOnce() -> Result<Encoded> + Send>),
}

impl Snapshot {
    pub(crate) fn encode(self) -> Result<Encoded> {
        match self {
            Snapshot::Encoded(encoded) => Ok(encoded),
            Snapshot::Frozen(encode) => encode(),
        }
    }
}

/// A `snapshot` hook.
pub(crate) struct SnapshotHook<N> {
    pub(crate) take: Box<TakeFn<N>>,
    /// Whether `take` returns [`Snapshot::Frozen`].
    pub(crate) is_background: bool,
}

type TakeFn<N> = dyn Fn(&N) -> Result<Snapshot> + Send + Sync;

/// Decodes a state for a hook or a conversion.
pub(crate) fn decode_state<S: DeserializeOwned>(bytes: &[u8]) -> Result<S> {
    encode::decode(bytes).map_err(with_advice)
}

fn with_advice(error: DecodeError) -> Error {
    // serde reports a missing field only as text.
    if !error.to_string().contains("missing field") {
        return error.into();
    }
    Error::msg(format!("{error}. If this binary has added the field, give it `#[serde(default)]`"))
}

/// A decoded state, or the part of it that has not been applied yet.
pub(crate) type Decoded = Box<dyn Any + Send>;
pub(crate) type DecodeFn = fn(&[u8]) -> Result<Decoded>;
type StepFn<N> = dyn Fn(&mut N, Decoded) -> Result<Option<Decoded>> + Send + Sync;

/// A `restore` or `merge` hook that works in steps.
pub(crate) struct Steps<N> {
    pub(crate) decode: DecodeFn,
    /// Applies a part of a state, and returns the rest.
    pub(crate) step: Box<StepFn<N>>,
}

impl<N> Steps<N> {
    pub(crate) fn new<S: DeserializeOwned + Send + 'static>(
        step: impl Fn(&mut N, S) -> Result<Option<S>> + Send + Sync + 'static,
    ) -> Steps<N> {
        Steps {
            decode: |bytes| Ok(Box::new(with_state_depth(&mut || decode_state::<S>(bytes))?)),
            step: Box::new(move |node, state| {
                let state = state.downcast::<S>().expect("this hook has decoded the state");
                Ok(step(node, *state)?.map(|rest| Box::new(rest) as Decoded))
            }),
        }
    }
}

type WholeFn<N> = dyn Fn(&mut N, &[u8]) -> Result + Send + Sync;

/// A `restore` or `merge` hook.
pub(crate) enum ApplyHook<N> {
    /// Decodes and applies it in one turn.
    AtOnce(Box<WholeFn<N>>),
    InSteps(Steps<N>),
}

/// The state hooks that a node has registered.
pub(crate) struct StateHooks {
    pub(crate) snapshot: bool,
    pub(crate) restore: bool,
    pub(crate) merge: bool,
    /// See [`Node::EVENTS_COMMUTE`](crate::Node::EVENTS_COMMUTE).
    pub(crate) events_commute: bool,
    /// Whether snapshots are encoded outside of turns.
    pub(crate) encodes_in_background: bool,
    /// Whether `restore` or `merge` works in steps. Such a state is valid between any two steps, so it stays
    /// readable during a state transfer.
    pub(crate) applies_in_steps: bool,
    pub(crate) versions: Arc<StateVersions>,
}
