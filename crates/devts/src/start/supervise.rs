//! Supervises a node's tasks: reports their panics, and stops all of them when the driver exits.

use crate::driver::Driver;
use crate::node_core::{Cause, Core, turn};
use crate::sync::within;
use futures_util::FutureExt;
use log::Level;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for aborted tasks to finish.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Spawns the driver task. The node has stopped once that task has exited or was dropped.
pub(super) fn spawn_driver(core: &Arc<Core>, driver: Driver) {
    let running = Running { core: core.clone(), driver: Some(driver), has_finished: false };
    core.runtime.spawn(Box::pin(drive(running)));
}

/// Owns the driver. If the task is dropped early, `Drop` still completes all pending calls with an error.
struct Running {
    core: Arc<Core>,
    driver: Option<Driver>,
    has_finished: bool,
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.has_finished {
            return;
        }
        self.core.abandoned();
        self.driver = None;
        self.core.tasks.abort();
        self.core.closing_streams.abort();
        self.core.log_last_repeated();
        self.core.stopped();
    }
}

/// Runs the driver to completion and aborts the other tasks of the node. Marks the node as stopped once its
/// streams are closed.
async fn drive(mut running: Running) {
    let core = running.core.clone();
    let driver = running.driver.as_mut().expect("the driver is only removed below");
    report_panic(&core, "the driver", driver).await;
    running.driver = None;
    core.tasks.abort();
    let ended = within(&*core.runtime, ABORT_TIMEOUT, Box::pin(core.tasks.ended())).await;
    if ended.is_none() {
        core.log_line(
            Level::Warn,
            "devts",
            "a task did not exit after it was aborted: a handler blocks its thread",
        );
        core.set_stop_error(Cause::Overdue);
    }
    core.mark_left();
    core.closing_streams.ended().await;
    core.log_last_repeated();
    core.flush_log().await;
    running.has_finished = true;
    core.monitor.stopped();
    core.stopped();
}

/// Runs the driver or the dispatch task. If it panics, the node stops with an internal error.
pub(super) async fn report_panic(core: &Core, what: &str, task: impl Future<Output = ()>) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        let text = turn::text(&*panic);
        core.log_line(Level::Error, "devts", format_args!("{what} panicked, please report it: {text}"));
        core.stop(Cause::Internal(text.clone()));
        core.set_stop_error(Cause::Internal(text));
    }
}
