//! Assigns observers to members, using several hash rings that every node derives from the view alone.
//!
//! The rings follow Rapid (Suresh et al. 2018). In Rapid a member can have the same observer on two rings.
//! Here the next node on the ring is used instead, so that the observers are distinct and their reports can
//! be counted as votes.

use crate::id::NodeId;
use crate::sorted::SortedSet;
use alloc::vec::Vec;

/// The number of observers per member, if the cluster is large enough. A majority of 8 is 5, so three
/// observers can be wrong or dead at once.
pub const OBSERVERS: usize = 8;

/// The rings of one view. In a view of up to [`OBSERVERS`] + 1 members, every member observes all others.
#[derive(Clone, Debug, Default)]
pub struct Rings {
    /// Each ring is sorted by hash.
    rings: [Vec<(u64, NodeId)>; OBSERVERS],
    /// Guests are on no ring, so they are observed but do not observe.
    guests: SortedSet<NodeId>,
    changes: u64,
}

impl Rings {
    /// Returns the number of members, excluding guests.
    pub fn count(&self) -> usize {
        self.rings[0].len()
    }

    /// Returns the number of guests.
    pub fn guests(&self) -> usize {
        self.guests.len()
    }

    /// Returns the number of insertions and removals so far.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Adds a guest, which is observed but does not observe. Idempotent.
    pub fn insert_guest(&mut self, node: NodeId) {
        self.remove(node);
        self.guests.insert(node);
    }

    /// Adds a member to all rings, unless it is already on them.
    pub fn insert(&mut self, node: NodeId) {
        self.changes += 1;
        self.guests.remove(&node);
        for (number, ring) in self.rings.iter_mut().enumerate() {
            let place = (place(number, node), node);
            if let Err(at) = ring.binary_search(&place) {
                ring.insert(at, place);
            }
        }
    }

    /// Removes a member.
    pub fn remove(&mut self, node: NodeId) {
        self.changes += 1;
        self.guests.remove(&node);
        for (number, ring) in self.rings.iter_mut().enumerate() {
            if let Ok(at) = ring.binary_search(&(place(number, node), node)) {
                ring.remove(at);
            }
        }
    }

    /// Returns the observers of a member. Each ring contributes the member's nearest predecessor, skipping
    /// nodes that an earlier ring has chosen and nodes for which `passed_over` returns `true`.
    ///
    /// The result has fewer than [`OBSERVERS`] entries only if there are not enough members.
    pub fn observers(&self, subject: NodeId, passed_over: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let mut observers = Vec::with_capacity(OBSERVERS);
        for (number, ring) in self.rings.iter().enumerate() {
            let at = ring.partition_point(|known| *known < (place(number, subject), subject));
            // Walk backwards from the subject and wrap around. The subject need not be on the ring, so this
            // also works for guests and removed members.
            let before = ring[..at].iter().rev().chain(ring[at..].iter().rev()).map(|(_, node)| *node);
            let mut fit = before.filter(|node| *node != subject && !passed_over(*node));
            let observer = fit.find(|node| !observers.contains(node));
            observers.extend(observer);
        }
        observers
    }

    /// Returns the member that follows `node` on each ring. A member observes all its successors.
    pub(crate) fn successors(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        self.rings.iter().enumerate().filter_map(move |(number, ring)| {
            let at = ring.partition_point(|known| *known <= (place(number, node), node));
            ring.get(at).or(ring.first()).map(|(_, successor)| *successor)
        })
    }

    /// Returns the members that `node` observes.
    pub fn subjects(&self, node: NodeId) -> SortedSet<NodeId> {
        let observes = |subject: &NodeId| self.observers(*subject, |_| false).contains(&node);
        let mut subjects: SortedSet<NodeId> = self.guests.iter().copied().filter(observes).collect();
        for (number, ring) in self.rings.iter().enumerate() {
            let at = ring.partition_point(|known| *known <= (place(number, node), node));
            // A node is only skipped if it already observes the subject on another ring. Every subject is
            // therefore among the next `OBSERVERS` successors.
            let after = ring[at..].iter().chain(&ring[..at]).map(|(_, node)| *node).take(OBSERVERS);
            for subject in after.filter(|subject| *subject != node) {
                if !subjects.contains(&subject) && observes(&subject) {
                    subjects.insert(subject);
                }
            }
        }
        subjects
    }
}

/// Hashes a node to its position on a ring. Applying the MurmurHash3 finalizer twice spreads small ids well.
fn place(ring: usize, node: NodeId) -> u64 {
    let mix = |mut x: u64| {
        x = (x ^ (x >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        x = (x ^ (x >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        x ^ (x >> 33)
    };
    mix(mix(node.get()).wrapping_add((ring as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn rings(nodes: impl IntoIterator<Item = u64>) -> Rings {
        let mut rings = Rings::default();
        nodes.into_iter().for_each(|number| rings.insert(node(number)));
        rings
    }

    #[test]
    fn all_members_observe_each_other_in_clusters_of_up_to_nine() {
        for count in 1..=9 {
            let rings = rings(1..=count);
            for subject in 1..=count {
                let mut observers = rings.observers(node(subject), |_| false);
                observers.sort();
                let others: Vec<_> = (1..=count).filter(|other| *other != subject).map(node).collect();
                assert_eq!(observers, others);
            }
        }
    }

    #[test]
    fn skipped_observer_is_replaced_by_the_next_node() {
        let rings = rings(1..=40);
        let observers = rings.observers(node(7), |_| false);
        let unfit = observers[2];
        let others = rings.observers(node(7), |other| other == unfit);
        assert_eq!(others.len(), OBSERVERS);
        assert!(!others.contains(&unfit));
        assert_eq!(others[..2], observers[..2], "the observers of earlier rings stay");
    }

    #[test]
    fn guests_are_observed_but_do_not_observe() {
        for count in [1, 5, 9, 40] {
            let alone = rings(1..=count);
            let mut rings = rings(1..=count);
            let guest = node(1000);
            rings.insert_guest(guest);
            assert_eq!((rings.count(), rings.guests()), (count as usize, 1));
            assert!(rings.subjects(guest).is_empty());
            let observers = rings.observers(guest, |_| false);
            assert_eq!(observers.len(), OBSERVERS.min(count as usize));
            for member in (1..=count).map(node) {
                assert_eq!(rings.observers(member, |_| false), alone.observers(member, |_| false));
                assert_eq!(rings.subjects(member).contains(&guest), observers.contains(&member));
            }
            // The node restarts as a regular member.
            rings.insert(guest);
            assert_eq!((rings.count(), rings.guests()), (count as usize + 1, 0));
        }
    }

    #[test]
    fn subjects_are_distributed_evenly_among_observers() {
        let rings = rings(1..=1000);
        let mut load = alloc::collections::BTreeMap::new();
        for subject in 1..=1000 {
            for observer in rings.observers(node(subject), |_| false) {
                *load.entry(observer).or_insert(0) += 1;
            }
        }
        // With eight random rings a node has eight subjects on average, and the spread is small.
        assert_eq!(load.values().sum::<i32>(), 8000);
        assert!(load.values().all(|subjects| (4..=13).contains(subjects)), "{:?}", load.values().max());
    }

    #[test]
    fn subjects_are_the_inverse_of_observers() {
        for count in [1, 5, 9, 10, 200] {
            let rings = rings(1..=count);
            for one in 1..=count {
                let observes = |other: &u64| rings.observers(node(*other), |_| false).contains(&node(one));
                let expected: SortedSet<_> = (1..=count).filter(observes).map(node).collect();
                assert_eq!(rings.subjects(node(one)), expected);
            }
        }
    }

    proptest! {
        #[test]
        fn observers_depend_only_on_the_view(
            mut nodes in proptest::collection::btree_set(1..500u64, 2..60),
            extra in proptest::collection::vec(500..600u64, 0..20),
        ) {
            let straight = rings(nodes.iter().copied());
            let mut other = rings(extra.iter().copied());
            nodes.iter().rev().for_each(|number| other.insert(node(*number)));
            extra.iter().for_each(|number| other.remove(node(*number)));
            for number in nodes.clone() {
                let observers = straight.observers(node(number), |_| false);
                prop_assert_eq!(&observers, &other.observers(node(number), |_| false));
                prop_assert_eq!(observers.len(), OBSERVERS.min(nodes.len() - 1));
                let distinct: alloc::collections::BTreeSet<_> = observers.iter().copied().collect();
                prop_assert_eq!(distinct.len(), observers.len());
                prop_assert!(!distinct.contains(&node(number)));
            }
            // Removing a member only affects the members that it observed.
            let gone = nodes.pop_first().expect("at least two");
            let mut less = rings(nodes.iter().copied());
            less.remove(node(gone));
            for number in nodes {
                let before = straight.observers(node(number), |_| false);
                if !before.contains(&node(gone)) {
                    prop_assert_eq!(before, less.observers(node(number), |_| false));
                }
            }
        }
    }
}
