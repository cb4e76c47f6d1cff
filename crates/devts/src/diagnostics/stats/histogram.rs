//! `Histogram`: counts durations in buckets, which are published as the series of a Prometheus histogram.
//!
//! The `metrics` facade cannot tell an exporter the bounds of a histogram, and an exporter without bounds
//! renders a summary, which has no buckets. So the buckets are gauges until the program opts in.

#[cfg(feature = "metrics")]
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The label of each bucket, and its upper bound.
const BUCKETS: [(&str, Duration); 9] = [
    ("0.00025", Duration::from_micros(250)),
    ("0.001", Duration::from_millis(1)),
    ("0.004", Duration::from_millis(4)),
    ("0.016", Duration::from_millis(16)),
    ("0.064", Duration::from_millis(64)),
    ("0.25", Duration::from_millis(250)),
    ("1", Duration::from_secs(1)),
    ("4", Duration::from_secs(4)),
    ("+Inf", Duration::MAX),
];

/// This is global, like the recorder whose settings it describes.
#[cfg(feature = "metrics")]
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Makes all nodes of this program export their latencies as histograms, and returns the upper bounds of the
/// buckets in seconds.
///
/// Call it before the first node starts, and pass the bounds to the exporter, which would otherwise render
/// summaries. Without this call, the same series, such as `devts_store_fsync_seconds_bucket`, are exported as
/// gauges. Prometheus accepts those, but `promtool check metrics` does not.
///
/// ```ignore
/// use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
///
/// let bounds = devts::stats::enable_histograms();
/// PrometheusBuilder::new().set_buckets_for_metric(Matcher::Prefix("devts_".into()), &bounds)?.install()?;
/// ```
#[cfg(feature = "metrics")]
#[must_use = "the exporter needs the bounds"]
pub fn enable_histograms() -> Vec<f64> {
    IS_ENABLED.store(true, Relaxed);
    BUCKETS[..BUCKETS.len() - 1].iter().map(|(_, bound)| bound.as_secs_f64()).collect()
}

/// The number and the sum of the durations in each bucket.
#[derive(Clone, Debug, Default)]
pub struct Histogram([(u64, Duration); BUCKETS.len()]);

impl Histogram {
    /// Adds a sample.
    pub fn record(&mut self, duration: Duration) {
        let (count, sum) = &mut self.0[BUCKETS.partition_point(|(_, bound)| *bound < duration)];
        *count += 1;
        *sum = sum.saturating_add(duration);
    }

    /// Returns the label of each bucket, and the number of durations up to its bound.
    pub(crate) fn series(&self) -> impl Iterator<Item = (&'static str, u64)> {
        BUCKETS.iter().zip(self.0).scan(0, |total, ((label, _), (count, _))| {
            *total += count;
            Some((*label, *total))
        })
    }
}

#[cfg(feature = "metrics")]
impl Histogram {
    pub(crate) fn is_enabled() -> bool {
        IS_ENABLED.load(Relaxed)
    }

    /// Returns the mean and the number of the durations that each bucket has gained. The mean lies within its
    /// bucket, so recording it that many times reproduces both the buckets and the sum.
    pub(crate) fn samples_since(&self, earlier: &Histogram) -> impl Iterator<Item = (Duration, u64)> {
        self.0.into_iter().zip(earlier.0).filter_map(|((count, sum), (earlier_count, earlier_sum))| {
            let gained = count.saturating_sub(earlier_count);
            let nanos = sum.saturating_sub(earlier_sum).as_nanos().checked_div(gained.into())?;
            Some((Duration::from_nanos(nanos.try_into().unwrap_or(u64::MAX)), gained))
        })
    }
}
