//! Spreads the votes over the zones.
//!
//! A node without a zone is assumed to be in the zone that has the most votes. So it never seems to add
//! safety, and in a store without zones only the rank decides.

use crate::storage::record::DiskId;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Chooses among the disks that could vote.
pub(crate) struct Spread<'a> {
    pub(crate) zone_of: &'a dyn Fn(DiskId) -> Option<&'a str>,
    pub(crate) founders: &'a BTreeSet<DiskId>,
}

impl Spread<'_> {
    /// Prefers the founders as voters, then older disks. When a store is scaled down, the nodes that were
    /// added last are removed first.
    fn rank(&self, disk: DiskId) -> (bool, DiskId) {
        (!self.founders.contains(&disk), disk)
    }

    /// Returns the number of voters in the zone of `disk`, without the one that is `leaving`.
    fn crowding(&self, disk: DiskId, voters: &BTreeSet<DiskId>, leaving: Option<DiskId>) -> usize {
        let staying = voters.iter().filter(|voter| Some(**voter) != leaving);
        let zones = Vec::from_iter(staying.map(|voter| (self.zone_of)(*voter)));
        match (self.zone_of)(disk) {
            None => largest_zone(&zones),
            zone => count(&zones, zone),
        }
    }

    /// Returns the spare that should get a new vote, or that of the voter that is `leaving`.
    pub(crate) fn best_spare(
        &self,
        spares: &[DiskId],
        voters: &BTreeSet<DiskId>,
        leaving: Option<DiskId>,
    ) -> Option<DiskId> {
        let unused = spares.iter().copied().filter(|spare| !voters.contains(spare));
        unused.min_by_key(|spare| (self.crowding(*spare, voters, leaving), self.rank(*spare)))
    }

    /// Returns a voter and a spare that should swap, because the spare's zone has fewer votes, or else has as
    /// many and the spare has the better rank. Each swap is a strict improvement, so rebalancing
    /// terminates.
    ///
    /// The `leader` keeps its vote. That never prevents a gain, because a crowded zone has another voter.
    pub(crate) fn best_swap(
        &self,
        spares: &[DiskId],
        voters: &BTreeSet<DiskId>,
        leader: DiskId,
    ) -> Option<(DiskId, DiskId)> {
        let swap = |voter: DiskId| {
            let spare = self.best_spare(spares, voters, Some(voter))?;
            let before = self.crowding(voter, voters, Some(voter));
            let after = self.crowding(spare, voters, Some(voter));
            let is_better = (after, self.rank(spare)) < (before, self.rank(voter));
            is_better.then(|| (Reverse((before - after, self.rank(voter))), (voter, spare)))
        };
        voters.iter().copied().filter(|voter| *voter != leader).filter_map(swap).min().map(|(_, pair)| pair)
    }
}

/// Returns whether a `quorum` of the working voters, which are in these zones, remains after the loss of any
/// one zone. A voter without a zone may be in the one that is lost.
pub(crate) fn survives_zone_loss(zones: &[Option<&str>], quorum: usize) -> bool {
    zones.len() - largest_zone(zones) - count(zones, None) >= quorum
}

fn count(zones: &[Option<&str>], zone: Option<&str>) -> usize {
    zones.iter().filter(|other| **other == zone).count()
}

/// Returns how often the most frequent zone occurs.
fn largest_zone(zones: &[Option<&str>]) -> usize {
    zones.iter().filter(|zone| zone.is_some()).map(|zone| count(zones, *zone)).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, DiskId, Spread, survives_zone_loss};

    /// The tens digit of a disk id selects its zone.
    fn zone_of(disk: DiskId) -> Option<&'static str> {
        [None, Some("a"), Some("b"), Some("c")][disk as usize / 10]
    }

    /// Swaps until no swap is left, and returns the voters. The first voter leads.
    fn settled(voters: &[DiskId], all: &[DiskId]) -> Vec<DiskId> {
        let leader = voters[0];
        let founders = BTreeSet::from_iter(voters.iter().copied());
        let spread = Spread { zone_of: &|disk| zone_of(disk), founders: &founders };
        let mut voters = founders.clone();
        for _ in 0..=all.len() {
            let Some((voter, spare)) = spread.best_swap(all, &voters, leader) else {
                return Vec::from_iter(voters);
            };
            assert!(voters.remove(&voter) && voters.insert(spare));
        }
        panic!("the votes keep moving");
    }

    #[test]
    fn every_set_of_three_voters_among_six_settles_with_one_in_each_zone() {
        let all = [10, 11, 20, 21, 30, 31];
        let triples = all.iter().flat_map(|a| all.iter().flat_map(move |b| all.map(|c| [*a, *b, c])));
        for voters in triples.filter(|[a, b, c]| a != b && b != c && a != c) {
            let after = settled(&voters, &all);
            assert_eq!(Vec::from_iter(after.iter().map(|disk| disk / 10)), [1, 2, 3], "{voters:?}");
            assert!(after.contains(&voters[0]), "the leader of {voters:?} has lost its vote");
        }
    }

    #[test]
    fn vote_stays_unless_moving_it_gains_safety() {
        assert_eq!(settled(&[11, 21, 31], &[10, 20, 30]), [11, 21, 31]);
        assert_eq!(settled(&[10, 11, 20], &[21]), [10, 11, 20]);
        assert_eq!(settled(&[10, 11, 12, 20, 30], &[21, 31]), [10, 11, 20, 21, 30]);
        assert_eq!(settled(&[3, 4, 5], &[1, 2]), [3, 4, 5]);
    }

    #[test]
    fn disk_without_a_zone_gets_no_vote_and_gives_its_own_to_a_new_zone() {
        assert_eq!(settled(&[10, 11, 20, 21, 30], &[1]), [10, 11, 20, 21, 30]);
        assert_eq!(settled(&[10, 20, 1], &[30]), [10, 20, 30]);
    }

    #[test]
    fn voter_without_a_zone_counts_as_lost_with_every_zone() {
        let [a, b, c, d] = ["a", "b", "c", "d"].map(Some);
        assert!(survives_zone_loss(&[a, b, c], 2) && survives_zone_loss(&[a, a, b, b, c], 3));
        assert!(survives_zone_loss(&[a, b, c, d, None], 3));
        for zones in [&[a, a, b][..], &[a, b], &[a, b, None], &[None; 3], &[]] {
            assert!(!survives_zone_loss(zones, 2), "{zones:?}");
        }
    }
}
