//! Chooses the id of a new disk. The lowest id founds a store, so the ids decide whose data it starts with.
//!
//! An id starts with the wall-clock time in seconds, and ends with 32 random bits. The time is lowered so
//! that an empty founder does not replace data. It is 0 with a backup, and 1 or 2 with a declared import.
//! With other files of a disk machine, it is moved back by an amount that grows with their size.

use crate::storage::backup::MAX_DISK_ID;
use crate::storage::record::DiskId;
use std::time::Duration;

const DAY: u64 = 24 * 3600;
/// The times in the id of a disk with a declared import, whose node may bootstrap or not.
const PERMITTED_IMPORT: u64 = 1;
const FORBIDDEN_IMPORT: u64 = 2;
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
            Some(PERMITTED_IMPORT | FORBIDDEN_IMPORT) => InitialData::Import,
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
        self.with_time(0)
    }

    pub(crate) fn with_import(self, may_bootstrap: bool) -> NewDiskId {
        self.with_time(if may_bootstrap { PERMITTED_IMPORT } else { FORBIDDEN_IMPORT })
    }

    fn with_time(self, time: u64) -> NewDiskId {
        let lowest = time << 32;
        NewDiskId { id: lowest | self.id & MAX_DISK_ID, equivalent: (lowest, lowest | MAX_DISK_ID) }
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
            at_hour(100, Some(1)).with_import(true),
            at_hour(100, Some(1 << 50)).with_import(false),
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

        let import = |hour, may_bootstrap| at_hour(hour, Some(8_200)).with_import(may_bootstrap);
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
