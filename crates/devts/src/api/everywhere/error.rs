//! The errors of waiting until an event has been applied everywhere.

use crate::api::emit::{EmitError, Unsent};
use devts_proto::NodeId;
use std::error::Error as StdError;
use std::fmt;

const IN_TURN: &str = "a handler, hook or closure must not wait for other nodes, because their handlers may \
                       be waiting for this one: use `Context::emit_everywhere` with `Context::then`";
const GUEST: &str = "a guest has no members of its kind to wait for: send a request to a member instead";

/// Why a node did not confirm an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnconfirmedReason {
    /// The time limit expired. The member still receives the event. On this node, it can also mean that the
    /// event was not durable in time.
    Timeout,
    /// The member could not decode the event, or its handler returned an error or panicked.
    Failed,
    /// The member has no handler for this version and schema of the event.
    NoHandler,
    /// The event is in a [gap](crate::Node::gap) of the member.
    Gap,
    /// So many events failed on the member that it no longer knows whether this one did.
    Unknown,
    /// The member runs a release of devts that cannot confirm events. It still receives them.
    Unsupported,
    /// This node stopped during the wait.
    Stopped,
    /// The [`Confirmation`](crate::operations::Confirmation) was awaited in one of this node's own turns.
    InTurn,
    /// This node is a [guest](crate::Builder::guest).
    Guest,
}

impl fmt::Display for UnconfirmedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UnconfirmedReason::Timeout => "timed out: `devts why` shows what is delaying it",
            UnconfirmedReason::Failed => "it could not decode the event, or its handler failed: see its log",
            UnconfirmedReason::NoHandler => "it has no handler for this version of the event: upgrade it",
            UnconfirmedReason::Gap => "it has missed the event, and found no snapshot that contains it",
            UnconfirmedReason::Unknown => "too many events have failed there to tell: see its log",
            UnconfirmedReason::Unsupported => "its release of devts cannot confirm events: upgrade it",
            UnconfirmedReason::Stopped => "this node stopped during the wait",
            UnconfirmedReason::InTurn => IN_TURN,
            UnconfirmedReason::Guest => GUEST,
        })
    }
}

/// An event was emitted, but some nodes did not confirm it. It is not rolled back, so do not emit it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unconfirmed(pub(super) Vec<(NodeId, UnconfirmedReason)>);

impl Unconfirmed {
    /// Returns the nodes that did not confirm the event, in ascending order, each with the reason. The list
    /// is never empty, and contains this node if the obstacle was here.
    pub fn members(&self) -> &[(NodeId, UnconfirmedReason)] {
        &self.0
    }
}

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<String> = self.0.iter().map(|(node, why)| format!("node {node} ({why})")).collect();
        write!(f, "the event was emitted, but not confirmed by {}. Do not emit it again", members.join(", "))
    }
}

impl StdError for Unconfirmed {}

/// An error from [`Emit::everywhere`](crate::operations::Emit::everywhere). Only after
/// [`Unconfirmed`](EverywhereError::Unconfirmed) has the event been emitted.
#[non_exhaustive]
pub enum EverywhereError<E> {
    /// The event was refused.
    Emit(EmitError<E>),
    /// The call was awaited in one of the node's own turns. Use
    /// [`Context::emit_everywhere`](crate::Context::emit_everywhere) there.
    InTurn(Unsent<E>),
    /// This node is a [guest](crate::Builder::guest), so no member is of its kind.
    Guest(Unsent<E>),
    /// The event was emitted, but some nodes did not confirm it.
    Unconfirmed(Unconfirmed),
}

impl<E> EverywhereError<E> {
    /// Returns `true` if the event was not emitted, and retrying the same call may succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, EverywhereError::Emit(error) if error.is_retryable())
    }
}

impl<E> fmt::Display for EverywhereError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EverywhereError::Emit(error) => error.fmt(f),
            EverywhereError::InTurn(_) => write!(f, "the event was not emitted: {IN_TURN}"),
            EverywhereError::Guest(_) => write!(f, "the event was not emitted: {GUEST}"),
            EverywhereError::Unconfirmed(error) => error.fmt(f),
        }
    }
}

/// Implemented by hand, so that `E` does not have to implement `Debug`.
impl<E> fmt::Debug for EverywhereError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EverywhereError({self})")
    }
}

impl<E> StdError for EverywhereError<E> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            EverywhereError::Emit(error) => error.source(),
            _ => None,
        }
    }
}
