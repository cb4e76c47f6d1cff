//! A node that stores only its id, which samples have since 0.1.4.

use super::standalone::PORT;
use devts::sim::Machine as Host;
use devts::{Node, NodeId, Result};

struct Shard;

#[devts::node("shard")]
impl Node for Shard {}

/// Starts the node, and returns its id.
pub(super) async fn start(host: &Host) -> Result<NodeId> {
    let node = devts::join((), Shard).bind(PORT).keep_id("data/id").runtime(host.clone()).await?;
    Ok(node.id())
}
