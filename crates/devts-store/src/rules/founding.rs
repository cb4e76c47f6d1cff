//! Who founds a store, which stores a blank disk stays out of, and when a new store is given up.
//!
//! The lowest disk id that may vote is the founder, and [`disk_id`](super::disk_id) gives the lowest ids to
//! the disks that have data. [`initial_state`](super::initial_state) can still keep it from founding the
//! store.

use super::disk_id::InitialData;
use crate::raft::quorum::quorum_of;
use crate::storage::backup::MAX_DISK_ID;
use crate::storage::record::DiskId;
use std::collections::BTreeSet;
use std::time::Duration;

/// With more blank nodes than expected, how long they must stay the same before a store is bootstrapped.
const STABLE: Duration = Duration::from_secs(2);

/// What a node with a blank disk knows about the nodes of its kind.
#[derive(Clone, Debug)]
pub(crate) struct Census {
    pub(crate) me: DiskId,
    /// The number of voters that the store should have.
    pub(crate) expected: usize,
    /// The number of nodes in the view, including this one and those that have not introduced their disks.
    pub(crate) nodes: usize,
    /// The disks that belong to no store, including `me`.
    pub(crate) blank: BTreeSet<DiskId>,
    /// The blank disks that never vote.
    pub(crate) non_voters: BTreeSet<DiskId>,
    /// How long the blank disks have been the same.
    pub(crate) unchanged_for: Duration,
    /// Whether every peer reports the same blank disks.
    pub(crate) is_agreed: bool,
}

impl Census {
    /// Returns the first voters, if this node is the one to found the store now.
    ///
    /// A second store can arise only if as many blank nodes as expected do not see the founder of the first.
    /// With a surplus, the service may be large enough for two such groups, so the founder gives further
    /// nodes time to appear.
    pub(crate) fn founders(&self) -> Option<BTreeSet<DiskId>> {
        let candidates = &self.blank - &self.non_voters;
        let count = candidates.len();
        let is_complete = count == self.expected || (count > self.expected && self.unchanged_for >= STABLE);
        let are_all_blank = self.blank.len() == self.nodes;
        let is_founder = candidates.first() == Some(&self.me);
        (is_complete && are_all_blank && self.is_agreed && is_founder)
            .then(|| candidates.into_iter().take(self.expected).collect())
    }
}

/// Returns whether a blank disk may give up the backup of a recovery, and join the store of `founders`.
///
/// That backup may be the only copy of the data. It yields to a store that was restored too, and to the
/// `lost` store that it is from, but not to an empty store that has started meanwhile.
pub(crate) fn recovery_yields_to(founders: &BTreeSet<DiskId>, lost: &BTreeSet<DiskId>) -> bool {
    let is_restored = founders.first().is_some_and(|founder| *founder <= MAX_DISK_ID);
    is_restored || founders == lost
}

/// Returns whether a disk gives up the store of `founders`, which has had no leader, for that of `others`.
/// `defectors` are the disks that belong to the latter.
///
/// A founder can be cut off before its first voters hear of the store, and they may then found another one
/// with the spares. Without them, the first store can never elect a leader, so it holds nothing but its
/// initial state. That may be the only backup or import, which does not yield to a store that has started
/// with less.
pub(crate) fn new_store_yields_to(
    founders: &BTreeSet<DiskId>,
    others: &BTreeSet<DiskId>,
    defectors: &BTreeSet<DiskId>,
) -> bool {
    let can_elect = founders.difference(defectors).count() >= quorum_of(founders.len());
    !can_elect && InitialData::of(others) >= InitialData::of(founders)
}

#[cfg(test)]
mod tests {
    use super::{Census, Duration, MAX_DISK_ID, STABLE, new_store_yields_to, recovery_yields_to};

    /// The id of a disk without a backup or an import.
    const EMPTY: u64 = 1 << 60;

    fn first_of_three() -> Census {
        Census {
            me: 1,
            expected: 3,
            nodes: 3,
            blank: [1, 2, 3].into(),
            non_voters: [].into(),
            unchanged_for: Duration::ZERO,
            is_agreed: true,
        }
    }

    #[test]
    fn only_the_lowest_disk_founds_a_store_and_only_if_all_nodes_are_blank_and_agree() {
        assert_eq!(first_of_three().founders(), Some([1, 2, 3].into()));
        let waiting = [
            Census { me: 2, ..first_of_three() },
            Census { is_agreed: false, ..first_of_three() },
            Census { nodes: 2, blank: [1, 2].into(), unchanged_for: STABLE, ..first_of_three() },
            Census { nodes: 4, unchanged_for: STABLE, ..first_of_three() },
        ];
        for census in waiting {
            assert_eq!(census.founders(), None, "{census:?}");
        }
    }

    #[test]
    fn surplus_of_nodes_must_be_stable_and_the_lowest_disks_vote() {
        let surplus = Census { nodes: 5, blank: [1, 2, 3, 4, 5].into(), ..first_of_three() };
        assert_eq!(surplus.founders(), None);
        assert_eq!(Census { unchanged_for: STABLE, ..surplus }.founders(), Some([1, 2, 3].into()));
    }

    #[test]
    fn non_voter_neither_founds_a_store_nor_counts_as_expected() {
        let three = Census { non_voters: [1].into(), ..first_of_three() };
        let four = Census { nodes: 4, blank: [1, 2, 3, 4].into(), ..three.clone() };
        assert_eq!(Census { me: 2, ..three }.founders(), None);
        assert_eq!(four.founders(), None);
        assert_eq!(Census { me: 2, ..four }.founders(), Some([2, 3, 4].into()));
    }

    #[test]
    fn new_store_yields_only_once_it_cannot_elect_a_leader_and_never_its_data_to_an_empty_one() {
        let yields = |founder: u64, other_founder: u64, defectors: &[u64]| {
            let founders = [founder, EMPTY + 1, EMPTY + 2].into();
            new_store_yields_to(&founders, &[other_founder].into(), &defectors.iter().copied().collect())
        };
        let both = [EMPTY + 1, EMPTY + 2];
        assert!(yields(EMPTY, EMPTY + 1, &both) && yields(EMPTY, 2, &both) && yields(1, 2, &both));
        assert!(!yields(EMPTY, EMPTY + 1, &[EMPTY + 1, EMPTY + 3]));
        assert!(!yields(1, EMPTY + 1, &both) && !yields(1, 1 << 32, &both));
    }

    #[test]
    fn backup_of_a_recovery_never_yields_to_an_empty_store() {
        let lost = [MAX_DISK_ID + 1].into();
        assert!(recovery_yields_to(&lost, &lost));
        assert!(recovery_yields_to(&[MAX_DISK_ID, MAX_DISK_ID + 2].into(), &lost));
        assert!(!recovery_yields_to(&[MAX_DISK_ID + 2].into(), &lost));
    }
}
