//! The invariants between the Raft log, the journal and the state machine, which hold after every turn.
//!
//! Debug builds check them, and so do builds with the feature `sim`, because long simulations are optimised.
//! Each check takes constant time.

use super::Server;
use super::member::Member;
use std::ops::{Deref, DerefMut};

const ARE_CHECKED: bool = cfg!(any(debug_assertions, feature = "sim"));

/// The access of a turn to the server. The invariants are checked when it ends.
pub(crate) struct Checked<'a>(pub(crate) &'a mut Server);

impl Deref for Checked<'_> {
    type Target = Server;

    fn deref(&self) -> &Server {
        self.0
    }
}

impl DerefMut for Checked<'_> {
    fn deref_mut(&mut self) -> &mut Server {
        self.0
    }
}

impl Drop for Checked<'_> {
    fn drop(&mut self) {
        if ARE_CHECKED
            && !std::thread::panicking()
            && let Some(member) = self.0.phase.member()
        {
            member.check_invariants();
            self.0.common.host.check_invariants(&member.replica);
        }
    }
}

/// Asserts that the named indexes are in ascending order.
#[track_caller]
pub(super) fn assert_ordered(indexes: &[(&str, u64)]) {
    assert!(indexes.is_sorted_by_key(|(_, index)| index), "store invariant: these must ascend: {indexes:?}");
}

impl Member {
    fn check_invariants(&self) {
        let replica = &self.replica;
        assert_eq!(replica.me(), self.known.me, "store invariant: the replica is that of the open disk");

        // The map and the log in memory leave no gap.
        let stored = &replica.map().machine;
        let applied = ("applied", replica.applied());
        let last = ("end of the log", replica.last().index);
        assert_ordered(&[("start of the log", replica.log_start()), applied, last]);
        assert_ordered(&[("base", stored.base().index), ("last command", stored.last()), applied]);

        // No caller sees an entry that a power loss could take from this disk, unless a snapshot has
        // delivered it.
        assert_ordered(&[applied, ("end of the journal", replica.applicable())]);

        // Peers would take a disk that has reported more than it holds for an old copy.
        let reported = self.peers.durable();
        assert_ordered(&[("reported index", reported.index), ("end of the journal", replica.applicable())]);
        assert_ordered(&[("reported term", reported.term), ("term", replica.term())]);

        // Followers are sent the retained entries as committed ones of this log.
        assert_ordered(&[
            ("end of the retained log", self.persistence.last_retained_index().unwrap_or(0)),
            last,
        ]);

        // The turn that resumes a backlog also continues it. A later slice would otherwise take the idle time
        // for a delay of the machine.
        let applying = &self.applying;
        assert_eq!(applying.has_backlog(), applying.is_paused(), "store invariant: a backlog has its turn");
    }
}
