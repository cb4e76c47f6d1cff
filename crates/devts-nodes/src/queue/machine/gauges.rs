//! The gauges of the job queues: totals for the whole store, and a series for each queue.
//!
//! The two have different names, because a query that sums a gauge would otherwise count each job twice.

use crate::queue::report::QueueStats;
use crate::queue::shared::Shared;
use devts::Cluster;
use devts_store::__private::sync::lock;

struct Gauge {
    /// The names of the total and of the series for each queue.
    names: [&'static str; 2],
    text: &'static str,
    value: fn(&QueueStats) -> u64,
    /// Combines the values of the queues into the total.
    combine: fn(u64, u64) -> u64,
}

const GAUGES: [Gauge; 10] = [
    Gauge {
        names: ["devts_jobs_ready", "devts_job_queue_ready"],
        text: "jobs that are due and wait for a worker",
        value: |queue| queue.ready,
        combine: u64::saturating_add,
    },
    Gauge {
        names: ["devts_jobs_delayed", "devts_job_queue_delayed"],
        text: "jobs that wait for their delay or for a retry",
        value: |queue| queue.delayed,
        combine: u64::saturating_add,
    },
    Gauge {
        names: ["devts_jobs_running", "devts_job_queue_running"],
        text: "jobs that a worker has claimed",
        value: |queue| queue.running,
        combine: u64::saturating_add,
    },
    Gauge {
        names: ["devts_jobs_dead", "devts_job_queue_dead"],
        text: "dead letters",
        value: |queue| queue.dead,
        combine: u64::saturating_add,
    },
    Gauge {
        names: ["devts_jobs_dead_removed", "devts_job_queue_dead_removed"],
        text: "dead letters that were removed because of their age or number",
        value: |queue| queue.dead_removed,
        combine: u64::saturating_add,
    },
    Gauge {
        names: ["devts_jobs_completed", "devts_job_queue_completed"],
        text: "jobs that have completed",
        value: |queue| queue.completed,
        combine: u64::saturating_add,
    },
    Gauge {
        names: ["devts_jobs_failures", "devts_job_queue_failures"],
        text: "attempts that did not complete",
        value: |queue| queue.failures,
        combine: u64::saturating_add,
    },
    Gauge {
        names: ["devts_jobs_bytes", "devts_job_queue_bytes"],
        text: "size of all jobs, as it counts towards the limit",
        value: |queue| queue.bytes,
        combine: u64::saturating_add,
    },
    Gauge {
        names: ["devts_jobs_age_seconds", "devts_job_queue_age_seconds"],
        text: "how long the oldest ready job has been due",
        value: |queue| queue.age.as_secs(),
        combine: u64::max,
    },
    Gauge {
        names: ["devts_jobs_running_age_seconds", "devts_job_queue_running_age_seconds"],
        text: "how long the oldest running job has been running",
        value: |queue| queue.running_age.as_secs(),
        combine: u64::max,
    },
];

/// Sets the gauges that have changed. Setting one copies the names of all queues, and comparing is far
/// cheaper.
pub(super) fn publish(node: &Cluster, queues: Vec<QueueStats>) {
    let shared = Shared::of(node);
    let mut published = lock(&shared.published);
    for Gauge { names: [total, per_queue], text, value, combine } in GAUGES {
        if published.as_ref().is_none_or(|before| series(before, value).ne(series(&queues, value))) {
            node.set_gauge(total, text, queues.iter().map(value).fold(0, combine));
            node.set_labeled_gauge(per_queue, text, "queue", series(&queues, value));
        }
    }
    *published = Some(queues);
}

fn series(queues: &[QueueStats], value: fn(&QueueStats) -> u64) -> impl Iterator<Item = (&str, u64)> {
    queues.iter().map(move |queue| (queue.name.as_str(), value(queue)))
}
