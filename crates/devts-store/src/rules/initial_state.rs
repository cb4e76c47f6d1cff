//! Whether the founder has the data that a new store should start with.
//!
//! A backup comes first, then a declared import, and then the largest files. [`disk_id`](super::disk_id)
//! orders the disks in the same way, so the founder has that data unless it is ambiguous or on a non-voter.
//!
//! The permission to bootstrap can come from any node that may vote. The founder acts on its behalf, and with
//! data that is at least as good.

use crate::raft::placement::{InitialFiles, Placement};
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
    ImportsDiffer,
}

impl Offers {
    fn voters(&self) -> impl Iterator<Item = (&DiskId, &Placement)> {
        self.0.iter().filter(|(_, offer)| !offer.never_votes)
    }

    pub(crate) fn imports(&self) -> impl Iterator<Item = (&DiskId, &Placement)> {
        self.0.iter().filter(|(_, offer)| offer.files().is_import)
    }

    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        let (founder, offer) = self.voters().next()?;
        if let Some(backup) = self.0.keys().next().filter(|lowest| **lowest <= MAX_DISK_ID) {
            return (*founder > MAX_DISK_ID).then_some(Obstacle::DataOnNonVoter(*backup));
        }
        if !self.voters().any(|(_, voter)| voter.may_bootstrap) {
            return Some(Obstacle::Forbidden);
        }
        if self.imports().next().is_some() {
            return self.obstacle_of_imports(offer.files());
        }
        let is_larger = |other: &Placement| other.never_votes && other.files().size > offer.files().size;
        self.0.iter().find(|(_, other)| is_larger(other)).map(|(disk, _)| Obstacle::DataOnNonVoter(*disk))
    }

    /// An operator chooses among the imports by forbidding the other nodes to bootstrap.
    fn obstacle_of_imports(&self, of_founder: InitialFiles) -> Option<Obstacle> {
        let is_any_permitted = self.imports().any(|(_, import)| import.may_bootstrap);
        let mut chosen = self.imports().filter(|(_, import)| import.may_bootstrap == is_any_permitted);
        let (disk, first) = chosen.next()?;
        let is_same = |files: InitialFiles| files.is_import && files.digest == first.files().digest;
        if !chosen.all(|(_, other)| is_same(other.files())) {
            Some(Obstacle::ImportsDiffer)
        } else if is_same(of_founder) {
            None
        } else {
            // A voter that has called `allow_bootstrap` still has the disk id of an import without
            // permission.
            Some(if first.never_votes { Obstacle::DataOnNonVoter(*disk) } else { Obstacle::ImportsDiffer })
        }
    }

    /// Returns the disks whose files may have other data than those of `founder`, and lose only by their
    /// size.
    pub(crate) fn outgrown_by(&self, founder: DiskId) -> impl Iterator<Item = DiskId> {
        let winner = self.0[&founder].files();
        let has_won_by_size = founder > MAX_DISK_ID && !winner.is_import;
        let may_differ = move |files: InitialFiles| {
            files.size > 0 && (files != winner || files.size >= InitialFiles::MEASURED)
        };
        let others = self.0.iter().filter(move |(disk, _)| has_won_by_size && **disk != founder);
        others.filter(move |(_, other)| may_differ(other.files())).map(|(disk, _)| *disk)
    }
}

#[cfg(test)]
mod tests {
    use super::{InitialFiles, MAX_DISK_ID, Obstacle, Offers, Placement};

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
        assert_eq!(offers(FIRST, [files(9, false), files(1, true)]).obstacle(), None);
        assert_eq!(offers(MAX_DISK_ID, [files(1, false), files(9, false)]).obstacle(), None);
        let forbidden = offers(FIRST, [files(9, false), non_voter(files(1, true)), Placement::default()]);
        assert_eq!(forbidden.obstacle(), Some(Obstacle::Forbidden));
    }

    #[test]
    fn imports_must_agree_unless_their_permissions_choose_one() {
        for may_bootstrap in [true, false] {
            let differing =
                offers(FIRST, [import(1, may_bootstrap), import(2, may_bootstrap), files(9, true)]);
            assert_eq!(differing.obstacle(), Some(Obstacle::ImportsDiffer));
        }
        assert_eq!(offers(FIRST, [import(1, true), import(1, true), import(2, false)]).obstacle(), None);
        let wrong_founder = offers(FIRST, [import(2, false), import(1, true)]);
        assert_eq!(wrong_founder.obstacle(), Some(Obstacle::ImportsDiffer));
    }

    #[test]
    fn better_data_of_a_non_voter_is_never_discarded() {
        for (lowest, better) in
            [(MAX_DISK_ID, files(0, true)), (FIRST, files(9, true)), (FIRST, import(1, true))]
        {
            let obstacle = offers(lowest, [non_voter(better), files(5, true)]).obstacle();
            assert_eq!(obstacle, Some(Obstacle::DataOnNonVoter(lowest)));
        }
    }

    #[test]
    fn files_count_as_outgrown_unless_they_are_empty_or_known_to_be_equal() {
        let outgrown = |offers: Offers| Vec::from_iter(offers.outgrown_by(FIRST));
        let small = offers(FIRST, [files(9, true), files(9, true), files(5, true), files(0, true)]);
        assert_eq!(outgrown(small), [FIRST + 2]);
        let large = || files(InitialFiles::MEASURED, true);
        assert_eq!(outgrown(offers(FIRST, [large(), large()])), [FIRST + 1]);
        assert_eq!(outgrown(offers(FIRST, [import(1, true), large()])), [0; 0]);
    }
}
