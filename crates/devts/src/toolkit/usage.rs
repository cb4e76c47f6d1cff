//! Announces that a bound is filling up, before it is reached.

use crate::api::cluster::Cluster;
use crate::diagnostics::stats::LabeledGauge;
use crate::node_core::Core;
use crate::sync::lock;
use log::Level;

const GAUGE: &str = "devts_bound_used_percent";
const GAUGE_TEXT: &str = "how much of each bound is in use, in percent";
/// The usage from which a bound is logged.
const WARNING_PERCENT: u64 = 80;

/// Reports that `used` of a bound's `limit` is in use.
///
/// This sets the series `bound` of the gauge `devts_bound_used_percent`. From 80 % on it also logs a warning,
/// throttled like [`warn_throttled`](super::warn_throttled). `explain` is called only then, and should say
/// what happens at the limit and how to prevent it.
///
/// Call this periodically rather than for each item, and also when the usage has fallen.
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
    report(&cluster.core, bound, used, limit, explain);
}

pub(crate) fn report(core: &Core, bound: &str, used: u64, limit: u64, explain: impl FnOnce() -> String) {
    let percent = u64::try_from(u128::from(used) * 100 / u128::from(limit.max(1))).unwrap_or(u64::MAX);
    lock(&core.labeled_gauges)
        .entry(GAUGE)
        .or_insert_with(|| LabeledGauge::new(GAUGE, GAUGE_TEXT, "bound"))
        .series
        .insert(bound.into(), percent);
    if percent >= WARNING_PERCENT {
        let text = format!("`{bound}` is at {percent} % of its limit ({used} of {limit}). {}", explain());
        core.log_problem(Level::Warn, "devts::bounds", bound, text);
    }
}
