//! Abbreviates node ids to the shortest unique prefix, for logs and tables.

use devts_proto::NodeId;
use devts_proto::sorted::SortedSet;
use std::fmt;

/// Ids below this were probably assigned manually, so they are shown as decimal numbers.
const MIN_RANDOM: u64 = 1 << 16;
/// The minimum prefix length. With fewer digits, names would change too often as nodes join.
const MIN_DIGITS: usize = 4;
/// The number of hexadecimal digits in a full id.
const ID_DIGITS: usize = 16;
/// The maximum number of nodes named in a list. It equals the maximum number of observers of a member.
const MAX_NAMED: usize = 8;

/// Formats abbreviated node ids: small ids as `n4`, and all others by their leading hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Names {
    digits: usize,
}

impl Names {
    /// Chooses a prefix length at which all of `nodes` are distinguishable.
    pub fn among(nodes: impl IntoIterator<Item = NodeId>) -> Names {
        let ids: SortedSet<u64> = nodes.into_iter().map(NodeId::get).filter(|id| *id >= MIN_RANDOM).collect();
        let neighbours = ids.iter().zip(ids.iter().skip(1));
        let same = |(a, b): (&u64, &u64)| (a ^ b).leading_zeros() as usize / 4;
        let digits = neighbours.map(same).max().map_or(MIN_DIGITS, |same| (same + 1).max(MIN_DIGITS));
        Names { digits }
    }

    /// Returns the abbreviated name of a node.
    pub fn of(self, node: NodeId) -> Name {
        Name { node, digits: self.digits }
    }

    /// Formats a comma-separated list of nodes. A long list is truncated and ends with "and N more".
    pub fn list(self, nodes: &[NodeId]) -> String {
        let names: Vec<String> =
            nodes.iter().take(MAX_NAMED).map(|node| self.of(*node).to_string()).collect();
        match nodes.len().saturating_sub(MAX_NAMED) {
            0 => names.join(", "),
            more => format!("{} and {more} more", names.join(", ")),
        }
    }
}

/// The abbreviated name of a node. Format it with `Display`.
#[derive(Clone, Copy, Debug)]
pub struct Name {
    node: NodeId,
    digits: usize,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.node.get();
        if id < MIN_RANDOM {
            write!(f, "n{id}")
        } else {
            write!(f, "{:.*}", self.digits, format!("{id:0ID_DIGITS$x}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Names;
    use devts_proto::NodeId;

    fn names(ids: &[u64]) -> String {
        let nodes: Vec<NodeId> = ids.iter().map(|id| NodeId::new(*id).unwrap()).collect();
        Names::among(nodes.iter().copied()).list(&nodes)
    }

    #[test]
    fn names_are_the_shortest_unique_prefixes() {
        assert_eq!(names(&[4, 65_535]), "n4, n65535");
        assert_eq!(names(&[0xa3f2_0000_0000_0001, 0x11]), "a3f2, n17");
        assert_eq!(names(&[0xa3f2_1000_0000_0000, 0xa3f2_1f00_0000_0000]), "a3f210, a3f21f");
        assert_eq!(names(&[u64::MAX, u64::MAX - 1]), "ffffffffffffffff, fffffffffffffffe");
        assert_eq!(names(&[u64::MAX, u64::MAX]), "ffff, ffff");
        assert_eq!(names(&[]), "");
    }
}
