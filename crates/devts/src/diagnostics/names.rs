//! Short node ids for people: as few digits as are needed to tell nodes apart.

use devts_proto::NodeId;
use std::collections::BTreeSet;
use std::fmt;

/// Smaller ids were probably set by hand, so they are shown as numbers.
const MIN_RANDOM: u64 = 1 << 16;
/// The shortest form. With fewer digits the names would change whenever a node joins.
const MIN_DIGITS: usize = 4;
/// The length of a whole id.
const ID_DIGITS: usize = 16;
/// How many nodes of a list are named. A member has at most as many observers.
const MAX_NAMED: usize = 8;

/// How ids are written: small ones as `n4`, others by their first hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Names {
    digits: usize,
}

impl Names {
    /// Short names that are unique among these nodes.
    pub fn among(nodes: impl IntoIterator<Item = NodeId>) -> Names {
        let ids: BTreeSet<u64> = nodes.into_iter().map(NodeId::get).filter(|id| *id >= MIN_RANDOM).collect();
        let neighbours = ids.iter().zip(ids.iter().skip(1));
        let same = |(a, b): (&u64, &u64)| (a ^ b).leading_zeros() as usize / 4;
        let digits = neighbours.map(same).max().map_or(MIN_DIGITS, |same| (same + 1).max(MIN_DIGITS));
        Names { digits }
    }

    /// The short name of one of these nodes.
    pub fn of(self, node: NodeId) -> Name {
        Name { node, digits: self.digits }
    }

    /// The names of these nodes. Of a long list, the first ones and the number of the others.
    pub fn list(self, nodes: &[NodeId]) -> String {
        let names: Vec<String> =
            nodes.iter().take(MAX_NAMED).map(|node| self.of(*node).to_string()).collect();
        match nodes.len().saturating_sub(MAX_NAMED) {
            0 => names.join(", "),
            more => format!("{} and {more} more", names.join(", ")),
        }
    }
}

/// The short name of a node.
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
    fn short_and_unique() {
        assert_eq!(names(&[4, 65_535]), "n4, n65535");
        assert_eq!(names(&[0xa3f2_0000_0000_0001, 0x11]), "a3f2, n17");
        assert_eq!(names(&[0xa3f2_1000_0000_0000, 0xa3f2_1f00_0000_0000]), "a3f210, a3f21f");
        assert_eq!(names(&[u64::MAX, u64::MAX - 1]), "ffffffffffffffff, fffffffffffffffe");
        assert_eq!(names(&[u64::MAX, u64::MAX]), "ffff, ffff");
        assert_eq!(names(&[]), "");
    }
}
