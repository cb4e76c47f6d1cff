//! Whether the files of a disk machine can be trusted, and which commands the map may drop because of them.
//!
//! `stored` is the part of a replica's map that has every command after the index of its base.

use crate::disk_machine::position::FilePosition;
use crate::machine::envelope::Envelope;
use crate::storage::encoded::EncodedMachine;
use crate::storage::record::DiskId;
use bytes::Bytes;

/// Returns whether the stored commands can continue the files without a gap.
pub(crate) fn are_usable(files: FilePosition, founder: DiskId, stored: &EncodedMachine) -> bool {
    files.covers(founder, stored.base().index)
}

/// Returns whether the last command of the files is stored, or is that of the base.
///
/// If the store's directories were put back from older copies, the Raft log reuses the indexes of the files
/// for other commands. Only the id distinguishes the two histories.
pub(crate) fn match_log(files: FilePosition, stored: &EncodedMachine) -> bool {
    let has_id = |payload: &Bytes| Envelope::decode(payload).is_some_and(|envelope| envelope.id == files.id);
    stored.base().index == files.index
        || stored.commands().flatten().any(|(index, payload)| index == files.index && has_id(&payload))
}

/// Returns whether the files hold commands of a store other than that of `founder`. Files that name this disk
/// as their founder are left over from its own interrupted bootstrap.
pub(crate) fn are_foreign(files: FilePosition, founder: Option<DiskId>, me: DiskId) -> bool {
    files.index > 0 && files.founder != founder && files.founder != Some(me)
}

/// Returns the index to which the base may advance, given the position that survives a power loss.
pub(crate) fn next_base(synced: FilePosition, founder: DiskId, stored: &EncodedMachine) -> Option<u64> {
    let index = synced.index.min(stored.last());
    (synced.founder == Some(founder) && index > stored.base().index).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::encoded::BaseState;

    const FOUNDER: DiskId = 1;

    fn files(index: u64, id: u64) -> FilePosition {
        FilePosition { founder: Some(FOUNDER), index, id, ..FilePosition::default() }
    }

    /// Has the base 5, and the commands 7 and 9 with the ids 70 and 90.
    fn stored() -> EncodedMachine {
        let mut stored = EncodedMachine::default();
        stored.replace_base(BaseState { index: 5, ..BaseState::default() });
        for index in [7, 9] {
            let command =
                Envelope { id: index * 10, time: Default::default(), command: Some(Vec::new().into()) };
            stored.push(index, &command.encode());
        }
        stored
    }

    #[test]
    fn files_are_usable_from_the_base_on_and_only_in_their_own_store() {
        let usable = [4, 5, 12].map(|index| are_usable(files(index, 0), FOUNDER, &stored()));
        assert_eq!(usable, [false, true, true]);
        assert!(!are_usable(files(7, 70), FOUNDER + 1, &stored()));
    }

    #[test]
    fn files_follow_the_log_only_if_it_has_their_last_command_with_its_id() {
        assert!(match_log(files(5, 50), &stored()));
        assert!(match_log(files(7, 70), &stored()));
        for other_history in [files(7, 71), files(7, 90), files(8, 80), files(12, 120)] {
            assert!(!match_log(other_history, &stored()), "{other_history:?}");
        }
    }

    #[test]
    fn files_are_foreign_once_they_have_a_command_of_another_founder() {
        assert!(are_foreign(files(7, 70), Some(2), 3));
        assert!(are_foreign(files(7, 70), None, 3));
        assert!(!are_foreign(files(7, 70), Some(FOUNDER), 3));
        assert!(!are_foreign(files(7, 70), Some(2), FOUNDER));
        assert!(!are_foreign(files(0, 0), Some(2), 3));
    }

    #[test]
    fn base_advances_only_to_a_stored_command_that_this_store_has_synced() {
        let bases = [5, 7, 12].map(|index| next_base(files(index, 0), FOUNDER, &stored()));
        assert_eq!(bases, [None, Some(7), Some(9)]);
        assert_eq!(next_base(files(7, 70), FOUNDER + 1, &stored()), None);
    }
}
