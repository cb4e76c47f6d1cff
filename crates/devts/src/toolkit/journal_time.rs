//! Stores wall-clock times in the data directory, for state that depends on when its events were handled.

use crate::api::cluster::Cluster;
use crate::sync::lock;
use std::time::Duration;

/// Records a time for the event that the running turn handles, or for those that it emits next. `None` says
/// that they have no meaningful time. Does nothing without a data directory, or during replay.
pub fn record_time(cluster: &Cluster, time: Option<Duration>) {
    if let Some(log) = &cluster.core.log {
        log.time(time);
    }
}

/// Returns what [`record_time`] has recorded for the event that is being replayed, to within 100 ms. The
/// result is `None` for an event that was stored without a time.
pub fn replayed_time(cluster: &Cluster) -> Option<Duration> {
    lock(&cluster.core.replayed_time).filter(|_| cluster.core.is_replay())
}

/// Takes a checkpoint soon after the running turn. The checkpoint of a join precedes the `joined` hook, so it
/// lacks whatever a node can only store once it has a clock. Does nothing without a data directory.
pub fn request_checkpoint(cluster: &Cluster) {
    if let Some(log) = &cluster.core.log {
        log.request_checkpoint();
    }
}
