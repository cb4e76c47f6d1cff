//! Keeps a stopping node up for the sake of other processes, after its own process has finished its work.

use crate::api::cluster::Cluster;
use crate::api::shutdown::StopGuard;
use crate::node_core::grace::{Phase, Purpose};
use std::time::Duration;

/// Like [`Cluster::delay_stop`], for a node that other processes may still need when its own is done.
///
/// When all instances stop at once, the idle ones would leave first, and the others would have to finish
/// their work without a quorum. A node can prevent that by staying until its peers report that
/// [`work_finished`] has completed for them too. That future does not wait for the guards of this function,
/// so two nodes never wait for each other.
///
/// # Examples
///
/// ```
/// use devts::Cluster;
/// use devts::toolkit::{stand_by, work_finished};
/// use std::time::Duration;
///
/// # async fn is_needed_by_a_peer(_: &Cluster) -> bool { false }
/// async fn leave_last(node: &Cluster) {
///     let _guard = stand_by(node, Duration::from_secs(20));
///     work_finished(node).await;
///     while is_needed_by_a_peer(node).await {
///         node.sleep(Duration::from_millis(100)).await;
///     }
/// }
/// ```
pub fn stand_by(cluster: &Cluster, limit: Duration) -> Option<StopGuard> {
    cluster.stop_guard(Purpose::Standby, limit)
}

/// Waits until a stop has been requested, and the nodes that stop together with this one have no guard left
/// other than those of [`stand_by`]. The server of a [`Process`](crate::Process) has exited by then.
///
/// Also completes if the node fails.
///
/// # Cancel safety
///
/// This function is cancel safe.
pub async fn work_finished(cluster: &Cluster) {
    cluster.core.wait_for_phase(Phase::Standby).await;
}

/// Returns how long after its stop signal the node may need before [`work_finished`] completes, or `None` if
/// it has no work. Peers can use it to limit their wait.
///
/// This covers the node's guards from [`Cluster::start_work`] and [`Cluster::delay_stop`]. Once its process
/// drains, it also covers the last requests and the guards of the other nodes.
///
/// # Examples
///
/// ```
/// fn is_busy(node: &devts::Cluster) -> bool {
///     devts::toolkit::time_to_finish(node).is_some()
/// }
/// ```
pub fn time_to_finish(cluster: &Cluster) -> Option<Duration> {
    cluster.core.time_to_finish(Duration::ZERO)
}
