//! The texts in which a node sends a [`StoreError`] to a [`RemoteStore`](crate::RemoteStore).
//!
//! A failed request carries only text, and changing the reply types would change their schema fingerprints.
//! So a client recognizes an error by a phrase, and learns from a code at the end of the text whether a write
//! may have been applied. Everything in this file is part of the wire protocol and never changes.
//!
//! What people read is in `error.rs`, and may be reworded: a client shows an error that it recognizes in the
//! wording of its own release. The exception is the text of a [`StoreError::Invalid`], which identifies its
//! kind. A client of another release gets a reworded one as text, and still knows that it was not applied.

use crate::error::invalid::{STOPPING, STORE_DOWN, UNKNOWN_QUERY};
use crate::error::{StoreError, invalid};
use devts::Error;

/// The write was not applied and never will be.
const NOT_APPLIED: &str = " [code: not-applied]";
/// The write may have been applied, or may still be applied.
const INDETERMINATE: &str = " [code: indeterminate]";

/// The errors that a client acts on, each with the phrase that starts its text.
static PHRASES: [(StoreError, &str); 9] = [
    (StoreError::NoMajority, "the store has no quorum"),
    (StoreError::Unknown, "the response was lost"),
    (StoreError::StorageFull, "a disk of the store is full"),
    (StoreError::Full, "the store is full"),
    (StoreError::Busy, "the store is overloaded"),
    (StoreError::Stopped, "the store's node has stopped"),
    (STOPPING, "the store's node is stopping"),
    (UNKNOWN_QUERY, "the state machine does not know this query"),
    (STORE_DOWN, "the store is down on this node"),
];

/// The text of [`StoreError::NotYet`], before and after the id of the node.
const NOT_YET: (&str, &str) =
    ("node ", " does not know this command, so nothing has happened: upgrade it first");

/// Converts an error for sending to another node. An error that no client acts on is sent in today's wording.
pub(crate) fn encode(error: &StoreError) -> Error {
    let text = match (error, PHRASES.iter().find(|(known, _)| known == error)) {
        (_, Some((_, phrase))) => phrase.to_string(),
        (StoreError::NotYet { node }, _) => format!("{}{:016x}{}", NOT_YET.0, node.get(), NOT_YET.1),
        _ => error.to_string(),
    };
    Error::msg(text + if error.is_refusal() { NOT_APPLIED } else { INDETERMINATE })
}

/// Returns the error that another node has sent, if this release knows it.
pub(crate) fn decode(text: &str) -> Option<StoreError> {
    // A failed backup is reported in the wording for people, which has more text after the phrase.
    if let Some((error, _)) = PHRASES.iter().find(|(_, phrase)| text.starts_with(phrase)) {
        return Some(error.clone());
    }
    if let Some(error) = invalid::at_start_of(text) {
        return Some(error);
    }
    let (node, _) = text.strip_prefix(NOT_YET.0)?.split_once(NOT_YET.1)?;
    Some(StoreError::NotYet { node: node.parse().ok()? })
}

/// Returns whether a write may have been applied, according to the text of its error.
pub(crate) fn may_have_been_applied(text: &str) -> bool {
    !text.ends_with(NOT_APPLIED)
}

#[cfg(test)]
mod tests {
    use super::{STOPPING, STORE_DOWN, StoreError, UNKNOWN_QUERY, decode, encode};
    use devts::NodeId;

    #[test]
    fn errors_are_sent_and_recognized_in_their_frozen_texts() {
        let golden = [
            (StoreError::NoMajority, "the store has no quorum [code: not-applied]"),
            (StoreError::Unknown, "the response was lost [code: indeterminate]"),
            (StoreError::StorageFull, "a disk of the store is full [code: not-applied]"),
            (StoreError::Full, "the store is full [code: not-applied]"),
            (StoreError::Busy, "the store is overloaded [code: not-applied]"),
            (StoreError::Stopped, "the store's node has stopped [code: indeterminate]"),
            (STORE_DOWN, "the store is down on this node [code: not-applied]"),
            (STOPPING, "the store's node is stopping [code: not-applied]"),
            (UNKNOWN_QUERY, "the state machine does not know this query [code: not-applied]"),
            (
                StoreError::NotYet { node: NodeId::new(255).unwrap() },
                "node 00000000000000ff does not know this command, so nothing has happened: upgrade it first \
                 [code: not-applied]",
            ),
        ];
        for (error, text) in golden {
            assert_eq!(encode(&error).to_string(), text);
            assert_eq!(decode(text), Some(error));
        }
    }

    #[test]
    fn other_errors_are_not_mistaken_for_frozen_ones() {
        let unresponsive = StoreError::Unresponsive { node: NodeId::new(255).unwrap() };
        let quoting = StoreError::Panicked { message: encode(&StoreError::Busy).to_string() };
        for error in [StoreError::LeaseLost, StoreError::InTurn, unresponsive, quoting] {
            assert_eq!(decode(&encode(&error).to_string()), None, "{error}");
        }
    }
}
