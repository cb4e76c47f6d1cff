//! Notices a restore that has replaced only some of the nodes.
//!
//! The nodes do not complete it by themselves, because one that returned a week later would discard a week of
//! writes. So they wait for the operator, and must say that.

use crate::server::Server;
use crate::server::context::Cx;
use std::time::Duration;

/// A command that is still running replaces all nodes within this time, unless they are very slow.
const INTERRUPTED_AFTER: Duration = Duration::from_secs(15);

const INTERRUPTED: &str = "a restore or a recovery has replaced only some nodes of the store. Unless its command is \
    still running, it must be repeated: run `devts restore --replace`, or `devts store recover`, again. To \
    keep the previous data instead, see \"Undoing an interrupted restore\" in the API documentation of \
    `devts_nodes::backup`";

impl Server {
    /// Returns whether this node cannot work because some nodes hold a backup, and others still a replica.
    fn is_restore_midway(&self) -> bool {
        let members = &self.phase.known().members;
        match self.phase.member() {
            Some(member) => !member.is_quorum_present() && members.knows_backup(),
            None => {
                members.knows_store() && (self.common.replacement.has_received() || members.knows_backup())
            }
        }
    }

    pub(in crate::server) fn track_interruption(&mut self, cx: &Cx) {
        let is_midway = self.is_restore_midway();
        let since = &mut self.common.replacement.midway_since;
        *since = is_midway.then(|| since.unwrap_or(cx.now()));
    }

    /// Returns the message for the operator, once a restore has been midway for too long.
    pub(in crate::server) fn interrupted_restore(&self, cx: &Cx) -> Option<&'static str> {
        let since = self.common.replacement.midway_since?;
        (cx.now() >= since + INTERRUPTED_AFTER).then_some(INTERRUPTED)
    }
}
