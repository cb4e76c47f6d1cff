//! Lets a node report that it cannot serve requests, which makes the readiness check of its process fail.

use crate::api::cluster::Cluster;
use crate::sync::lock;
use std::fmt;

impl Cluster {
    /// Makes [`Process::ready`](crate::Process::ready) fail with `reason`, until
    /// [`mark_ready`](Cluster::mark_ready) is called.
    ///
    /// Call it while the node cannot serve requests, for example without a quorum or while a cache is warming
    /// up. The node keeps running, and other members are not notified.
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
        let reason = reason.to_string();
        *lock(&self.core.not_ready_reason) = Some(reason);
    }

    /// Reverts [`mark_not_ready`](Cluster::mark_not_ready). A node that has joined is ready by default.
    pub fn mark_ready(&self) {
        *lock(&self.core.not_ready_reason) = None;
    }
}
