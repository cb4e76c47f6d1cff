//! Groups nodes into instances. The nodes of a `devts::Process` share an address and form one instance.

use crate::kinds;
use crate::nodes::Nodes;
use devts::membership::GUEST;
use devts::remote::{KnownNode, NodeState};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// How much attention the state of a node needs, ordered from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    Ready,
    Gone,
    Joining,
    Suspected,
    Down,
}

impl Severity {
    pub(crate) fn of(node: &KnownNode) -> Severity {
        match node.state {
            NodeState::Member if node.ready || node.kind == GUEST => Severity::Ready,
            NodeState::Member => Severity::Joining,
            NodeState::Suspected => Severity::Suspected,
            NodeState::Down => Severity::Down,
            _ => Severity::Gone,
        }
    }
}

/// The current nodes at one address.
pub(crate) struct Instance<'a> {
    pub(crate) address: SocketAddr,
    /// Never empty. The node in the worst state comes first.
    pub(crate) nodes: Vec<&'a KnownNode>,
}

impl<'a> Instance<'a> {
    /// Groups `nodes` by address, in ascending order, and leaves out the nodes of previous processes.
    pub(crate) fn group(nodes: impl IntoIterator<Item = &'a KnownNode>) -> Vec<Instance<'a>> {
        let mut by_address: BTreeMap<_, Vec<&KnownNode>> = BTreeMap::new();
        for node in nodes {
            // A guest never shares a port, but it can be assigned the port of a node that is down.
            by_address.entry((node.kind == GUEST, node.address)).or_default().push(node);
        }
        let instance = |((_, address), known): (_, Vec<&'a KnownNode>)| {
            let mut nodes = known.clone();
            nodes.retain(|node| !is_replaced(node, &known));
            nodes.sort_by_key(|node| (Reverse(Severity::of(node)), &node.kind));
            Instance { address, nodes }
        };
        by_address.into_iter().map(instance).collect()
    }

    /// Returns whether the instance has nodes of several kinds.
    ///
    /// Two members of one kind do not suffice: after a quick restart, the previous process of a single node
    /// can still be in the view.
    pub(crate) fn is_shared(&self) -> bool {
        self.nodes.iter().any(|node| node.kind != self.nodes[0].kind)
    }

    pub(crate) fn kinds(&self) -> String {
        kinds::abridge(self.nodes.iter().map(|node| &*node.kind))
    }

    pub(crate) fn severity(&self) -> Severity {
        Severity::of(self.nodes[0])
    }

    /// Describes the worst state, and names the kinds that are in this state unless all are.
    pub(crate) fn state(&self, known: &Nodes) -> String {
        let state = known.state(self.nodes[0]);
        let worst = self.nodes.iter().filter(|node| Severity::of(node) == self.severity());
        if worst.clone().count() == self.nodes.len() {
            return state;
        }
        format!("{state} (only {})", kinds::abridge(worst.map(|node| &*node.kind)))
    }
}

/// Returns whether any instance in the view has nodes of several kinds.
pub(crate) fn has_shared_address(view: &devts::membership::View) -> bool {
    let mut kinds = BTreeMap::new();
    let mut members = view.iter().filter(|member| !member.is_guest());
    members.any(|member| *kinds.entry(member.address).or_insert(&member.kind) != &member.kind)
}

/// Returns whether `node` is gone, and one of `known` has succeeded it at its address.
///
/// Only a node of the same kind is a successor. Otherwise, a node that failed inside a running process would
/// be hidden by the other nodes of that process.
pub(crate) fn is_replaced(node: &KnownNode, known: &[&KnownNode]) -> bool {
    let is_successor = |other: &&KnownNode| {
        let is_newer = Nodes::is_member(other) || other.boot > node.boot;
        other.address == node.address && other.kind == node.kind && is_newer
    };
    !Nodes::is_member(node) && known.iter().any(is_successor)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{Instance, Severity};
    use devts::remote::KnownNode;
    use serde_json::json;

    /// Returns a ready node whose boot number equals its id.
    pub(crate) fn node(id: u64, port: u16, kind: &str, state: &str) -> KnownNode {
        let node = json!({
            "id": format!("{id:x}"), "boot": id, "kind": kind, "address": format!("127.0.0.1:{port}"),
            "ready": true, "state": state,
        });
        serde_json::from_value(node).unwrap()
    }

    fn grouped(nodes: &[KnownNode]) -> Vec<(Vec<u64>, Severity, bool)> {
        let summary = |instance: &Instance| {
            let ids = instance.nodes.iter().map(|node| node.id.get()).collect();
            (ids, instance.severity(), instance.is_shared())
        };
        Instance::group(nodes).iter().map(summary).collect()
    }

    #[test]
    fn failed_node_counts_until_one_of_its_kind_replaces_it() {
        let mut nodes =
            vec![node(1, 1, "chat", "down"), node(2, 1, "kv", "down"), node(3, 1, "chat", "member")];
        assert_eq!(grouped(&nodes), [(vec![2, 3], Severity::Down, true)]);
        nodes.push(node(4, 1, "kv", "suspected"));
        assert_eq!(grouped(&nodes), [(vec![4, 3], Severity::Suspected, true)]);
    }

    #[test]
    fn member_replaces_failed_node_even_if_its_clock_is_behind() {
        let nodes = [node(9, 1, "kv", "down"), node(1, 1, "kv", "member")];
        assert_eq!(grouped(&nodes), [(vec![1], Severity::Ready, false)]);
    }

    #[test]
    fn guest_at_the_port_of_a_failed_node_is_a_separate_entry() {
        let nodes = [node(1, 1, "kv", "down"), node(2, 1, devts::membership::GUEST, "member")];
        assert_eq!(grouped(&nodes), [(vec![1], Severity::Down, false), (vec![2], Severity::Ready, false)]);
    }
}
