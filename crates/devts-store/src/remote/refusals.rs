//! The refusals after which a remote client turns to another node. It recognizes them by their texts, which
//! must therefore never change.

use crate::error::StoreError;
use crate::server::context::Cx;
use devts::Member;
use devts::operations::StopGuard;
use std::time::Duration;

pub(super) const UNKNOWN_QUERY: StoreError =
    StoreError::Invalid { text: "the state machine does not know this query" };
pub(super) const STOPPING: StoreError = StoreError::Invalid { text: "the store's node is stopping" };

/// How long a stop waits for the remote writes that are in flight.
const GRACE: Duration = Duration::from_secs(3);

/// Returns a guard to hold until the write has completed. A stop would otherwise cut the write off, and its
/// sender could never learn the outcome.
///
/// Once a stop has been requested, a guest is refused, and turns to another node. A member is still served,
/// without a guard, because it may be stopping too and need this node for its last work.
pub(super) fn admit_write(cx: &Cx) -> Result<Option<StopGuard>, StoreError> {
    match cx.delay_stop(GRACE) {
        None if cx.view().member(cx.from()).is_some_and(Member::is_guest) => Err(STOPPING),
        guard => Ok(guard),
    }
}
