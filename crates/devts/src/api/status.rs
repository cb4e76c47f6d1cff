//! [`Cluster::set_status`], which publishes a value without a membership change.

use crate::api::cluster::Cluster;
use crate::members::announcement::Announcement;
use crate::members::info::{InfoError, encode_within};
use crate::members::status::{MAX_STATUS, STATUS};
use crate::node_core::Core;
use crate::queues::command::Command;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// The minimum time between two announcements. It bounds the traffic and the queues, however often the status
/// is set.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum time between two announcements, per member. If all members set their status all the time, each
/// therefore receives at most 200 new statuses per second, at any cluster size.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(5);

/// # Statuses
impl Cluster {
    /// Publishes a small value that changes often, such as a load or a digest. All members can read it with
    /// [`Member::status`](crate::Member::status).
    ///
    /// Unlike [`set_info`](Cluster::set_info), this is not a membership change: no `peer` hook runs, and
    /// [`membership`](Cluster::membership) reports nothing. It is cheap to call often, because only the
    /// latest value is sent, at most ten times a second, and less often among more than 20 members.
    ///
    /// A status is not persisted, so a restarted node has none until it sets one.
    ///
    /// # Errors
    ///
    /// Fails if the encoded value exceeds 256 bytes, if it cannot be serialized, or if the node is stopping.
    ///
    /// # Examples
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// node.set_status(&7_u32)?;
    /// assert_eq!(node.view()[0].status::<u32>()?, Some(7));
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn set_status(&self, status: &impl Serialize) -> Result<(), InfoError> {
        let core = &self.core;
        if core.is_stopping() {
            return Err(InfoError::Stopped);
        }
        let status = encode_within(status, MAX_STATUS)?;
        if core.infos.statuses.set_own(core.node, status) {
            core.tasks.spawn(announce(core.clone()));
        }
        Ok(())
    }
}

async fn announce(core: Arc<Core>) {
    while let Some(value) = core.infos.statuses.next_announcement() {
        core.command(Command::Announce(Announcement::Status { key: STATUS.into(), value }));
        let members = core.views.view().len() as u32;
        core.runtime.sleep(ANNOUNCE_INTERVAL.max(INTERVAL_PER_MEMBER * members)).await;
    }
}
