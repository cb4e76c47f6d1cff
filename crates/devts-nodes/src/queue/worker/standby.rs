//! Keeps a stopping node up while other stopping nodes run jobs.
//!
//! When all instances stop at once, the idle ones would otherwise leave first. The others could not record
//! their outcomes without a quorum, and their jobs would run again as if after a crash.

use super::context::{Context, first};
use super::runner::{RENEWAL, REPORTING};
use crate::queue::machine::Queues;
use crate::queue::machine::state::Holder;
use devts::NodeId;
use futures_util::FutureExt;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(100);
/// The longest wait for the replica to catch up. Without a quorum it never does.
const CATCH_UP: Duration = Duration::from_millis(250);
/// For this long, every worker that holds jobs is assumed to be stopping. A worker announces a stop only with
/// its next renewal, and its node may be asked to stop a little later than this one.
const NOTICE: Duration = RENEWAL.saturating_mul(2);

/// Returns when no other node needs this one, or after the grace period.
pub(super) async fn run(context: &Context) {
    let node = context.node();
    let start = node.now();
    // The replica may not have the latest claims yet.
    first(context.store.read(|_| ()).map(drop), node.sleep(CATCH_UP)).await;
    while let Ok(holders) = context.store.read_local(Queues::all_holders).await {
        let waited = node.now().saturating_sub(start);
        let is_peer = |id: NodeId| id != node.id() && node.view().member(id).is_some();
        let needs_quorum = |holder: &Holder| {
            (holder.is_stopping || waited < NOTICE) && NodeId::new(holder.node).is_some_and(is_peer)
        };
        if waited >= context.policy.grace + REPORTING || !holders.iter().any(needs_quorum) {
            return;
        }
        node.sleep(POLL).await;
    }
}
