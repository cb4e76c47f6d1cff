//! Keeps a stopping node up for the sake of other processes, after its own process has finished its work.
//!
//! These methods are stable, but hidden from the documentation, because only the store and the hub need them.

use crate::api::cluster::Cluster;
use crate::api::shutdown::StopGuard;
use crate::node_core::grace::{Phase, Purpose};
use std::time::Duration;

impl Cluster {
    /// Like [`Cluster::delay_stop`], for a node that other processes may still need when its own is done.
    ///
    /// When all instances stop at once, the idle ones would leave first, and the others would have to finish
    /// their work without a quorum. A node can prevent that by staying until its peers report that
    /// [`Cluster::work_finished`] has completed for them too. That future does not wait for the guards of
    /// this method, so two nodes never wait for each other.
    ///
    /// # Examples
    ///
    /// ```
    /// use devts::Cluster;
    /// use std::time::Duration;
    ///
    /// # async fn is_needed_by_a_peer(_: &Cluster) -> bool { false }
    /// async fn leave_last(node: &Cluster) {
    ///     let _guard = node.stand_by(Duration::from_secs(20));
    ///     node.work_finished().await;
    ///     while is_needed_by_a_peer(node).await {
    ///         node.sleep(Duration::from_millis(100)).await;
    ///     }
    /// }
    /// ```
    #[doc(hidden)]
    pub fn stand_by(&self, limit: Duration) -> Option<StopGuard> {
        self.stop_guard(Purpose::Standby, limit)
    }

    /// Waits until a stop has been requested, and the nodes that stop together with this one have no guard
    /// left other than those of [`Cluster::stand_by`]. The server of a [`Process`](crate::Process) has exited
    /// by then.
    ///
    /// Also completes if the node fails.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn work_finished(&self) {
        self.core.wait_for_phase(Phase::Standby).await;
    }

    /// Waits until a handover has to give up, because the nodes need the rest of the time until the
    /// [deadline of the stop](crate::Process::stop) to leave.
    ///
    /// That is 25 s after the stop signal by default, and at least 3 s after [`Cluster::work_finished`].
    ///
    /// # Examples
    ///
    /// ```
    /// use futures_util::future::select;
    /// use std::{pin::pin, time::Duration};
    ///
    /// # async fn hand_over(_: &devts::Cluster) {}
    /// async fn hand_over_in_time(node: &devts::Cluster) {
    ///     let _guard = node.stand_by(Duration::MAX);
    ///     node.draining().await;
    ///     select(pin!(hand_over(node)), pin!(node.standby_expired())).await;
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    #[doc(hidden)]
    pub async fn standby_expired(&self) {
        self.core.wait_for_standby_deadline().await;
    }

    /// Returns how long after its stop signal the node may need before [`Cluster::work_finished`] completes,
    /// or `None` if it has no work. Peers can use it to limit their wait.
    ///
    /// This covers the node's guards from [`Cluster::start_work`] and [`Cluster::delay_stop`]. Once its
    /// process drains, it also covers the last requests and the guards of the other nodes.
    ///
    /// # Examples
    ///
    /// ```
    /// fn is_busy(node: &devts::Cluster) -> bool {
    ///     node.time_to_finish().is_some()
    /// }
    /// ```
    #[doc(hidden)]
    pub fn time_to_finish(&self) -> Option<Duration> {
        self.core.time_to_finish(Duration::ZERO)
    }
}
