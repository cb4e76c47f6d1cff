//! Watches a store that is loading its data. Loading may take any time, as long as it makes progress.

use super::Server;
use crate::support::logging::log_line;
use devts::Cluster;
use devts::errors::JoinError;
use devts::toolkit::{extend_join, format_size};
use log::Level;
use std::pin::pin;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::loading";

const POLL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

impl Server {
    /// Awaits a step of the startup and logs its progress. Fails once the store has processed no data for the
    /// length of the join timeout.
    pub(super) fn watch_loading<F: Future>(
        &self,
        node: &Cluster,
        step: F,
    ) -> impl Future<Output = Result<F::Output, JoinError>> + use<F> {
        let node = node.clone();
        let activity = self.machine.scratch.activity.clone();
        let what = match self.directory.as_os_str().is_empty() {
            true => format!("the store `{}`", node.kind()),
            false => format!("the store `{}` from {}", node.kind(), self.directory.display()),
        };
        async move {
            let timeout = node.config().join_timeout;
            let started = node.now();
            let mut step = pin!(step);
            let mut bytes = activity.bytes();
            let mut progressed_at = started;
            let mut logged_at = started;
            while node.now() - progressed_at < timeout {
                extend_join(&node);
                if let Ok(output) = node.with_timeout(POLL.min(timeout / 4), &mut step).await {
                    return Ok(output);
                }
                if activity.bytes() > bytes {
                    bytes = activity.bytes();
                    progressed_at = node.now();
                }
                if node.now() - logged_at >= LOG_INTERVAL {
                    logged_at = node.now();
                    let seconds = (logged_at - started).as_secs();
                    let size = format_size(bytes as usize);
                    let text = format!(
                        "still loading after {seconds} s: processed {size} in all passes over the data"
                    );
                    log_line(&node, Level::Info, LOG_TARGET, text);
                }
            }
            Err(JoinError::Loading { what, after: timeout })
        }
    }
}
