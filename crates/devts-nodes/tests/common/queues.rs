//! Three simulated instances with job queues.

use devts::sim::{Run, Sim, seeds};
use devts::{Cluster, Result};
use devts_fixtures::SECOND;
use devts_fixtures::store::workload::completes_within;
use devts_nodes::queue::{Queue, QueueStats, Queues, QueuesHandle};
use devts_nodes::store::{Store, status};

pub(crate) type Instances = Run<Store<Queues>>;

pub(crate) fn three(sim: &mut Sim<Store<Queues>>) {
    sim.processes(3, async |process, _| {
        Ok(process.join(Store::on(process.disk("store")?).machine::<Queues>()))
    });
}

/// Runs `work` on three instances, with only the faults that it injects itself.
pub(crate) fn scenario<W>(seconds: u64, work: impl Fn(Instances) -> W + Copy + Send + Sync + 'static)
where
    W: Future<Output = Result> + Send + 'static,
{
    seeds(1).check(|sim: &mut Sim<Store<Queues>>| {
        three(sim);
        sim.allow_panics();
        completes_within(sim, seconds, work);
    });
}

pub(crate) fn queues(run: &Instances, at: usize) -> QueuesHandle {
    QueuesHandle::from(run.node(at).expect("the instance is running"))
}

pub(crate) fn jobs(run: &Instances, at: usize) -> Queue<u64> {
    queues(run, at).queue("jobs")
}

pub(crate) fn node(run: &Instances, at: usize) -> Cluster {
    (*run.node(at).expect("the instance is running")).clone()
}

/// Waits until the queue has only dead letters left.
pub(crate) async fn drained(run: &Instances) -> QueueStats {
    loop {
        if let Some(node) = run.pick()
            && let Ok(stats) = QueuesHandle::from(node).queue::<u64>("jobs").stats().await
            && stats.unfinished() == 0
        {
            return stats;
        }
        run.sleep(SECOND / 2).await;
    }
}

pub(crate) async fn log_length(run: &Instances) -> u64 {
    let statuses = status(&node(run, 0)).await;
    statuses.into_iter().map(|(_, status)| status.unwrap().applied).max().unwrap()
}
