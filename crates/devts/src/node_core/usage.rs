//! Announces that a bound is filling up, with a gauge and a warning.

use super::Core;
use crate::diagnostics::stats::LabeledGauge;
use crate::sync::lock;
use log::Level;

/// The usage from which a bound is logged.
const WARNING_PERCENT: u64 = 80;

/// Returns the gauge that has one series for each bound of a node.
pub(super) fn gauge() -> LabeledGauge {
    LabeledGauge::new("devts_bound_used_percent", "how much of each bound is in use, in percent", "bound")
}

impl Core {
    /// See [`report_usage`](crate::toolkit::report_usage).
    pub(crate) fn report_usage(&self, bound: &str, used: u64, limit: u64, explain: impl FnOnce() -> String) {
        let percent = u64::try_from(u128::from(used) * 100 / u128::from(limit.max(1))).unwrap_or(u64::MAX);
        lock(&self.metrics.bounds).set(bound, percent);
        if percent >= WARNING_PERCENT {
            let text = format!("`{bound}` is at {percent} % of its limit ({used} of {limit}). {}", explain());
            // The first warning must not suppress the news that the limit has been reached.
            let kind = if percent < 100 { bound.to_owned() } else { format!("{bound} reached") };
            self.log_problem(Level::Warn, "devts::bounds", &kind, text);
        }
    }
}
