//! The invariants between the files of a disk machine and the replica. See [`server::invariants`] for when
//! they are checked.
//!
//! [`server::invariants`]: crate::server::invariants

use super::Worker;
use crate::disk_machine::engine::Files;
use crate::raft::replica::Replica;
use crate::server::invariants::assert_ordered;

impl Worker {
    pub(in crate::server) fn check_invariants(&self, replica: &Replica) {
        let Files { applied, synced } = self.files;
        let stored = &replica.map().machine;
        let base = stored.base().index;
        assert_ordered(&[("synced in the files", synced.index), ("applied to the files", applied.index)]);

        // After a power loss, the map still has every command that the files have lost. How far an earlier
        // process has synced is unknown until this one has synced too.
        if self.has_usable_files(replica) && synced.founder == applied.founder {
            assert_ordered(&[("base", base), ("synced in the files", synced.index)]);
        }

        // The machine misses no command, and is given none that the replica has not applied.
        match self.backlog.last() {
            Some(last) => {
                assert_eq!(last.index, stored.last(), "store invariant: the backlog ends with the map")
            }
            None => {
                assert_ordered(&[("last command", stored.last()), ("files or base", applied.index.max(base))])
            }
        }
    }
}
