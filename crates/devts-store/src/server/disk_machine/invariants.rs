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

        // The map drops no command that a power loss could take from the files. A map from the disk or from a
        // snapshot can already be further, because this process does not know what was synced before.
        let synced_here = if synced.founder == Some(replica.founder()) { synced.index } else { 0 };
        assert_ordered(&[("base", base), ("synced in the files", synced_here.max(self.initial_base))]);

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
