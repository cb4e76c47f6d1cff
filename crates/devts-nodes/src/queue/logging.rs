//! Warnings about a queue.

use devts::Cluster;
use devts::toolkit::warn_throttled;
use devts_store::__private::escape_controls;
use std::fmt::Display;

/// Logs a warning that names its queue. It is throttled separately for each queue and `topic`, so that one
/// problem does not hide another.
pub(super) fn warn(node: &Cluster, target: &'static str, queue: &str, topic: &str, text: impl Display) {
    let escaped = escape_controls(&text.to_string());
    warn_throttled(node, target, &format!("{topic} {queue}"), format_args!("queue {queue:?}: {escaped}"));
}
