//! The counters and gauges of a node, from which the driver assembles its stats.

use super::{Core, usage};
use crate::diagnostics::stats::histogram::Histogram;
use crate::diagnostics::stats::{CustomCounter, Gauge, LabeledGauge, NodeCounters};
use crate::sync::lock;
use devts_proto::sorted::SortedMap;
use std::sync::{Mutex, MutexGuard};

#[derive(Debug)]
pub(crate) struct Metrics {
    counted: Mutex<NodeCounters>,
    /// The gauges that the user's node has set, by name.
    pub(crate) gauges: Mutex<SortedMap<&'static str, Gauge>>,
    pub(crate) labeled_gauges: Mutex<SortedMap<&'static str, LabeledGauge>>,
    /// The histograms, by the name of the labeled gauge that has their buckets.
    pub(crate) histograms: Mutex<SortedMap<&'static str, Histogram>>,
    /// The usage of each bound.
    pub(crate) bounds: Mutex<LabeledGauge>,
    pub(crate) custom_counters: Mutex<SortedMap<&'static str, CustomCounter>>,
}

impl Metrics {
    pub(super) fn new() -> Metrics {
        Metrics {
            counted: Mutex::default(),
            gauges: Mutex::default(),
            labeled_gauges: Mutex::default(),
            histograms: Mutex::default(),
            bounds: Mutex::new(usage::gauge()),
            custom_counters: Mutex::default(),
        }
    }
}

impl Core {
    /// Locks the node's cumulative counters.
    pub(crate) fn counted(&self) -> MutexGuard<'_, NodeCounters> {
        lock(&self.metrics.counted)
    }
}
