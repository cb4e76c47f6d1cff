//! Lets a node report that it cannot serve requests, which makes the readiness check of its process fail.

use crate::api::cluster::Cluster;
use crate::health::State;
use crate::members::announcement::Availability;
use crate::node_core::NotReadyReason;
use crate::sync::lock;
use devts_proto::NodeId;
use std::fmt;

/// Returns whether [`Builder::enforce_health`](crate::Builder::enforce_health) is off for this node.
pub fn only_reports(cluster: &Cluster) -> bool {
    !cluster.core.joining.settings.enforces_health
}

/// Returns whether this node may be missing events that were confirmed without it, because it has hung. Call
/// it before reading the node's state, not after.
pub fn has_stepped_aside(cluster: &Cluster) -> bool {
    cluster.core.condition.is_aside()
}

/// Returns whether this node reaches fewer than half of the nodes of its kind while the others may still run,
/// or has not caught up since such a partition or a long pause. Call it before reading the node's state.
pub fn is_cut_off(cluster: &Cluster) -> bool {
    cluster.core.is_cut_off()
}

/// Returns why callers are better off at another node: this one cannot serve, hangs, or has a full disk. The
/// last two count even if its instance stays in the load balancer, because most of its peers are sick too.
pub fn why_unfit(cluster: &Cluster) -> Option<String> {
    let objection = cluster.core.not_ready()?;
    (!objection.can_serve || cluster.core.is_unwell()).then_some(objection.reason)
}

/// Returns the state that another member has announced, which it does even while its handlers hang.
pub fn announced_state(cluster: &Cluster, member: NodeId) -> State {
    let view = cluster.view();
    let Some(member) = view.member(member) else { return State::Well };
    match cluster.core.picks.availability(member, cluster.now()) {
        Availability::Behind(_) if member.ready => State::Behind,
        Availability::Behind(_) => State::Failed,
        _ => State::Well,
    }
}

/// Completes once `member` is in the view without being ready, and never if the node stops.
pub async fn until_unready(cluster: &Cluster, member: NodeId) {
    let mut changes = cluster.core.views.watch();
    while changes.next().await.is_some() {
        if cluster.view().member(member).is_some_and(|member| !member.ready) {
            return;
        }
    }
    std::future::pending().await
}

/// # Readiness
impl Cluster {
    /// Makes [`Process::can_serve`](crate::Process::can_serve) and [`Process::ready`](crate::Process::ready)
    /// fail with `reason`, until [`mark_ready`](Cluster::mark_ready) is called.
    ///
    /// Call it while requests should go to other instances, for example while a cache is warming up. The node
    /// keeps running, and other members are not notified.
    ///
    /// ```
    /// # struct Catalog;
    /// # #[devts::node("catalog")] impl devts::Node for Catalog {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::new(());
    /// let catalog = process.join(Catalog).await?;
    /// catalog.mark_not_ready("the index is being built");
    /// assert!(process.ready().is_err());
    /// catalog.mark_ready();
    /// assert!(process.ready().is_ok());
    /// # process.stop().await }) }
    /// ```
    pub fn mark_not_ready(&self, reason: impl fmt::Display) {
        let objection = NotReadyReason::cannot_serve(reason.to_string());
        *lock(&self.core.not_ready_reason) = Some(objection);
    }

    /// Like [`mark_not_ready`](Cluster::mark_not_ready), but leaves
    /// [`Process::can_serve`](crate::Process::can_serve) unaffected. The latest of the two calls counts.
    ///
    /// Call it for a problem that all instances share, such as a lost quorum. Taking them all out of the load
    /// balancer would also fail the requests that do not need this node.
    ///
    /// ```
    /// # struct Payments;
    /// # #[devts::node("payments")] impl devts::Node for Payments {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::new(());
    /// let payments = process.join(Payments).await?;
    /// payments.mark_degraded("the bank does not respond");
    /// assert!(process.can_serve().is_ok() && process.ready().is_err());
    /// # process.stop().await }) }
    /// ```
    pub fn mark_degraded(&self, reason: impl fmt::Display) {
        let objection = NotReadyReason { reason: reason.to_string(), can_serve: true };
        *lock(&self.core.not_ready_reason) = Some(objection);
    }

    /// Reverts [`mark_not_ready`](Cluster::mark_not_ready) and [`mark_degraded`](Cluster::mark_degraded). A
    /// node that has joined is ready by default.
    pub fn mark_ready(&self) {
        *lock(&self.core.not_ready_reason) = None;
    }
}
