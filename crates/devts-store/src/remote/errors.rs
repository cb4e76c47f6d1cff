//! Interprets the errors of a [`RemoteStore`](super::RemoteStore)'s requests, and converts them for its
//! caller.

use super::route::Effect;
use crate::error::StoreError;
use crate::error::invalid::{STOPPING, STORE_DOWN, UNKNOWN_QUERY};
use crate::format::frozen_texts;
use devts::NodeId;
use devts::errors::RequestError;

/// Returns the error that the store's node has sent, if this release knows it.
pub(super) fn sent_error(error: &RequestError) -> Option<StoreError> {
    match error {
        RequestError::Remote { text, .. } => frozen_texts::decode(text),
        _ => None,
    }
}

/// Returns the error that `node` would have sent, for a failure that the client detects itself.
pub(super) fn as_sent_by(node: NodeId, error: &StoreError) -> RequestError {
    RequestError::Remote { to: node, text: frozen_texts::encode(error).to_string() }
}

/// Returns whether the error concerns the node rather than the request, so that another node may succeed.
pub(super) fn is_fault_of_node(error: &RequestError) -> bool {
    use RequestError::{Busy, NotMember, PeerDown, PeerRestarted, Timeout, Unreachable};
    use StoreError::{NoMajority, Stopped, StorageFull, Unknown};
    match error {
        Busy { .. } | NotMember { .. } | PeerDown { .. } | PeerRestarted { .. } => true,
        Timeout { .. } | Unreachable { .. } => true,
        _ => sent_error(error).is_some_and(|sent| {
            [STOPPING, STORE_DOWN, NoMajority, Stopped, StorageFull, Unknown].contains(&sent)
        }),
    }
}

/// Returns whether the store has refused the call, because it or this replica has too much to do.
pub(super) fn is_overload(error: &RequestError) -> bool {
    sent_error(error) == Some(StoreError::Busy)
}

/// Returns whether the node does not know the query. During a rolling upgrade, another node may.
pub(super) fn is_outdated(error: &RequestError) -> bool {
    sent_error(error) == Some(UNKNOWN_QUERY)
}

pub(super) fn may_have_been_applied(error: &RequestError) -> bool {
    match error {
        RequestError::Remote { text, .. } => frozen_texts::may_have_been_applied(text),
        error => error.may_have_run(),
    }
}

/// Returns the error that the caller gets. As on the store's node, only `Unknown` and `Stopped` leave the
/// outcome of a write open.
pub(super) fn for_caller(effect: Effect, error: RequestError) -> StoreError {
    match typed(error) {
        StoreError::Request(error) if effect == Effect::Write && may_have_been_applied(&error) => {
            StoreError::Unknown
        }
        error => error,
    }
}

/// An overload gives the same error, whether this node or the store's node has refused the call.
pub(super) fn typed(error: RequestError) -> StoreError {
    match error {
        RequestError::Busy { .. } => StoreError::Busy,
        error => sent_error(&error).unwrap_or_else(|| StoreError::Request(Box::new(error))),
    }
}

/// Like [`typed`], but returns a `RequestError`, which the error of a backup contains.
pub(super) fn reworded(error: RequestError) -> RequestError {
    match (sent_error(&error), error) {
        (Some(StoreError::Busy), RequestError::Remote { to, .. }) => RequestError::Busy { to },
        (Some(sent), RequestError::Remote { to, .. }) => RequestError::Remote { to, text: sent.to_string() },
        (_, error) => error,
    }
}
