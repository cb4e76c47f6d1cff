//! Who may vote after a disk was rolled back, as by restoring a volume snapshot.
//!
//! Such a voter has forgotten entries and votes that it acknowledged, so it could help to elect a leader that
//! is missing committed entries. After opening its disk, a node therefore takes part in no election until it
//! has asked each present peer what that peer remembers.
//!
//! If a peer or the disk's own notes remember more than its log holds, the node abstains until it has caught
//! up with a leader. It keeps its data and its disk id, because all voters may have been restored from images
//! of different ages. For that case there is one exception: once all voters are present, the node supports
//! the most recent log. If that belongs to a node that cannot campaign, an operator has to recover the store,
//! because the disk cannot tell whether the further entries are among those that it has acknowledged.

use crate::storage::progress::{OwnProgress, Progress};
use crate::storage::record::{DiskId, Position};
use devts_proto::sorted::SortedMap;
use std::collections::BTreeSet;

/// Returns whether a disk holds less than a peer remembers it to have reported.
pub(crate) fn is_rolled_back(held: Progress, remembered: Progress) -> bool {
    remembered.term > held.term || remembered.index > held.index
}

/// Returns whether a disk holds less than it has noted beside its log. `held` includes uncommitted entries.
pub(crate) fn has_lost_end_of_log(held: Progress, noted: OwnProgress) -> bool {
    is_rolled_back(held, noted.committed) || (held.term == noted.tail.term && held.index < noted.tail.index)
}

/// What a node knows when it decides on its part in an election.
#[derive(Clone, Debug, Default)]
pub(crate) struct Voter {
    pub(crate) me: DiskId,
    /// Whether the disk had a replica when it was opened. A new disk has nothing to lose.
    pub(crate) is_reopened: bool,
    pub(crate) is_abstaining: bool,
    /// The voters in the node's own Raft log, from both halves of a joint configuration.
    pub(crate) voters: BTreeSet<DiskId>,
    /// The peers of the store that are running.
    pub(crate) present: BTreeSet<DiskId>,
    /// The peers whose request has completed, even with an error. A frozen peer must not block elections.
    pub(crate) asked: BTreeSet<DiskId>,
    /// Where the Raft logs of the peers end.
    pub(crate) log_ends: SortedMap<DiskId, Position>,
}

impl Voter {
    /// Returns whether the node may support a candidate, or be one, whose log ends at `last`.
    pub(crate) fn may_support(&self, last: Position) -> bool {
        if !self.is_abstaining {
            return !self.is_reopened || self.present.is_subset(&self.asked);
        }
        let log_end = |disk: &DiskId| self.log_ends.get(disk).filter(|_| self.present.contains(disk));
        let has_heard_all = self.voters.iter().all(|disk| *disk == self.me || log_end(disk).is_some());
        // The configuration is as old as the disk, so any node that is present may have become a voter since.
        has_heard_all && self.present.iter().filter_map(log_end).all(|theirs| *theirs <= last)
    }

    /// Returns whether the node may handle a request for its vote. A candidate that has not introduced itself
    /// yet is not present, but may remember more than this disk holds.
    pub(crate) fn may_vote_for(&self, candidate: DiskId, last: Position) -> bool {
        (!self.is_reopened || self.asked.contains(&candidate)) && self.may_support(last)
    }
}

#[cfg(test)]
mod tests {
    use super::{OwnProgress, Position, Progress, Voter, has_lost_end_of_log, is_rolled_back};

    fn at(index: u64) -> Position {
        Position { term: 1, index }
    }

    /// Disk 1 of three voters, after a restart in which it has heard from both peers.
    fn restarted() -> Voter {
        Voter {
            me: 1,
            is_reopened: true,
            is_abstaining: false,
            voters: [1, 2, 3].into(),
            present: [2, 3].into(),
            asked: [2, 3].into(),
            log_ends: [(2, at(7)), (3, at(9))].into(),
        }
    }

    #[test]
    fn disk_is_rolled_back_if_it_has_forgotten_a_term_or_an_entry() {
        let held = Progress { term: 4, index: 9 };
        assert!(!is_rolled_back(held, held));
        assert!(!is_rolled_back(held, Progress { term: 3, index: 8 }));
        assert!(is_rolled_back(held, Progress { term: 5, index: 8 }));
        assert!(is_rolled_back(held, Progress { term: 3, index: 10 }));
    }

    #[test]
    fn uncommitted_entries_may_disappear_only_in_a_later_term() {
        let noted = OwnProgress { disk: 1, committed: Progress { term: 1, index: 5 }, tail: at(9) };
        let has_lost = |term, index| has_lost_end_of_log(Progress { term, index }, noted);
        assert!(has_lost(1, 8) && has_lost(0, 9) && has_lost(2, 4));
        assert!(!has_lost(1, 9) && !has_lost(2, 5));
    }

    #[test]
    fn reopened_disk_votes_only_after_asking_the_candidate_and_all_present_peers() {
        assert!(restarted().may_vote_for(2, at(7)));
        assert!(!restarted().may_vote_for(4, at(7)));
        let has_asked_one = Voter { asked: [2].into(), ..restarted() };
        assert!(!has_asked_one.may_vote_for(2, at(7)));
        assert!(Voter { present: [2].into(), ..has_asked_one.clone() }.may_vote_for(2, at(7)));
        assert!(Voter { is_reopened: false, ..has_asked_one }.may_vote_for(4, at(7)));
    }

    #[test]
    fn rolled_back_disk_supports_only_the_most_recent_log_of_all_voters() {
        let abstaining = Voter { is_abstaining: true, ..restarted() };
        assert!(abstaining.may_support(at(9)));
        assert!(!abstaining.may_support(at(8)));
        assert!(!Voter { present: [2].into(), ..abstaining.clone() }.may_support(at(9)));
        assert!(!Voter { log_ends: [(2, at(7))].into(), ..abstaining }.may_support(at(9)));
    }

    #[test]
    fn rolled_back_disk_defers_to_a_peer_that_its_configuration_does_not_list() {
        let mut abstaining = Voter { is_abstaining: true, ..restarted() };
        abstaining.present.insert(4);
        abstaining.log_ends.insert(4, at(12));
        assert!(!abstaining.may_support(at(9)));
        assert!(abstaining.may_support(at(12)));
    }
}
