//! Lets an instance whose seed list names only itself restart without waiting for peers.
//!
//! Other instances may still list this one, and the wait lets them reconnect. A node that has
//! lost its state needs that time, or it would start empty although they have its data.

use super::options::Options;
use crate::api::cluster::Cluster;
use crate::text::address;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// How long a peer that lists this instance may need to reach it. The engine redials twice in this time.
pub(super) const PEER_WAIT: Duration = Duration::from_secs(1);

/// `address` is the one that the node advertises.
pub(super) fn lists_only_itself(options: &Options, address: SocketAddr) -> bool {
    let is_own = |seed: &String| is_own_address(seed, address, options.advertise.as_deref());
    let is_single = options.config.engine.expect == 1 && !options.must_join;
    is_single && !options.seeds.is_empty() && options.seeds.iter().all(is_own)
}

/// Returns whether a seed address can never lead to another instance. No name is resolved, because that of a
/// service may list further instances a moment later.
pub(crate) fn is_own_address(seed: &str, address: SocketAddr, advertise: Option<&str>) -> bool {
    let Ok(seed) = address::seed(seed) else { return false };
    let advertised = advertise.and_then(|text| address::parse(text).ok());
    // Other loopback addresses, such as 127.0.0.2, are not `localhost`.
    let is_localhost = address.ip() == Ipv4Addr::LOCALHOST || address.ip() == Ipv6Addr::LOCALHOST;
    let localhost = is_localhost.then(|| format!("localhost:{}", address.port()));
    seed.parse() == Ok(address)
        || advertised.iter().chain(&localhost).any(|name| name.eq_ignore_ascii_case(&seed))
}

/// Waits for the rest of the time that the start has skipped. A node that keeps its own files calls this if
/// it has found none.
pub async fn wait_for_unlisted_peers(node: &Cluster) {
    let now = node.now();
    if let Some(wait) = node.core.joining.settings.skipped_wait.as_ref().filter(|time| time.contains(&now)) {
        node.sleep(wait.end - now).await;
    }
}
