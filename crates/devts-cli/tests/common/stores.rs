//! Runs the nodes of a store in the test process.

use super::cluster::Member;
use devts::NodeId;
use devts_nodes::store::Store;
use std::net::SocketAddr;
use std::path::Path;

/// Starts a node of a store that has a single voter. The first node is the voter, and later nodes replicate
/// it.
pub(crate) fn store_node(directory: &Path, id: u64, seed: Option<SocketAddr>) -> Member<Store> {
    let store = Store::on(devts::rt::directory(&directory.join(id.to_string())).unwrap());
    Member::of(devts::join(seed, store).expect(1).node_id(NodeId::new(id).unwrap()))
}
