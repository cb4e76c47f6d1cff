//! Admits or refuses the remote writes that reach a node while it stops.

use crate::error::StoreError;
use crate::error::invalid::STOPPING;
use crate::server::context::Cx;
use devts::Member;
use devts::operations::StopGuard;
use std::time::Duration;

/// How long a stop waits for the remote writes that are in flight.
const GRACE: Duration = Duration::from_secs(3);
/// How long a draining node stays after a guest's write. The guest's next write is then refused, instead of
/// crossing the node's departure with an unknown outcome.
const NEXT_WRITE: Duration = Duration::from_millis(250);

/// Returns a guard to hold until the write has completed. A stop would otherwise cut the write off, and its
/// sender could never learn the outcome.
///
/// Once a stop has been requested, a guest is refused, and turns to another node. A member is still served,
/// without a guard, because it may be stopping too and need this node for its last work.
pub(super) fn admit_write(cx: &Cx) -> Result<Option<StopGuard>, StoreError> {
    let is_guest = || cx.view().member(cx.from()).is_some_and(Member::is_guest);
    if cx.is_draining()
        && is_guest()
        && let Some(guard) = cx.delay_stop(GRACE)
    {
        let node = cx.handle();
        cx.spawn(async move {
            node.sleep(NEXT_WRITE).await;
            drop(guard);
        });
    }
    match cx.delay_stop(GRACE) {
        None if is_guest() => Err(STOPPING),
        guard => Ok(guard),
    }
}
