//! Gauges that have one series for each value of a label.

use std::collections::BTreeMap;

/// A custom metric that a node has set with [`crate::Cluster::set_labeled_gauge`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LabeledGauge {
    /// The metric name.
    pub name: &'static str,
    /// The description of the metric.
    pub text: &'static str,
    /// The name of the label.
    pub label: &'static str,
    /// The most recent value of each series, by the value of its label.
    pub series: BTreeMap<String, u64>,
    /// How many series the most recent update omitted, because the gauge had reached its limit.
    pub omitted: u64,
}

impl LabeledGauge {
    /// Recorders never drop a series, so this limit covers all series that the gauge has ever had.
    pub(crate) const MAX_SERIES: usize = 256;

    pub(crate) fn new(name: &'static str, text: &'static str, label: &'static str) -> LabeledGauge {
        LabeledGauge { name, text, label, series: BTreeMap::new(), omitted: 0 }
    }

    /// Sets one series, unless it is new and the gauge has reached its limit.
    pub(crate) fn set(&mut self, label_value: &str, value: u64) {
        if let Some(current) = self.series.get_mut(label_value) {
            *current = value;
        } else if self.series.len() < Self::MAX_SERIES {
            self.series.insert(label_value.to_owned(), value);
        }
    }

    /// Sets the given series, and all others to 0.
    pub(crate) fn update(&mut self, series: BTreeMap<String, u64>) {
        self.series.values_mut().for_each(|value| *value = 0);
        self.omitted = 0;
        for (label_value, value) in series {
            if self.series.len() < Self::MAX_SERIES || self.series.contains_key(&label_value) {
                self.series.insert(label_value, value);
            } else {
                self.omitted += 1;
            }
        }
    }
}
