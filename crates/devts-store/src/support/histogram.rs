//! `Histogram`: counts durations in buckets, which are published as the series of a Prometheus histogram.

use devts::Cluster;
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

#[derive(Debug, Default)]
pub(crate) struct Histogram([u64; BUCKETS.len()]);

impl Histogram {
    pub(crate) fn record(&mut self, duration: Duration) {
        self.0[BUCKETS.partition_point(|(_, bound)| *bound < duration)] += 1;
    }

    /// Each series counts the durations up to its bound.
    pub(crate) fn publish(&self, name: &'static str, text: &'static str, node: &Cluster) {
        let series = BUCKETS.iter().zip(self.0).scan(0, |total, ((label, _), count)| {
            *total += count;
            Some((*label, *total))
        });
        node.set_labeled_gauge(name, text, "le", series);
    }
}
