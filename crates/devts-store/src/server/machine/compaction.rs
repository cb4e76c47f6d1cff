//! Runs compactions on another thread, and installs their results in the replica.

use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::discard::discard;
use devts::toolkit::unblock_disk;

impl Server {
    /// Starts a compaction if one is due and none is running. A snapshot that is being received is about to
    /// replace the state, so compacting it would only cost memory.
    pub(crate) fn begin_compaction(&mut self, cx: &mut Cx) {
        let Some(replica) = self.replica.as_ref().filter(|_| !self.transfers.is_receiving()) else { return };
        let Some((running, work)) = self.machine.start_compaction(&replica.map().machine, cx.now()) else {
            return;
        };
        cx.then(unblock_disk(cx, work), move |server, cx, result| {
            if let Some(base) = server.machine.finish_compaction(running, result, cx)
                && let Some(replica) = &mut server.replica
            {
                discard(cx, replica.replace_base(base));
            }
        });
    }
}
