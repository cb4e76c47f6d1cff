//! Which of two stores in one cluster yields. With both, a lease could have two holders, so the one with the
//! shorter Raft log is *superseded* and refuses all calls. The founders break a tie.

use crate::storage::record::DiskId;
use devts::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Another store that is ahead of this node. Of two values, the greater one counts, so the order of the
/// fields matters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Rival {
    /// Whether a leader has confirmed that the whole store is behind. Until then, this node may only be a
    /// lagging follower of the longer store.
    pub(crate) is_final: bool,
    /// The highest applied index that the other store has announced.
    index: u64,
    founders: BTreeSet<DiskId>,
    pub(crate) node: NodeId,
}

impl Rival {
    pub(crate) fn announced(index: u64, founders: BTreeSet<DiskId>, node: NodeId) -> Rival {
        Rival { is_final: false, index, founders, node }
    }

    /// Returns the greater of two rivals, unless this node, which has applied `applied`, has overtaken it.
    pub(crate) fn prevailing(
        known: Option<Rival>,
        reported: Option<Rival>,
        applied: u64,
        founders: &BTreeSet<DiskId>,
    ) -> Option<Rival> {
        known.max(reported).filter(|rival| rival.is_final || rival.is_ahead_of(applied, founders))
    }

    /// Lets a confirmed leader, whose log ends at `last`, make its store yield for good. Otherwise elections,
    /// which lengthen the log, would eventually overtake a rival that is idle or stopped.
    ///
    /// Entries that are not applied yet count, or two stores of about the same length could both yield.
    pub(crate) fn conclude(&mut self, last: u64, founders: &BTreeSet<DiskId>) {
        self.is_final |= self.is_ahead_of(last, founders);
    }

    fn is_ahead_of(&self, index: u64, founders: &BTreeSet<DiskId>) -> bool {
        (index, founders) < (self.index, &self.founders)
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, Rival};

    fn rival(index: u64, founder: u64) -> Rival {
        Rival::announced(index, [founder].into(), NodeId::new(1).unwrap())
    }

    fn yields(applied: u64, founder: u64, to: Rival) -> bool {
        Rival::prevailing(None, Some(to), applied, &[founder].into()).is_some()
    }

    #[test]
    fn exactly_one_of_two_stores_yields_and_never_the_longer_one() {
        for (first, second) in [(5, 9), (9, 5), (7, 7)] {
            let first_yields = yields(first, 1, rival(second, 2));
            assert_ne!(first_yields, yields(second, 2, rival(first, 1)));
            assert!(first == second || first_yields == (first < second));
        }
    }

    #[test]
    fn store_that_has_yielded_for_good_cannot_overtake_its_rival() {
        let mut concluded = rival(9, 2);
        concluded.conclude(8, &[1].into());
        assert!(yields(100, 1, concluded.clone()));
        let later_announcement = Some(rival(10, 2));
        let prevailing = Rival::prevailing(Some(concluded.clone()), later_announcement, 100, &[1].into());
        assert_eq!(prevailing, Some(concluded));
    }

    #[test]
    fn leader_with_a_longer_log_than_it_has_applied_yields_only_for_now() {
        let mut undecided = rival(9, 2);
        undecided.conclude(10, &[1].into());
        assert!(yields(8, 1, undecided.clone()));
        assert!(!yields(10, 1, undecided));
    }
}
