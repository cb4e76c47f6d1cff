//! Graceful shutdown. A stopping node hands over its vote at the stop signal, stays while other stopping
//! nodes need it for their quorum, and finally releases its leases.

pub(crate) mod handover;
mod leases;
pub(crate) mod standby;

use super::Server;
use super::context::{Cx, Handle};
use devts::operations::StopGuard;
use futures_util::future::join;
use std::time::Duration;

/// Only a last resort: the handover and the standby each end by a deadline of their own.
const MAX_DELAY: Duration = Duration::from_secs(24 * 3600);

impl Server {
    /// Starts the task that waits for the stop signal.
    pub(crate) fn prepare_shutdown(cx: &Cx) {
        if let Some(guard) = cx.stand_by(MAX_DELAY) {
            cx.spawn(shut_down(cx.handle(), guard));
        }
    }
}

async fn shut_down(node: Handle, guard: StopGuard) {
    node.draining().await;
    let signalled_at = node.now();
    let leave = async {
        node.stop_requested().await;
        let requested_at = node.now();
        node.work_finished().await;
        handover::wait_for_release(&node, requested_at).await;
        standby::support_peers(&node, signalled_at, requested_at).await;
        drop(guard);
    };
    join(handover::keep_announcing(&node), leave).await;
}
