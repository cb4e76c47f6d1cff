//! Graceful shutdown. A stopping node hands over its vote at the stop signal, stays while other stopping
//! nodes need it for their quorum, and finally releases its leases and stores its state.

pub(in crate::server) mod departure;
pub(crate) mod handover;
mod last_state;
mod leases;
pub(crate) mod standby;

use crate::server::Server;
use crate::server::context::{Cx, Handle};
use crate::server::reads::Reads;
use crate::support::attempt::first;
use devts::operations::StopGuard;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join};
use std::time::Duration;

/// How long a turn may take once the time for the handover is up.
const LATE_TURN: Duration = Duration::from_millis(500);

impl Server {
    /// Starts the task that waits for the stop signal.
    pub(crate) fn prepare_shutdown(cx: &Cx) {
        // The guard has no limit of its own, because peers can need this node beyond its deadline.
        if let Some(guard) = cx.stand_by(Duration::MAX) {
            cx.spawn(shut_down(cx.handle(), guard));
        }
    }

    /// The last turn of the node.
    pub(crate) fn stop<'a>(&'a mut self, cx: &'a mut Cx) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.common.departure.report(self.phase.member(), cx);
            self.report_down_store(cx);
            self.common.reads = Reads::default(); // the work of a lease may be waiting for one
            self.release_leases(cx).await;
            self.remove_trace_if_idle(cx).await;
            self.store_last_state(cx).await;
            if let Err(fault) = self.common.host.close(cx).await {
                self.on_fault(fault, cx);
            }
        })
    }
}

async fn shut_down(node: Handle, guard: StopGuard) {
    node.draining().await;
    let signalled_at = node.now();
    let leave = async {
        node.stop_requested().await;
        let requested_at = node.now();
        node.work_finished().await;
        standby::support_peers(&node, signalled_at, requested_at).await;
        handover::wait_for_release(&node, signalled_at).await;
        // The release may be due to the stop of another voter, whose work now needs this one.
        first(standby::support_peers(&node, signalled_at, requested_at), node.standby_expired()).await;
        drop(guard);
    };
    join(handover::keep_announcing(&node), leave).await;
}

/// Runs a turn. Returns `None` if the node has stopped, or hangs beyond the time for the handover.
async fn query_in_time<T: Send + 'static>(
    node: &Handle,
    query: impl FnOnce(&mut Server, &mut Cx) -> T + Send + 'static,
) -> Option<T> {
    let expired = join(node.standby_expired(), node.sleep(LATE_TURN));
    first(node.with(query).map(Result::ok), expired.map(|_| None)).await
}
