//! Decides when a replica must end an exchange that has no timeout of its own, such as a remote watch.
//!
//! The client of such an exchange cannot tell a sick replica from a map that does not change, because the
//! node keeps sending heartbeats. The replica can, and uses the verdicts that take it out of the load
//! balancer. The check runs in a task and needs no turn, so it also works while a turn hangs.

use super::network::scale_timeout;
use devts::__private::health::why_unfit;
use devts::Cluster;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a problem must last. It covers an election, and the catching up of a node that has just started.
/// It also limits the rate at which a client can fail, if it keeps returning to the same replica.
const GRACE: Duration = Duration::from_secs(4);

/// Completes with the reason once `node` has been unfit for a few seconds. `other_problem` returns a reason
/// that leaves its instance in the load balancer.
pub(super) async fn until_unfit(
    node: &Cluster,
    other_problem: fn(&Cluster) -> Option<&'static str>,
) -> String {
    let grace = scale_timeout(node, GRACE);
    let mut unfit_since = None;
    loop {
        node.sleep(CHECK_INTERVAL).await;
        let Some(reason) = why_unfit(node).or_else(|| other_problem(node).map(String::from)) else {
            unfit_since = None;
            continue;
        };
        let since = *unfit_since.get_or_insert(node.now());
        if node.now() >= since + grace {
            return reason;
        }
    }
}
