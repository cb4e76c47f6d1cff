//! Which map a node belongs to: the unnamed one, or the one whose [name](devts::Builder::name) it has.

use devts::{Cluster, Member, NodeId};

/// The kind of a `Kv` without a name.
const UNNAMED_KIND: &str = "kv";

/// Returns the name of the node's map, or `None` for the unnamed map.
pub(crate) fn map_name(cluster: &Cluster) -> Option<&str> {
    cluster.kind().strip_prefix(UNNAMED_KIND)?.strip_prefix('#')
}

/// Returns the kind of the members that replicate the node's map. It differs from the node's own kind only on
/// a guest.
pub(crate) fn replica_kind(cluster: &Cluster) -> &str {
    if map_name(cluster).is_some() { cluster.kind() } else { UNNAMED_KIND }
}

/// Returns whether a member replicates the map with this name.
pub(crate) fn is_replica(member: &Member, name: &str) -> bool {
    member.base_kind() == UNNAMED_KIND && member.name() == Some(name)
}

/// Returns the replica of a named map that is closest to `node`: the node itself, a node of the same process,
/// or any other, in this order.
pub(crate) fn closest_replica(cluster: &Cluster, node: NodeId, name: &str) -> Option<NodeId> {
    let view = cluster.view();
    let address = view.member(node).map(|member| member.address);
    let distance = |member: &&Member| (member.id != node, Some(member.address) != address, !member.ready);
    view.iter().filter(|member| is_replica(member, name)).min_by_key(distance).map(|member| member.id)
}
