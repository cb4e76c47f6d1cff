//! Adapts the timeouts of the ready-made nodes to the network for which their node is configured.

use devts::Cluster;
use std::time::Duration;

/// The value of `engine.redial_after` on a local network.
const LAN_SILENCE: Duration = Duration::from_secs(1);
/// With longer elections, a lease of the default duration would not survive the failure of a leader.
const MAX_FACTOR: f64 = 2.0;

/// Converts a timeout for a local network. It doubles with `Profile::Wan`.
///
/// The measure is the silence after which the engine distrusts a link. `remove_after` does not change that,
/// so tolerating paused processes does not slow down elections.
pub fn scale_timeout(node: &Cluster, on_lan: Duration) -> Duration {
    on_lan.mul_f64(node.config().engine.redial_after.div_duration_f64(LAN_SILENCE).clamp(1.0, MAX_FACTOR))
}
