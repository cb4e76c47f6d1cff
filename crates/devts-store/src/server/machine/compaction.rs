//! Runs compactions on another thread, and installs their results in the replica.

use crate::machine::running::RunningMachine;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::discard::discard;
use devts::toolkit::unblock_disk;

impl Member {
    /// Starts a compaction if one is due and none is running. A snapshot that is being received is about to
    /// replace the state, so compacting it would only cost memory.
    pub(in crate::server) fn begin_compaction(&self, machine: &mut RunningMachine, cx: &Cx) {
        if machine.receiving.is_set() {
            return;
        }
        let Some((running, work)) = machine.start_compaction(&self.replica.map().machine, cx.now()) else {
            return;
        };
        let finish = self.state_epoch.guard_member(move |member, common, cx, result| {
            if let Some(base) = common.machine.finish_compaction(running, result, cx) {
                discard(cx, member.replica.replace_base(base));
            }
            Ok(())
        });
        cx.then(unblock_disk(cx, work), finish);
    }
}
