//! `Catalog`: the first node of each process, through which an instance sees the shards of the others.

use devts::{Error, Member, Node, NodeHandle, Process, Result};

/// The first node must have the same kind on all instances, whatever their shards.
pub(crate) struct Catalog;

#[devts::node("catalog")]
impl Node for Catalog {}

/// Joins the cluster, unless its instances have another number of shards.
pub(crate) async fn join(process: &Process, count: usize) -> Result<NodeHandle<Catalog>> {
    // This directory also gets the cluster record. Otherwise only the shards would have it, and instances
    // that all list other shards than before would look like a cluster that `devts init` has yet to create.
    let catalog = process.join(Catalog).info(&count).keep_id(process.path("id")?).await?;
    check_count(&catalog, count)?;
    Ok(catalog)
}

/// Requires a majority for `count`, so that one misconfigured instance cannot keep the others from starting.
fn check_count(catalog: &NodeHandle<Catalog>, count: usize) -> Result {
    let view = catalog.view();
    let is_peer = |member: &&Member| member.kind == Catalog::kind() && member.address != catalog.address();
    let mut agreeing = 1;
    let mut differing = Vec::new();
    for peer in view.iter().filter(is_peer) {
        match peer.info::<usize>()? {
            other if other == count => agreeing += 1,
            other => differing.push((other, peer.address)),
        }
    }
    if agreeing > differing.len() {
        return Ok(());
    }
    let (other, address) = differing[0];
    Err(Error::msg(format!(
        "SHARD_COUNT is {count} here, but {other} at {address}. The number of shards cannot change, and must be \
         the same on all instances"
    )))
}
