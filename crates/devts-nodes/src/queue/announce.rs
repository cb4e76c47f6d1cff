//! Announces queues that are filling up, through the log and the gauge of bounds.
//!
//! Only the callers know their capacities, so a node announces the queues that it has pushed to or runs
//! workers for.

use super::capacity::{Amount, Capacity, Content, Usage};
use super::limits::QUEUES;
use super::shared::Shared;
use devts::__private::format_file_size;
use devts::Cluster;
use devts::toolkit::report_usage;
use devts_store::__private::sync::lock;
use std::collections::BTreeMap;

/// Records the setting for a queue that exists, for the next calls of [`all`].
pub(super) fn remember(node: &Cluster, queue: &str, content: Content, capacity: Option<Capacity>) {
    let shared = Shared::of(node);
    lock(&shared.capacities).insert((content, queue.into()), capacity);
}

/// Reports the fullest queue for each kind of content, and the number of queues.
pub(super) fn all(node: &Cluster, usages: &BTreeMap<&str, Usage>) {
    let shared = Shared::of(node);
    let mut capacities = lock(&shared.capacities);
    capacities.retain(|(_, queue), _| usages.contains_key(queue.as_str()));
    for content in [Content::Unfinished, Content::Dead] {
        let fills = capacities.iter().filter(|((held, _), _)| *held == content);
        let fills =
            fills.map(|((_, queue), capacity)| Fill::new(queue, content, *capacity, usages[&**queue]));
        let empty = Fill::new("", content, None, Usage::default());
        fills.max_by_key(Fill::percent).unwrap_or(empty).report(node);
    }
    let in_use = usages.values().filter(|usage| usage.unfinished.jobs + usage.dead.jobs > 0).count();
    report_usage(node, "job_queues", in_use as u64, QUEUES, || {
        "At the limit, no further queue can be created. Use few queues, and a `concurrency_key` per tenant"
            .into()
    });
}

/// How full one queue is.
pub(super) struct Fill<'a> {
    queue: &'a str,
    content: Content,
    capacity: Capacity,
    amount: Amount,
}

impl<'a> Fill<'a> {
    pub(super) fn new(queue: &'a str, content: Content, setting: Option<Capacity>, usage: Usage) -> Fill<'a> {
        let (capacity, amount) = match content {
            Content::Unfinished => (usage.available(setting), usage.unfinished),
            Content::Dead => (usage.capacity(setting).beside_others(usage.dead), usage.dead),
        };
        Fill { queue, content, capacity, amount }
    }

    fn percent(&self) -> u64 {
        self.capacity.percent(self.amount)
    }

    pub(super) fn report(&self, node: &Cluster) {
        let Fill { queue, content, capacity, amount } = self;
        let (bound, noun, advice) = match content {
            Content::Unfinished => (
                "job_queue",
                "unfinished jobs",
                "At the limit its pushes fail. Add workers, or raise its `capacity`",
            ),
            Content::Dead => (
                "job_queue_dead_letters",
                "dead letters",
                "At the limit the oldest are removed. Retry or delete them with `devts queue`",
            ),
        };
        let (used, limit) = match amount.jobs * 100 / capacity.jobs.max(1) == self.percent() {
            true => (amount.jobs, capacity.jobs),
            false => (amount.bytes, capacity.bytes),
        };
        report_usage(node, bound, used, limit, || {
            let size = format_file_size(amount.bytes);
            format!("Queue {queue:?} holds {} {noun}, which count as {size}. {advice}", amount.jobs)
        });
    }
}
