//! Whether the founder has the data that a new store should start with.
//!
//! A backup comes first, then the files with the strongest claim, and then any files with records.
//! [`disk_id`](super::disk_id) orders the disks in the same way, so the founder has that data unless it is
//! ambiguous or on a non-voter.
//!
//! The permission to bootstrap can come from any node that may vote. The founder acts on its behalf, and with
//! data that is at least as good.

use crate::raft::placement::Placement;
use crate::storage::backup::MAX_DISK_ID;
use crate::storage::record::DiskId;
use devts_proto::sorted::SortedMap;

/// The placement of each blank disk.
#[derive(Debug)]
pub(crate) struct Offers(pub(crate) SortedMap<DiskId, Placement>);

/// Why a store must not be founded, even if all its nodes are present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// No node has a backup, or the permission to do without one.
    Forbidden,
    /// This disk has the best data, but cannot be the founder.
    DataOnNonVoter(DiskId),
    /// The [candidates](Offers::candidates) have different data.
    ImportsDiffer,
}

impl Offers {
    fn voters(&self) -> impl Iterator<Item = (&DiskId, &Placement)> {
        self.0.iter().filter(|(_, offer)| !offer.never_votes)
    }

    /// Returns the disks whose files have the best right to be the initial state.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = (&DiskId, &Placement)> {
        let strongest = self.0.values().filter_map(Placement::claim).min();
        let is_candidate = move |offer: &Placement| match strongest {
            Some(claim) => offer.claim() == Some(claim),
            None => offer.files().size > 0,
        };
        self.0.iter().filter(move |(_, offer)| is_candidate(offer))
    }

    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        let (founder, offer) = self.voters().next()?;
        if let Some(backup) = self.0.keys().next().filter(|lowest| **lowest <= MAX_DISK_ID) {
            return (*founder > MAX_DISK_ID).then_some(Obstacle::DataOnNonVoter(*backup));
        }
        if !self.voters().any(|(_, voter)| voter.may_bootstrap) {
            return Some(Obstacle::Forbidden);
        }
        let (disk, first) = self.candidates().next()?;
        let is_same = |other: &Placement| other.files().digest == first.files().digest;
        if !self.candidates().all(|(_, other)| is_same(other)) {
            Some(Obstacle::ImportsDiffer)
        } else if is_same(offer) {
            None
        } else {
            // A disk that has just been chosen has yet to get the id that makes it the founder.
            Some(if first.never_votes { Obstacle::DataOnNonVoter(*disk) } else { Obstacle::ImportsDiffer })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_DISK_ID, Obstacle, Offers, Placement};
    use crate::raft::placement::{Claim, InitialFiles};

    const FIRST: u64 = MAX_DISK_ID + 1;

    fn files(size: u64, may_bootstrap: bool) -> Placement {
        Placement::default()
            .offering(may_bootstrap, Some(InitialFiles { size, digest: size, is_import: false }))
    }

    fn import(digest: u64, may_bootstrap: bool) -> Placement {
        Placement::default().offering(may_bootstrap, Some(InitialFiles { size: 1, digest, is_import: true }))
    }

    fn non_voter(mut placement: Placement) -> Placement {
        placement.never_votes = true;
        placement
    }

    fn offers<const N: usize>(lowest: u64, placements: [Placement; N]) -> Offers {
        Offers((lowest..).zip(placements).collect())
    }

    #[test]
    fn any_voter_or_a_backup_permits_a_store() {
        assert_eq!(offers(FIRST, [files(9, false), files(0, true)]).obstacle(), None);
        assert_eq!(offers(MAX_DISK_ID, [files(1, false), files(9, false)]).obstacle(), None);
        let forbidden = offers(FIRST, [files(9, false), non_voter(files(1, true)), Placement::default()]);
        assert_eq!(forbidden.obstacle(), Some(Obstacle::Forbidden));
    }

    #[test]
    fn imports_must_agree_unless_one_is_chosen() {
        let chosen = |digest, claim| import(digest, true).claiming(Some(claim));
        let obstacle = |first, second| offers(FIRST, [first, second, files(9, true)]).obstacle();
        assert_eq!(obstacle(import(1, true), import(1, false)), None);
        assert_eq!(obstacle(chosen(1, Claim::Program), import(2, true)), None);
        assert_eq!(obstacle(chosen(1, Claim::Operator), chosen(2, Claim::Program)), None);
        for (first, second) in [
            (import(1, true), import(2, false)),
            (chosen(1, Claim::Program), chosen(2, Claim::Program)),
            (import(2, true), chosen(1, Claim::Operator)), // the founder has the wrong files
        ] {
            assert_eq!(obstacle(first, second), Some(Obstacle::ImportsDiffer));
        }
    }

    #[test]
    fn better_data_of_a_non_voter_is_never_discarded() {
        for (lowest, better) in
            [(MAX_DISK_ID, files(0, true)), (FIRST, files(9, true)), (FIRST, import(1, true))]
        {
            let obstacle = offers(lowest, [non_voter(better), files(0, true)]).obstacle();
            assert_eq!(obstacle, Some(Obstacle::DataOnNonVoter(lowest)));
        }
    }

    #[test]
    fn undeclared_files_must_agree_unless_they_are_empty_or_one_is_chosen() {
        let obstacle = |first, second| offers(FIRST, [first, second, files(0, true)]).obstacle();
        assert_eq!(obstacle(files(9, true), files(9, true)), None);
        assert_eq!(obstacle(files(9, true), files(5, true)), Some(Obstacle::ImportsDiffer));
        assert_eq!(obstacle(files(5, true).claiming(Some(Claim::Operator)), files(9, true)), None);
    }
}
