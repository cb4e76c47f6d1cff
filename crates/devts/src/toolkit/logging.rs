//! Logging that never blocks the node.

use crate::api::cluster::Cluster;
use log::Level;
use std::fmt::Display;

/// Logs a line, prefixed with the node's name, without waiting for the logger.
///
/// The macros of the `log` crate call the logger on the current thread. If the logger blocks, for example on
/// a full pipe, the node misses its heartbeats. This function queues the line for another thread instead.
/// The queue holds 1024 lines; further lines are dropped, and a later line reports how many.
///
/// # Examples
///
/// ```
/// use devts::Cluster;
/// use devts::toolkit::log_line;
/// use log::Level;
///
/// fn report_compaction(cluster: &Cluster, removed: usize) {
///     log_line(cluster, Level::Info, module_path!(), format_args!("compacted {removed} entries"));
/// }
/// ```
pub fn log_line(cluster: &Cluster, level: Level, target: &'static str, text: impl Display) {
    cluster.core.log_line(level, target, text);
}

/// Logs a warning that may repeat, at most once an hour for each `target` and `key`.
///
/// The first warning is logged immediately, without blocking, like [`log_line`]. Repetitions are logged at
/// debug level and summarized in one warning an hour, with their count and the latest text.
///
/// A node tracks 256 keys. Further keys share one limit, so keep request ids and similar values out of `key`.
///
/// # Examples
///
/// ```
/// use devts::Cluster;
/// use devts::toolkit::warn_throttled;
///
/// fn reject_order(cluster: &Cluster, order: u64) {
///     warn_throttled(cluster, module_path!(), "queue full", format_args!("rejected order {order}"));
/// }
/// ```
pub fn warn_throttled(cluster: &Cluster, target: &'static str, key: &str, text: impl Display) {
    cluster.core.log_problem(Level::Warn, target, key, text);
}

/// Formats a number of bytes in B, KiB or MiB.
///
/// # Examples
///
/// ```
/// assert_eq!(devts::__private::format_size(1536), "1.5 KiB");
/// ```
pub fn format_size(bytes: usize) -> String {
    crate::diagnostics::stats::bytes(bytes as u64)
}

/// Like [`format_size`], for a size that may not fit in the `usize` of a 32-bit system.
pub fn format_file_size(bytes: u64) -> String {
    crate::diagnostics::stats::bytes(bytes)
}
