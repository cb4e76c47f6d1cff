//! Ends the trace of the [`triage`](crate::triage), and logs the commands that were skipped.

use crate::server::Server;
use crate::server::context::Cx;
use crate::support::logging::log_line;
use devts::__private::Setting;
use devts::toolkit::unblock_disk;
use log::Level;
use std::time::Duration;

/// How long a stopping node waits for the removal of its mark.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(1);

impl Server {
    /// Spares the next process the trace, unless this one is stopping with an error or inside a command.
    pub(in crate::server) async fn remove_trace_if_idle(&mut self, cx: &mut Cx) {
        if self.phase.member().is_some_and(|member| !member.is_machine_behind(&self.common))
            && let Some(remove_mark) = self.common.machine.triage.trace.stop()
        {
            _ = cx.with_timeout(REMOVAL_TIMEOUT, unblock_disk(cx, remove_mark)).await;
        }
    }

    /// Stops tracing once the node has caught up, and reports on skipped commands.
    pub(in crate::server) fn review_triage(&self, cx: &Cx) {
        let triage = &self.common.machine.triage;
        if self.common.readiness.has_caught_up()
            && let Some(remove_mark) = triage.trace.stop()
        {
            cx.spawn(unblock_disk(cx, remove_mark));
        }
        let setting = Setting::Skip.name_on(cx);
        for (id, index) in triage.skips.take_unreported() {
            let text = format!("skipped command {index} because of {setting}{id:016x}. It has no effect");
            log_line(cx, Level::Warn, text);
        }
        let Some(member) = self.phase.member() else { return };
        if !self.common.note_writer.is_saved(&member.known) {
            return;
        }
        for id in triage.skips.take_fulfilled(member.replica.map().machine.base().index) {
            let text = format!(
                "this node no longer needs {setting}{id:016x}, and its backups no longer contain that command. \
                 An instance that is still down needs it, and so does an older backup"
            );
            log_line(cx, Level::Info, text);
        }
    }
}
