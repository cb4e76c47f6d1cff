//! Publishes a node's counters and gauges through the `metrics` facade. The application's recorder exports
//! them.
//!
//! The metrics reference in the manual lists the same metrics, and must be kept in sync.

use super::Driver;
use crate::diagnostics::stats::histogram::Histogram;
use crate::diagnostics::stats::{
    CustomCounter, Gauge, LabeledGauge, NodeCounters, PeerStats, Queue, Stats, Unit, Way,
};
use crate::members::views::View;
use crate::node_core::Core;
use crate::sync::lock;
use devts_proto::Instant;
use devts_proto::claim::GUEST;
use metrics::Label;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The publishing interval. It needs no timer, because the driver wakes at least once per second.
const INTERVAL: Duration = Duration::from_secs(5);

/// A list of metrics, each as name, description and accessor.
type Table<T, V> = &'static [(&'static str, &'static str, fn(&T) -> V)];

const COUNTERS: Table<NodeCounters, u64> = &[
    ("devts_events_emitted_total", "events that this node emitted", |all| all.engine.events_emitted),
    ("devts_events_delivered_total", "events of others that this node received", |all| {
        all.engine.events_delivered
    }),
    ("devts_events_missed_total", "events reported as gaps", |all| all.missed),
    ("devts_events_evicted_total", "events that a full history dropped before all members had them", |all| {
        all.engine.events_evicted
    }),
    ("devts_events_undecodable_total", "events that could not be decoded", |all| all.undecodable),
    ("devts_events_unknown_total", "events without a handler", |all| all.unknown),
    ("devts_calls_sent_total", "sends, requests and channel openings to other nodes", |all| {
        all.engine.calls_sent
    }),
    ("devts_calls_delivered_total", "sends, requests and channel openings of other nodes", |all| {
        all.engine.calls_delivered
    }),
    ("devts_calls_undeliverable_total", "calls that could not be delivered", |all| {
        all.engine.calls_undeliverable
    }),
    ("devts_requests_busy_total", "requests that this node answered with `Busy`", |all| {
        all.engine.requests_busy + all.overloaded
    }),
    ("devts_requests_overloaded_total", "requests that this node refused because it was overloaded", |all| {
        all.overloaded
    }),
    (
        "devts_requests_expired_total",
        "requests that timed out or were cancelled before their turn came",
        |all| all.expired,
    ),
    (
        "devts_quorum_misses_total",
        "requests of a successful `request_quorum` that missed their node",
        |all| all.quorum_misses,
    ),
    ("devts_deadlocks_total", "deadlocks between handlers", |all| all.engine.deadlocks),
    ("devts_turns_slow_total", "turns that took a second or more", |all| all.slow_turns),
    ("devts_turns_failed_total", "turns whose handler returned an error", |all| all.failed),
    ("devts_turns_panicked_total", "turns that panicked", |all| all.panicked),
    ("devts_members_suspected_total", "members that became suspected", |all| all.engine.suspected),
    ("devts_members_failed_total", "members that failed", |all| all.engine.failed),
    ("devts_members_rejoined_total", "failed members that returned as the same process", |all| {
        all.engine.rejoined
    }),
    ("devts_members_excluded_total", "members for which emitters no longer waited", |all| all.engine.slow),
    ("devts_suspicions_refuted_total", "suspicions that this node refuted", |all| all.engine.refuted),
    ("devts_links_opened_total", "links whose handshake was completed", |all| all.engine.links_up),
    ("devts_links_refused_total", "links refused by either end, for example by the cluster's name", |all| {
        all.engine.refused
    }),
    (
        "devts_links_untrusted_total",
        "connections to or from nodes with another cluster key, no valid certificate, or no security",
        |all| all.untrusted,
    ),
    ("devts_links_misbehaved_total", "links closed because the peer broke the protocol", |all| {
        all.engine.misbehaved
    }),
    ("devts_handshake_timeouts_total", "connections without a handshake in time", |all| {
        all.engine.handshake_timeouts
    }),
    ("devts_relayed_bytes_total", "bytes that this node relayed between others", |all| {
        all.engine.bytes_relayed
    }),
    ("devts_connections_refused_total", "connections closed at once because of a limit", |all| {
        all.connections_refused
    }),
    ("devts_dials_total", "completed dials of seed addresses and members", |all| all.dials),
    ("devts_dials_failed_total", "dials that ended without a connection", |all| all.dials_failed),
];

const READY: (&str, &str) = ("devts_ready", "1 while this node can serve requests");
const HEALTH: (&str, &str) =
    ("devts_health", "state of this node's turns and journal: 0 if well, 2 if behind, 3 if failed");

const GAUGES: Table<(Stats, View), u64> = &[
    ("devts_members", "members in this node's view, itself included, guests not", |(_, view)| {
        view.iter().filter(|member| member.kind != GUEST).count() as u64
    }),
    (
        "devts_instances",
        "instances in this node's view, including its own: the nodes of a process count once",
        |(_, view)| view.instances().len() as u64,
    ),
    ("devts_members_suspected", "members that this node suspects now", |(stats, _)| {
        members(stats, |peer| peer.is_suspected)
    }),
    ("devts_members_excluded", "members for which emitters do not wait now", |(stats, _)| {
        members(stats, |peer| peer.is_slow)
    }),
    ("devts_members_relayed", "members that this node reaches only through others", |(stats, _)| {
        members(stats, |peer| matches!(peer.way, Way::Through(_)))
    }),
    ("devts_lag_events", "events of this node that its slowest peer lacks", |(stats, _)| {
        stats.peers.iter().filter_map(|peer| peer.lag).map(|lag| lag.events).max().unwrap_or(0)
    }),
    ("devts_snapshot_awaited", "1 while handlers wait for a snapshot", |(stats, _)| {
        u64::from(stats.snapshot.is_some())
    }),
];

/// Counters with an additional `queue` label.
const QUEUE_COUNTERS: Table<Queue, u64> = &[
    ("devts_queue_refused_total", "callers that got an error because the queue was full", |queue| {
        queue.refused
    }),
    ("devts_queue_dropped_total", "messages that the full queue dropped", |queue| queue.dropped),
];

/// Gauges with an additional `queue` label. An accessor returns `None` for a queue with a different unit.
const QUEUE_GAUGES: Table<Queue, Option<f64>> = &[
    ("devts_queue_bytes", "content of a queue that is measured in bytes", |queue| held(queue, Unit::Bytes)),
    ("devts_queue_items", "content of a queue that is measured in items", |queue| held(queue, Unit::Items)),
    (
        "devts_queue_fill_ratio",
        "content of the fullest queue of this name, as a part of its bound",
        |queue| Some(queue.bound.map_or(0.0, |bound| queue.fullest as f64 / bound.max(1) as f64)),
    ),
];

fn held(queue: &Queue, unit: Unit) -> Option<f64> {
    (queue.unit == unit).then_some(queue.held as f64)
}

/// Counts the members that match a predicate.
fn members(stats: &Stats, is_true: fn(&PeerStats) -> bool) -> u64 {
    stats.peers.iter().filter(|peer| peer.is_member && is_true(peer)).count() as u64
}

/// A metric name, and the label that it may have beside those of the node.
type Series = (&'static str, Option<Label>);

/// The metrics that this node has published. Its gauges are reset to 0 when it stops.
#[derive(Default)]
pub(super) struct Metrics {
    /// The labels `node` and `kind`. Empty until the first publication.
    node_labels: Vec<Label>,
    next: Instant,
    /// The last published values. Only increments are published, so that the counters stay monotonic when a
    /// node restarts within the same process.
    counters: BTreeMap<Series, u64>,
    histograms: BTreeMap<&'static str, Histogram>,
    gauges: BTreeSet<Series>,
}

impl Driver {
    /// Publishes all metrics periodically, and once more at shutdown. A node that has failed to join
    /// publishes nothing, because recorders never drop a series and its metrics would stay forever.
    pub(super) fn publish_metrics(&mut self, now: Instant) {
        if self.core.joining.has_joined.load(Relaxed) && (now >= self.metrics.next || self.is_done()) {
            self.metrics.next = now + INTERVAL;
            let figures = (self.stats(now), self.core.views.view());
            if self.metrics.node_labels.is_empty() {
                self.metrics.node_labels = self.node_labels();
                describe();
            }
            self.metrics.publish(&self.core, &figures);
            self.metrics.set((HEALTH.0, None), self.diagnosis().level().into());
        }
    }

    /// A random id in a label would create new time series at each start, so a `Process` replaces it.
    fn node_labels(&self) -> Vec<Label> {
        let node = match self.links.port() {
            Some(port) => port.stable_name().to_owned(),
            None => self.core.node.to_string(),
        };
        vec![Label::new("node", node), Label::new("kind", self.core.kind.clone())]
    }
}

impl Metrics {
    fn publish(&mut self, core: &Core, figures: &(Stats, View)) {
        let (stats, _) = figures;
        self.set((READY.0, None), f64::from(u8::from(core.not_ready().is_none())));
        COUNTERS.iter().for_each(|(name, _, value)| self.count((name, None), value(&stats.counted)));
        GAUGES.iter().for_each(|(name, _, value)| self.set((name, None), value(figures) as f64));
        for Gauge { name, text, value } in &stats.gauges {
            if !self.gauges.contains(&(*name, None)) {
                metrics::describe_gauge!(*name, *text);
            }
            self.set((name, None), *value as f64);
        }
        for CustomCounter { name, text, value } in &stats.custom_counters {
            if !self.counters.contains_key(&(*name, None)) {
                metrics::describe_counter!(*name, *text);
            }
            self.count((name, None), *value);
        }
        for LabeledGauge { name, text, label, series, .. } in &stats.labeled_gauges {
            let histogram = lock(&core.metrics.histograms).get(name).cloned();
            if let Some(histogram) = histogram.filter(|_| Histogram::is_enabled()) {
                self.record(name, text, histogram);
                continue;
            }
            metrics::describe_gauge!(*name, *text);
            for (label_value, value) in series {
                self.set((name, Some(Label::new(*label, label_value.clone()))), *value as f64);
            }
        }
        for queue in &stats.queues {
            let label = || Some(Label::new("queue", queue.name));
            QUEUE_COUNTERS.iter().for_each(|(name, _, value)| self.count((name, label()), value(queue)));
            let gauges = QUEUE_GAUGES.iter().filter_map(|(name, _, value)| Some((*name, value(queue)?)));
            gauges.for_each(|(name, value)| self.set((name, label()), value));
        }
    }

    fn count(&mut self, series: Series, value: u64) {
        let counter = metrics::counter!(series.0, self.labels(&series));
        let before = self.counters.insert(series, value).unwrap_or(0);
        counter.increment(value.saturating_sub(before));
    }

    /// Records the new samples of a histogram. The exporter appends `_bucket` to the name again.
    fn record(&mut self, name: &'static str, text: &'static str, histogram: Histogram) {
        let family = name.trim_end_matches("_bucket");
        metrics::describe_histogram!(family, text);
        let exported = metrics::histogram!(family, self.node_labels.clone());
        let published = self.histograms.entry(name).or_default();
        for (mean, count) in histogram.samples_since(published) {
            exported.record_many(mean, count as usize);
        }
        *published = histogram;
    }

    fn set(&mut self, series: Series, value: f64) {
        metrics::gauge!(series.0, self.labels(&series)).set(value);
        self.gauges.insert(series);
    }

    fn labels(&self, (_, label): &Series) -> Vec<Label> {
        self.node_labels.iter().chain(label).cloned().collect()
    }
}

impl Drop for Metrics {
    fn drop(&mut self) {
        std::mem::take(&mut self.gauges).into_iter().for_each(|series| self.set(series, 0.0));
    }
}

fn describe() {
    metrics::describe_gauge!(READY.0, READY.1);
    metrics::describe_gauge!(HEALTH.0, HEALTH.1);
    let described = |(name, text): (&'static str, &'static str)| metrics::describe_counter!(name, text);
    COUNTERS.iter().map(|metric| (metric.0, metric.1)).for_each(described);
    QUEUE_COUNTERS.iter().map(|metric| (metric.0, metric.1)).for_each(described);
    let described = |(name, text): (&'static str, &'static str)| metrics::describe_gauge!(name, text);
    GAUGES.iter().map(|metric| (metric.0, metric.1)).for_each(described);
    QUEUE_GAUGES.iter().map(|metric| (metric.0, metric.1)).for_each(described);
}
