//! Announces that a bound is filling up, before it is reached.

use crate::api::cluster::Cluster;

/// Reports that `used` of a bound's `limit` is in use.
///
/// This sets the series `bound` of the gauge `devts_bound_used_percent`. From 80 % on it also logs a warning,
/// and another at 100 %, each throttled like [`warn_throttled`](super::warn_throttled). `explain` is called
/// only then, and should say what happens at the limit and how to prevent it.
///
/// Call this periodically rather than for each item, and also when the usage has fallen. If several things
/// have the same bound, such as each of many queues, report the fullest one and name it in `explain`.
///
/// # Examples
///
/// ```
/// use devts::Cluster;
/// use devts::toolkit::report_usage;
///
/// fn report_orders(cluster: &Cluster, open: u64) {
///     report_usage(cluster, "open_orders", open, 10_000, || "Further orders will be refused".into());
/// }
/// ```
pub fn report_usage(
    cluster: &Cluster,
    bound: &'static str,
    used: u64,
    limit: u64,
    explain: impl FnOnce() -> String,
) {
    cluster.core.report_usage(bound, used, limit, explain);
}
