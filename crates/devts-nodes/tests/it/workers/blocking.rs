//! Workers for blocking code, on real threads. The simulator runs blocking work in no time.

use devts::{Process, Result, Smol};
use devts_fixtures::{SECOND, logs};
use devts_nodes::Services;
use devts_nodes::queue::{Queue, QueueStats};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::time::Duration;

const MOMENT: Duration = Duration::from_millis(20);
/// The number of moments after which a wait fails.
const MAX_MOMENTS: u32 = 2000;

/// Blocks the thread until the condition holds. Returns `false` if it does not.
#[expect(clippy::disallowed_methods, reason = "the tests need code that blocks")]
pub(super) fn block_until(holds: impl Fn() -> bool) -> bool {
    (0..MAX_MOMENTS).any(|_| {
        std::thread::sleep(MOMENT);
        holds()
    })
}

async fn until(services: &Services, queue: &Queue<u64>, holds: impl Fn(&QueueStats) -> bool) -> Result {
    for _ in 0..MAX_MOMENTS {
        if holds(&queue.stats().await?) {
            return Ok(());
        }
        services.store().node().sleep(MOMENT).await;
    }
    panic!("the condition does not hold: {:?}", queue.stats().await?);
}

/// Blocks its callers until it is opened.
#[derive(Default)]
struct Gate {
    is_open: AtomicBool,
    entered: AtomicU32,
}

impl Gate {
    fn pass(&self) {
        self.entered.fetch_add(1, SeqCst);
        assert!(block_until(|| self.is_open.load(SeqCst)));
    }

    fn entered(&self) -> u32 {
        self.entered.load(SeqCst)
    }

    fn open(&self) {
        self.is_open.store(true, SeqCst);
    }
}

async fn run_in_parallel_and_survive_a_panic() -> Result {
    let process = Process::temporary()?;
    let services = Services::start(&process).await?;
    let queue = services.queue::<u64>("parallel").backoff(MOMENT, MOMENT);
    let gate = Arc::<Gate>::default();
    let shared = gate.clone();
    queue.blocking_workers_with(3, move |job, attempt| {
        shared.pass();
        assert!(job > 0 || attempt.number > 1, "bug in user code");
    });
    for job in 0..5 {
        queue.push(job).await?;
    }
    until(&services, &queue, |stats| (gate.entered(), stats.running, stats.ready) == (3, 3, 2)).await?;
    gate.open();
    until(&services, &queue, |stats| (stats.completed, stats.failures) == (5, 1)).await?;
    process.stop().await
}

/// The runtime has one thread, so the store would stall if a call ran on it.
#[tokio::test]
async fn calls_run_beside_the_runtime_on_tokio() -> Result {
    run_in_parallel_and_survive_a_panic().await
}

#[test]
fn calls_run_beside_the_runtime_on_smol() -> Result {
    Smol::global()?.block_on(run_in_parallel_and_survive_a_panic())
}

#[tokio::test]
#[ignore = "slow"]
async fn timed_out_call_fails_its_attempt_and_keeps_its_thread() -> Result {
    logs::capture();
    let process = Process::temporary()?;
    let services = Services::start(&process).await?;
    let queue = services.queue::<u64>("timed").timeout(SECOND).max_attempts(1);
    let gate = Arc::<Gate>::default();
    let shared = gate.clone();
    queue.blocking_workers(1, move |_| shared.pass());
    queue.push(0).await?;
    queue.push(1).await?;
    until(&services, &queue, |stats| stats.dead == 1).await?;
    services.store().node().sleep(2 * SECOND).await;
    // The other job is left to instances that have a thread for it.
    let stats = queue.stats().await?;
    assert_eq!((gate.entered(), stats.failures, stats.ready), (1, 1, 1));
    gate.open();
    until(&services, &queue, |stats| (stats.completed, stats.dead) == (1, 1)).await?;
    assert_eq!(services.queues().dead_jobs("timed", None).await?[0].error, "it exceeded its timeout of 1s");
    process.stop().await?;
    assert!(logs::contain("queue \"timed\": 1 calls of the handler have not returned"));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn job_that_always_hangs_uses_up_its_attempts_and_leaves_threads_for_the_others() -> Result {
    let process = Process::temporary()?;
    let services = Services::start(&process).await?;
    let queue = services.queue::<u64>("poison").timeout(SECOND).backoff(MOMENT, MOMENT).max_attempts(4);
    let gate = Arc::<Gate>::default();
    let shared = gate.clone();
    queue.blocking_workers(4, move |job| {
        if job == 0 {
            shared.pass();
        }
    });
    queue.push(0).await?;
    until(&services, &queue, |stats| (stats.failures, stats.dead) == (4, 1)).await?;
    let dead = services.queues().dead_jobs("poison", None).await?;
    assert!(dead[0].error.contains("an earlier call for this job has not returned"), "{dead:?}");
    queue.push(1).await?;
    until(&services, &queue, |stats| stats.completed == 1).await?;
    assert_eq!(gate.entered(), 2);
    gate.open();
    process.stop().await
}

#[tokio::test]
async fn stop_returns_the_job_of_a_call_that_outlasts_the_grace_period() -> Result {
    let process = Process::temporary()?;
    let services = Services::start(&process).await?;
    let queue = services.queue::<u64>("stopped").grace_period(MOMENT);
    let gate = Arc::<Gate>::default();
    let shared = gate.clone();
    let workers = queue.blocking_workers(1, move |_| shared.pass());
    queue.push(0).await?;
    until(&services, &queue, |_| gate.entered() == 1).await?;
    workers.stop().await;
    until(&services, &queue, |stats| (stats.ready, stats.running, stats.failures) == (1, 0, 0)).await?;
    process.stop().await?;
    gate.open();
    Ok(())
}
