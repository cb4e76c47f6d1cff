//! Finds shortest paths between members, for routing around broken links.

use crate::id::NodeId;
use crate::rng::Rng;
use crate::sorted::{SortedMap, SortedSet};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// Returns a shortest path from `from` to `to` of at most `max_len` nodes, including both ends.
///
/// `neighbours(node, set)` returns the nodes in `set` to which `node` has a link. `turn` is a random seed for
/// the choice among equally short paths.
pub fn shortest_path(
    members: impl IntoIterator<Item = NodeId>,
    neighbours: impl Fn(NodeId, &SortedSet<NodeId>) -> Vec<NodeId>,
    (from, to): (NodeId, NodeId),
    max_len: usize,
    turn: u64,
) -> Option<Vec<NodeId>> {
    let mut unvisited: SortedSet<NodeId> = members.into_iter().filter(|node| *node != from).collect();
    let mut previous = SortedMap::new();
    let mut queue = VecDeque::from([(from, 1)]);
    while let Some((node, len)) = queue.pop_front().filter(|(_, len)| *len < max_len) {
        let mut next = neighbours(node, &unvisited);
        next.sort_by_cached_key(|other| (tie_break(*other, turn), *other));
        for other in next {
            unvisited.remove(&other);
            previous.insert(other, node);
            queue.push_back((other, len + 1));
        }
        if previous.contains_key(&to) {
            let mut path: Vec<NodeId> =
                core::iter::successors(Some(to), |node| previous.get(node).copied()).collect();
            path.reverse();
            return Some(path);
        }
    }
    None
}

/// Ranks nodes in a pseudo-random order that depends on `turn`.
fn tie_break(node: NodeId, turn: u64) -> u64 {
    Rng::new(node.get() ^ turn.wrapping_mul(0xD6E8_FEB8_6659_FD93)).next_u64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn id(node: u64) -> NodeId {
        NodeId::new(node + 1).unwrap()
    }

    /// A reference implementation, which computes the path length by growing the reachable set one hop at a
    /// time.
    fn shortest_len(count: u64, cut: &SortedSet<(u64, u64)>, from: u64, to: u64) -> Option<usize> {
        let mut reached = SortedSet::from([from]);
        for length in 1..=count as usize {
            if reached.contains(&to) {
                return Some(length);
            }
            let linked = |other: &u64| reached.iter().any(|node| !cut.contains(&pair(*node, *other)));
            reached = reached.iter().copied().chain((0..count).filter(linked)).collect();
        }
        None
    }

    fn pair(a: u64, b: u64) -> (u64, u64) {
        (a.min(b), a.max(b))
    }

    fn neighbours(
        has: impl Fn(NodeId, NodeId) -> bool,
    ) -> impl Fn(NodeId, &SortedSet<NodeId>) -> Vec<NodeId> {
        move |node, left| left.iter().copied().filter(|other| has(node, *other)).collect()
    }

    #[test]
    fn tie_break_seed_varies_the_chosen_path() {
        let direct = |a, b| (a, b) != (id(0), id(9));
        let turns: SortedSet<Vec<NodeId>> = (0..50)
            .filter_map(|turn| shortest_path((0..10).map(id), neighbours(direct), (id(0), id(9)), 3, turn))
            .collect();
        assert_eq!(turns.len(), 8, "each of the eight other nodes is used as a relay");
    }

    proptest! {
        #[test]
        fn a_path_is_shortest_and_uses_existing_links(
            count in 2u64..9,
            cut in proptest::collection::btree_set((0u64..9, 0u64..9), 0..40),
            max_len in 2usize..17,
            turn in any::<u64>(),
        ) {
            let cut: SortedSet<_> = cut.into_iter().map(|(a, b)| pair(a, b)).collect();
            let has = |a: NodeId, b: NodeId| !cut.contains(&pair(a.get() - 1, b.get() - 1));
            let found = shortest_path((0..count).map(id), neighbours(has), (id(0), id(count - 1)), max_len, turn);
            let expected = shortest_len(count, &cut, 0, count - 1).filter(|length| *length <= max_len);
            prop_assert_eq!(found.as_ref().map(Vec::len), expected);
            let Some(found) = found else { return Ok(()) };
            prop_assert_eq!((found[0], found[found.len() - 1]), (id(0), id(count - 1)));
            prop_assert!(found.windows(2).all(|two| has(two[0], two[1])));
            let again = shortest_path((0..count).map(id), neighbours(has), (id(0), id(count - 1)), max_len, turn);
            prop_assert_eq!(Some(found), again);
        }
    }
}
