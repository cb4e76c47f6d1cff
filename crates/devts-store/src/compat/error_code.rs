//! The error code that tells a [`RemoteStore`](crate::RemoteStore) whether a failed write may have
//! been applied.
//!
//! A failed request carries only text, and changing the reply types would change their schema fingerprints.
//! So the code is a suffix of the text. The codes are part of the wire protocol and never change.

use crate::error::{NOT_APPLIED_PHRASE, StoreError};
use devts::Error;

/// The write was not applied and never will be.
const NOT_APPLIED: &str = " [code: not-applied]";
/// The write may have been applied, or may still be applied.
const INDETERMINATE: &str = " [code: indeterminate]";

/// Converts an error for sending to another node, and appends its code.
pub(crate) fn encode(error: &StoreError) -> Error {
    let code = if is_not_applied(error) { NOT_APPLIED } else { INDETERMINATE };
    Error::msg(format!("{error}{code}"))
}

/// Returns whether a write may have been applied, according to the error text that another node has sent.
pub(crate) fn may_have_been_applied(text: &str) -> bool {
    if text.ends_with(NOT_APPLIED) {
        return false;
    }
    // The error of a backup has no code, and neither has a `StoreError` that a user has formatted.
    text.ends_with(INDETERMINATE) || !text.contains(NOT_APPLIED_PHRASE)
}

/// Lists the safe errors, so that a new variant is indeterminate until it is added here.
fn is_not_applied(error: &StoreError) -> bool {
    use StoreError::{Busy, Changed, Full, InTurn, Invalid, NoMajority, NotYet, StorageFull, Unresponsive};
    matches!(
        error,
        NoMajority
            | Changed { .. }
            | StorageFull
            | Full
            | Busy
            | Invalid { .. }
            | NotYet { .. }
            | Unresponsive { .. }
            | InTurn
    )
}
