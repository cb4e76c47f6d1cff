//! Connects a process to its supervisor: reports readiness, and turns a stop signal into a drain.

use super::{Process, systemd};
use crate::node_core::Core;
use crate::runtimes::ctrl_c;
use crate::sync::lock;
use futures_util::future::select;
use log::Level;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

/// How often a starting process checks whether it has become ready.
const READY_POLL: Duration = Duration::from_millis(50);

impl Process {
    /// Logs when the process has become ready, and notifies systemd as soon as it can serve.
    pub(super) async fn report_readiness(&self, first: &Core) {
        while self.can_serve().is_err() {
            first.runtime.sleep(READY_POLL).await;
        }
        if self.is_supervised() {
            systemd::notify_ready();
        }
        while self.ready().is_err() {
            first.runtime.sleep(READY_POLL).await;
        }
        first.log_line(Level::Info, "devts", "this instance is ready");
    }

    /// Waits for ctrl-c or `SIGTERM`. Never completes for a process that does not handle signals.
    pub(super) async fn stop_signal(&self) {
        if !self.is_supervised() {
            return pending().await;
        }
        // A signal that arrived just before `ctrl_c` has listened is reported as an early one.
        select(pin!(ctrl_c()), pin!(self.0.early_signal.wait())).await;
    }

    pub(super) fn is_supervised(&self) -> bool {
        lock(&self.0.state).settings.is_supervised
    }
}
