//! Watches a store that is loading its data. Loading may take any time, as long as it makes progress.

use crate::server::common::Directory;
use crate::storage::activity::Activity;
use crate::support::logging::log_line;
use crate::support::stall::StallWatch;
use devts::__private::{extend_join, format_file_size, name_turn};
use devts::Cluster;
use devts::errors::JoinError;
use log::Level;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

/// The names under which a slow startup turn is logged.
pub(in crate::server) const LOADING: &str = "loading the store's state";
pub(in crate::server) const WAITING_FOR_LOCK: &str = "waiting for the lock of the store's directory";

const POLL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Awaits a step of the startup and logs its progress. Fails once the store has processed no data for the
/// length of the join timeout.
///
/// While the step waits for the lock of the directory, no progress is logged. The wait has its own warning.
pub(in crate::server) fn watch_loading<F: Future>(
    node: &Cluster,
    directory: &Directory,
    activity: &Activity,
    step: F,
) -> impl Future<Output = Result<F::Output, JoinError>> + use<F> {
    let node = node.clone();
    let activity = activity.clone();
    let what = match directory.path.as_os_str().is_empty() {
        true => format!("the store `{}`", node.kind()),
        false => format!("the store `{}` from {}", node.kind(), directory.path.display()),
    };
    async move {
        let timeout = node.config().join_timeout;
        let mut started = node.now();
        let mut step = pin!(step);
        // Each refused attempt to lock wakes the step, so the turn is renamed before the watchdog reports it.
        let mut step = poll_fn(|task| {
            let poll = step.as_mut().poll(task);
            name_turn(&node, if activity.is_waiting_for_lock() { WAITING_FOR_LOCK } else { LOADING });
            poll
        });
        let initial_bytes = activity.bytes();
        let mut bytes_of_retries = 0;
        let mut watch = StallWatch::start(timeout, activity.bytes(), started);
        let mut logged_at = started;
        while !watch.has_stalled(node.now()) {
            extend_join(&node);
            if let Ok(output) = node.with_timeout(POLL.min(timeout / 4), &mut step).await {
                return Ok(output);
            }
            watch.observe(activity.bytes(), node.now());
            if activity.is_unmeasured() {
                watch.restart(node.now());
            }
            if activity.is_waiting_for_lock() {
                // Each retry reads the manifest. Neither those bytes nor the wait count as loading.
                bytes_of_retries = activity.bytes() - initial_bytes;
                started = node.now();
                logged_at = started;
            } else if node.now() - logged_at >= LOG_INTERVAL {
                logged_at = node.now();
                let seconds = (logged_at - started).as_secs();
                let size = format_file_size(activity.bytes() - bytes_of_retries);
                let text =
                    format!("still loading after {seconds} s: processed {size} in all passes over the data");
                log_line(&node, Level::Info, text);
            }
        }
        Err(JoinError::Loading { what, after: timeout })
    }
}
