//! Chooses the id of a new disk. The lowest id founds a store, so the ids decide whose data it starts with.
//!
//! An id starts with the wall-clock time in seconds, and ends with 32 random bits. The time is lowered so
//! that an empty founder does not replace data. It is 0 with a backup, and 1 or 2 with an import.
//! With other files of a disk machine, it is moved back by an amount that grows with their size.

use crate::raft::placement::Claim;
use crate::storage::backup::MAX_DISK_ID;
use crate::storage::record::DiskId;
use std::time::Duration;

const DAY: u64 = 24 * 3600;
/// The times in the id of a disk whose files have been chosen, and of one with any other declared import.
const CHOSEN_IMPORT: u64 = 1;
const IMPORT: u64 = 2;
/// The lowest time of any other disk without a backup.
const MIN_TIME: u64 = 3;
/// How much older a disk counts for each doubling of the initial state. Even a difference of 1 % in size
/// outweighs five days between the starts of two nodes.
const AGE_PER_DOUBLING: u64 = 365 * DAY;

/// What a blank disk brings to a first start, in the order of precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InitialData {
    /// Nothing, or files that their machine does not declare as an import.
    #[default]
    Undeclared,
    Import,
    Backup,
}

impl InitialData {
    /// Returns the best that any of these disks brings.
    pub(crate) fn of<'a>(disks: impl IntoIterator<Item = &'a DiskId>) -> InitialData {
        match disks.into_iter().min().map(|disk| disk >> 32) {
            Some(0) => InitialData::Backup,
            Some(CHOSEN_IMPORT | IMPORT) => InitialData::Import,
            _ => InitialData::Undeclared,
        }
    }
}

/// The id that a disk gets if it is new.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewDiskId {
    pub(crate) id: DiskId,
    /// The lowest and the highest id that a blank disk may keep.
    equivalent: (DiskId, DiskId),
}

impl NewDiskId {
    /// `initial_size` is `None` unless the node has a disk machine whose files could found a store.
    pub(crate) fn new(wall: Duration, random: u64, initial_size: Option<u64>) -> NewDiskId {
        let age = initial_size.map_or(0.0, |size| (size as f64 + 1.0).log2() * AGE_PER_DOUBLING as f64);
        let time = wall.as_secs().saturating_sub(age as u64).max(MIN_TIME);
        let id = time << 32 | random >> 32;
        // A founder may already have chosen a blank disk as a voter, so a prompt restart must keep its id.
        // After a day, the time that has passed cannot be told from a change of the files.
        let margin = if initial_size.is_some() { DAY << 32 } else { DiskId::MAX };
        // A disk whose backup or import is gone would otherwise found an empty store, ahead of one that has
        // it.
        let lowest = id.saturating_sub(margin).max(MIN_TIME << 32);
        NewDiskId { id, equivalent: (lowest, id.saturating_add(margin)) }
    }

    pub(crate) fn with_backup(self) -> NewDiskId {
        self.within(0, MAX_DISK_ID)
    }

    pub(crate) fn with_import(self, claim: Claim) -> NewDiskId {
        let half = MAX_DISK_ID >> 1;
        match claim {
            Claim::Operator => self.within(CHOSEN_IMPORT << 32, half),
            Claim::Program => self.within(CHOSEN_IMPORT << 32 | (half + 1), half),
            Claim::Declared => self.within(IMPORT << 32, MAX_DISK_ID),
        }
    }

    /// Keeps the random bits in `mask`.
    fn within(self, lowest: DiskId, mask: u64) -> NewDiskId {
        NewDiskId { id: lowest | self.id & mask, equivalent: (lowest, lowest | mask) }
    }

    /// Returns whether a blank disk must give up `stored`, because that id does not reflect its present data.
    pub(crate) fn replaces(self, stored: DiskId) -> bool {
        let (lowest, highest) = self.equivalent;
        !(lowest..=highest).contains(&stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_hour(hour: u64, initial_size: Option<u64>) -> NewDiskId {
        NewDiskId::new(Duration::from_secs(20_000 * DAY + hour * 3600), u64::MAX, initial_size)
    }

    #[test]
    fn backup_comes_first_then_imports_then_larger_states_then_older_disks() {
        let disks = [
            at_hour(100, None).with_backup(),
            at_hour(100, None).with_import(Claim::Operator),
            at_hour(100, Some(1)).with_import(Claim::Program),
            at_hour(100, Some(1 << 50)).with_import(Claim::Declared),
            at_hour(100, Some(u64::MAX)),
            at_hour(100, Some(1 << 50)),
            at_hour(100, Some(8_300)),
            at_hour(0, Some(8_200)),
            at_hour(1, Some(8_200)),
            at_hour(0, Some(0)),
        ];
        assert!(disks.is_sorted_by(|earlier, later| earlier.id < later.id));
    }

    #[test]
    fn initial_state_never_passes_for_a_backup_if_the_clock_is_not_set() {
        assert!(NewDiskId::new(Duration::from_secs(60), 0, Some(1 << 20)).id > MAX_DISK_ID);
    }

    #[test]
    fn blank_disk_keeps_its_id_until_its_data_changes() {
        let stored = at_hour(5, Some(8_200)).id;
        let unchanged = [at_hour(0, Some(8_200)), at_hour(20, Some(8_200)), at_hour(9_000, None)];
        let changed = [at_hour(6, Some(12_300)), at_hour(6, Some(0)), at_hour(6, None).with_backup()];
        assert!(unchanged.iter().all(|new| !new.replaces(stored)));
        assert!(changed.iter().all(|new| new.replaces(stored)));

        let import = |hour, is_chosen| {
            at_hour(hour, Some(8_200)).with_import(if is_chosen { Claim::Program } else { Claim::Declared })
        };
        assert!(import(5, true).replaces(stored) && at_hour(5, Some(8_200)).replaces(import(5, true).id));
        assert!(
            import(5, false).replaces(import(5, true).id) && !import(90, true).replaces(import(5, true).id)
        );
    }

    #[test]
    fn blank_disk_whose_backup_is_gone_no_longer_comes_first() {
        let stored = at_hour(5, None).with_backup().id;
        assert!(!at_hour(6, None).with_backup().replaces(stored));
        assert!(at_hour(6, None).replaces(stored));
    }
}
