//! Tests of the job queue in simulated clusters.

use crate::queues::{Instances, drained, jobs, log_length, node, queues, scenario, three};
use devts::sim::{Fault, Faults, MachineId, Shared, Sim, seeds};
use devts::{Cluster, Error, Result};
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::workload::completes_within;
use devts_fixtures::{SECOND, wait_while};
use devts_nodes::queue::{QueueError, Queues, QueuesHandle, Selection};
use devts_nodes::store::{Store, StoreError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

const DAY_MILLIS: i64 = 24 * 3600 * 1000;

/// The instance and the job of each run, in order.
type Runs = Shared<Vec<(usize, u64)>>;

/// Starts workers for which a job is the number of seconds that it takes.
fn sleepers(run: &Instances, at: usize, concurrency: usize, started: &Runs) {
    let node = node(run, at);
    let started = started.clone();
    jobs(run, at).workers(concurrency, async move |seconds| {
        started.with(|started| started.push((at, seconds)));
        node.sleep(Duration::from_secs(seconds)).await;
    });
}

async fn until(run: &Instances, mut holds: impl FnMut() -> bool) {
    wait_while(run.cluster().world(), SECOND / 20, || !holds()).await;
}

/// Calls `start` for each process of each instance, as its `main` would.
fn in_each_process(run: &Instances, start: impl Fn(usize) + Send + 'static) {
    let watched = run.clone();
    run.spawn(async move {
        let mut known = BTreeSet::new();
        while !watched.is_over() || watched.down() > 0 {
            watched.sleep(SECOND / 10).await;
            for at in 0..watched.len() {
                let life = watched.node(at).and_then(|node| Some(node.view().member(node.id())?.life()));
                if life.is_some_and(|life| known.insert(life)) {
                    start(at);
                }
            }
        }
        Ok(())
    });
}

#[derive(Clone, Debug, Default)]
struct Ledger {
    acknowledged: BTreeSet<u64>,
    refused: BTreeSet<u64>,
    /// With repetitions.
    completed: Vec<u64>,
}

/// Pushes jobs through random instances until the faults end, and waits until they have run. Every fifth job
/// fails once.
async fn push_and_drain(run: Instances, ledger: Shared<Ledger>) -> Result {
    let instances = run.clone();
    let recorded = ledger.clone();
    in_each_process(&run, move |at| {
        let node = node(&instances, at);
        let ledger = recorded.clone();
        // Without backoff, because the faults can move a majority of the clocks.
        let jobs = jobs(&instances, at).backoff(Duration::ZERO, Duration::ZERO);
        jobs.workers_with(3, async move |job, attempt| {
            node.sleep(Duration::from_millis(job * 397 % 3000)).await;
            if job % 5 == 0 && attempt.number == 1 {
                return Err("the first attempt fails");
            }
            ledger.with(|ledger| ledger.completed.push(job));
            Ok(())
        });
    });
    for job in (0..).take_while(|_| !run.is_over()) {
        run.sleep(Duration::from_millis(run.below(600))).await;
        let Some(node) = run.pick() else { continue };
        match QueuesHandle::from(node).queue("jobs").push(job).await {
            Ok(_) => _ = ledger.with(|ledger| ledger.acknowledged.insert(job)),
            Err(error) if error.may_be_queued() => {}
            Err(_) => _ = ledger.with(|ledger| ledger.refused.insert(job)),
        }
    }
    // A job that has lost two workers is delayed, so the time of the store must advance.
    until(&run, || run.down() == 0).await;
    for at in 0..run.len() {
        run.apply(&Fault::WallJump { node: MachineId(at), by_ms: 30 * DAY_MILLIS })?;
    }
    if drained(&run).await.dead > 0 {
        let dead = queues(&run, 0).dead_jobs("jobs", None).await?;
        assert!(dead.iter().all(|job| job.attempts >= 5), "only five lost workers explain this: {dead:?}");
        queues(&run, 0).retry_dead("jobs", Selection::All).await?;
        drained(&run).await;
    }
    Ok(())
}

fn checked(sim: &mut Sim<Store<Queues>>) -> Shared<Ledger> {
    three(sim);
    let ledger = Shared::<Ledger>::default();
    let recorded = ledger.clone();
    sim.workload(move |run| push_and_drain(run, recorded));
    let seen = ledger.clone();
    sim.eventually("every acknowledged job has completed, and no refused one", Duration::ZERO, move || {
        let Ledger { acknowledged, refused, completed } = seen.get();
        let lost = acknowledged.iter().find(|job| !completed.contains(job));
        match (lost, refused.iter().find(|job| completed.contains(job))) {
            (None, None) => Ok(()),
            (lost, refused) => Err(format!("lost: {lost:?}, run although refused: {refused:?}")),
        }
    });
    ledger
}

#[test]
#[ignore = "slow"]
fn acknowledged_jobs_run_at_least_once_under_all_faults() {
    let ledgers = Shared::<Vec<Shared<Ledger>>>::default();
    seeds(2).check(|sim: &mut Sim<Store<Queues>>| {
        let ledger = checked(sim);
        sim.faults(Faults::all().clocks(true).every(4 * SECOND));
        sim.lasting(30 * SECOND);
        must_recover(sim);
        ledgers.with(|ledgers| ledgers.push(ledger));
    });
    let acknowledged: usize = ledgers.get().iter().map(|ledger| ledger.get().acknowledged.len()).sum();
    assert!(acknowledged > 10, "too little coverage: only {acknowledged} jobs");
}

#[test]
#[ignore = "slow"]
fn rolling_restart_runs_every_job_exactly_once() {
    seeds(1).check(|sim: &mut Sim<Store<Queues>>| {
        let ledger = checked(sim);
        sim.faults(Faults::none());
        sim.lasting(20 * SECOND);
        sim.workload(async |run: Instances| {
            for at in 0..run.len() {
                run.sleep(3 * SECOND).await;
                run.process(at).expect("the instance is running").stop().await?;
                run.start(at);
            }
            Ok(())
        });
        sim.eventually("no job has completed twice", Duration::ZERO, move || {
            let completed = ledger.get().completed;
            completed.len() > 20 && BTreeSet::from_iter(&completed).len() == completed.len()
        });
    });
}

#[test]
#[ignore = "slow"]
fn jobs_of_a_killed_or_isolated_worker_run_elsewhere() {
    for fault in [Fault::kill(MachineId(0)), Fault::isolate(MachineId(0), 3)] {
        seeds(1).check(|sim: &mut Sim<Store<Queues>>| {
            three(sim);
            let fault = fault.clone();
            completes_within(sim, 20, async move |run: Instances| {
                let started = Runs::default();
                sleepers(&run, 0, 1, &started);
                jobs(&run, 1).push(3600).await?;
                until(&run, || started.get().len() == 1).await;
                sleepers(&run, 1, 1, &started);
                run.apply(&fault)?;
                run.sleep(15 * SECOND).await;
                assert_eq!(started.get(), [(0, 3600), (1, 3600)]);
                Ok(())
            });
        });
    }
}

#[test]
#[ignore = "slow"]
fn long_job_keeps_its_claim_through_clock_jumps_and_a_loss_of_quorum() {
    scenario(45, async |run| {
        let started = Runs::default();
        (0..3).for_each(|at| sleepers(&run, at, 1, &started));
        jobs(&run, 0).push(45).await?;
        for at in 0..3 {
            run.sleep(SECOND).await;
            run.apply(&Fault::WallJump { node: MachineId(at), by_ms: DAY_MILLIS })?;
        }
        (0..3).try_for_each(|at| run.apply(&Fault::isolate(MachineId(at), 3)))?;
        run.sleep(15 * SECOND).await;
        assert_eq!(jobs(&run, 0).push(1).await, Err(QueueError::Store(StoreError::NoMajority)));
        run.apply(&Fault::Heal)?;
        assert_eq!(drained(&run).await.failures, 0);
        assert_eq!(started.get().len(), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn delayed_job_ignores_one_wrong_clock_and_idle_workers_write_nothing() {
    scenario(25, async |run| {
        let started = Runs::default();
        run.apply(&Fault::WallJump { node: MachineId(0), by_ms: DAY_MILLIS })?;
        (0..3).for_each(|at| sleepers(&run, at, 1, &started));
        run.sleep(5 * SECOND).await;
        let first = jobs(&run, 0).push(0).delay(10 * SECOND).dedup_key("report").await?;
        let second = jobs(&run, 1).push(1).dedup_key("report").await?;
        assert_eq!((first.is_duplicate, second.is_duplicate, second.id), (false, true, first.id));
        let length = log_length(&run).await;
        run.sleep(9 * SECOND).await;
        assert_eq!((started.get().len(), log_length(&run).await), (0, length));
        run.sleep(2 * SECOND).await;
        assert_eq!(started.get().len(), 1);
        let length = log_length(&run).await;
        run.sleep(5 * SECOND).await;
        assert_eq!(log_length(&run).await, length);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn worker_respects_its_concurrency_and_batches_its_commands() {
    scenario(8, async |run| {
        let started = Runs::default();
        let queue = jobs(&run, 0);
        futures_util::future::try_join_all((0..100).map(|_| queue.push(2).into_future())).await?;
        let length = log_length(&run).await;
        sleepers(&run, 1, 50, &started);
        run.sleep(SECOND).await;
        assert_eq!(started.get().len(), 50);
        assert_eq!(drained(&run).await.completed, 100);
        let commands = log_length(&run).await - length;
        assert!(commands < 25, "100 jobs took {commands} commands");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn graceful_stop_finishes_running_jobs_and_returns_those_that_outlast_it() {
    scenario(30, async |run| {
        let started = Runs::default();
        for seconds in [5, 3600, 0] {
            jobs(&run, 1).push(seconds).await?;
        }
        sleepers(&run, 0, 2, &started);
        until(&run, || started.get().len() == 2).await;
        run.process(0).expect("the instance is running").stop().await?;
        let stats = jobs(&run, 1).stats().await?;
        assert_eq!((stats.completed, stats.ready, stats.running, stats.failures), (1, 2, 0, 0));
        assert_eq!(started.get().len(), 2);

        let workers = jobs(&run, 1).grace_period(SECOND).workers(1, async |_| pending::<()>().await);
        run.sleep(SECOND).await;
        assert_eq!(jobs(&run, 1).stats().await?.running, 1);
        workers.stop().await;
        assert_eq!(jobs(&run, 1).stats().await?.ready, 2);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn stop_of_all_instances_at_once_records_the_running_job() {
    scenario(25, async |run| {
        let started = Runs::default();
        (0..3).for_each(|at| sleepers(&run, at, 1, &started));
        jobs(&run, 0).push(6).await?;
        until(&run, || started.get().len() == 1).await;
        let stop = async |at| run.process(at).expect("the instance is running").stop().await;
        let begun = run.now();
        futures_util::future::try_join_all((0..3).map(stop)).await?;
        assert!(run.now() - begun < 15 * SECOND, "the stop waited for the whole grace period");
        (0..3).for_each(|at| run.start(at));
        until(&run, || run.down() == 0).await;
        let stats = jobs(&run, 0).stats().await?;
        assert_eq!((stats.completed, stats.unfinished(), stats.failures), (1, 0, 0));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn hung_job_shows_in_a_gauge_and_does_not_hold_up_the_stop_of_another_instance() {
    scenario(15, async |run| {
        let started = Runs::default();
        sleepers(&run, 0, 1, &started);
        jobs(&run, 0).push(3600).await?;
        run.sleep(5 * SECOND).await;
        let gauges = node(&run, 1).stats().await?.gauges;
        assert!(
            gauges.iter().any(|gauge| gauge.name == "devts_jobs_running_age_seconds" && gauge.value >= 3)
        );
        sleepers(&run, 1, 1, &started);
        run.sleep(SECOND).await;
        let begun = run.now();
        run.process(1).expect("the instance is running").stop().await?;
        assert!(run.now() - begun < 8 * SECOND, "the stop waited for a node that is not stopping");
        run.start(1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn delays_and_retries_end_while_the_time_of_the_store_is_ahead_of_its_clocks() {
    scenario(30, async |run| {
        let jump =
            |by_ms| (0..3).try_for_each(|at| run.apply(&Fault::WallJump { node: MachineId(at), by_ms }));
        jump(365 * DAY_MILLIS)?;
        run.sleep(4 * SECOND).await;
        queues(&run, 0).queue::<u64>("other").push(0).await?;
        jump(-365 * DAY_MILLIS)?;
        run.sleep(4 * SECOND).await;
        let before = queues(&run, 0).store().time().await?;
        for at in 0..3 {
            jobs(&run, at).workers_with(1, async |_, attempt| match attempt.number {
                1 => Err("the first attempt fails"),
                _ => Ok(()),
            });
        }
        jobs(&run, 0).push(0).delay(6 * SECOND).await?;
        run.sleep(4 * SECOND).await;
        assert_eq!(jobs(&run, 0).stats().await?.failures, 0, "the job ran early");
        run.sleep(10 * SECOND).await;
        let stats = jobs(&run, 0).stats().await?;
        assert_eq!((stats.failures, stats.completed), (1, 1));
        assert!(queues(&run, 0).store().time().await? > before + 13 * SECOND);
        Ok(())
    });
}

/// Panics when it is formatted or cloned.
#[derive(Debug)]
struct Faulty;

impl std::fmt::Display for Faulty {
    fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        panic!("bug in Display")
    }
}

impl std::error::Error for Faulty {}

impl Clone for Faulty {
    fn clone(&self) -> Faulty {
        panic!("bug in Clone")
    }
}

struct FaultyDrop;

impl Drop for FaultyDrop {
    fn drop(&mut self) {
        panic!("bug in Drop");
    }
}

#[test]
fn panic_outside_the_body_of_a_handler_uses_up_an_attempt() {
    scenario(10, async |run| {
        let queue = |name: &str| queues(&run, 0).queue::<u64>(name).max_attempts(2).timeout(SECOND);
        queue("Display").workers(1, async |_| Err::<(), _>(Faulty));
        queue("Drop").workers(1, async |_| {
            let _held = FaultyDrop;
            pending::<()>().await;
        });
        let captured = Faulty;
        queue("Clone").workers(1, move |_| async move { _ = format!("{captured:?}") });
        for name in ["Display", "Drop", "Clone"] {
            queue(name).push(0).await?;
        }
        run.sleep(5 * SECOND).await;
        for name in ["Display", "Drop", "Clone"] {
            let dead = queues(&run, 0).dead_jobs(name, None).await?;
            let errors: Vec<_> = dead.into_iter().map(|job| (job.attempts, job.error)).collect();
            assert_eq!(errors, [(2, format!("it panicked: bug in {name}"))]);
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn failing_jobs_become_dead_letters_and_block_no_other() {
    scenario(25, async |run| {
        let queue =
            jobs(&run, 0).max_attempts(3).backoff(4 * SECOND, 60 * SECOND).timeout(SECOND).capacity(4);
        for job in 0..4 {
            queue.push(job).await?;
        }
        let begun = run.now();
        let workers = queue.workers(1, async |job| match job {
            0 => panic!("bug in user code"),
            1 => Err(Error::msg("the server refused it")),
            2 => pending().await,
            _ => Ok(()),
        });
        run.sleep(2 * SECOND).await;
        assert_eq!(queue.stats().await?.completed, 1);
        let stats = drained(&run).await;
        assert_eq!((stats.dead, stats.failures), (3, 9));
        assert!(run.now() - begun >= 6 * SECOND, "the retries had no backoff");
        let dead = queues(&run, 1).dead_jobs("jobs", None).await?;
        let errors: Vec<&str> = dead.iter().map(|job| &*job.error).collect();
        assert_eq!(
            errors,
            ["it panicked: bug in user code", "the server refused it", "it exceeded its timeout of 1s"]
        );
        assert_eq!(dead[1].decode::<u64>()?, 1);
        workers.stop().await;
        queue.push(4).await?;
        let full = queue.clone().capacity(1).push(5).await;
        assert!(matches!(full, Err(QueueError::Full { jobs: 4, dead: 3, .. })));
        run.sleep(3 * SECOND).await;
        check_gauges(&node(&run, 2)).await?;

        assert_eq!(queues(&run, 1).delete_dead("jobs", dead[0].id).await?, 1);
        assert_eq!(queues(&run, 1).retry_dead("jobs", Selection::All).await?, 2);
        queue.workers(1, async |_| ());
        assert_eq!(drained(&run).await.completed, 4);
        Ok(())
    });
}

/// Checks the gauges of a queue with three dead letters and one old job, and their rows in the manual.
async fn check_gauges(node: &Cluster) -> Result {
    let page = include_str!("../../../../docs/reference/metrics.md");
    let mut gauges = node.stats().await?.gauges;
    gauges.retain(|gauge| gauge.name.starts_with("devts_jobs_"));
    assert!(gauges.iter().all(|gauge| page.contains(&format!("| `{}` | {} |", gauge.name, gauge.text))));
    assert_eq!(page.matches("| `devts_jobs_").count(), gauges.len());
    let value = |name| {
        gauges
            .iter()
            .find(|gauge| gauge.name == format!("devts_jobs_{name}"))
            .expect("the gauge is set")
            .value
    };
    assert_eq!([value("ready"), value("dead"), value("failures")], [1, 3, 9]);
    assert!(value("age_seconds") >= 1);
    Ok(())
}

#[test]
fn oversized_or_empty_input_is_refused() {
    scenario(3, async |run| {
        let queues = queues(&run, 0);
        for push in [
            queues.queue("jobs").push("x".repeat(256 << 10)),
            queues.queue("").push(1),
            queues.queue("jobs").push(1).delay(Duration::from_secs(1_800_000_000)),
            queues.queue("q".repeat(129)).push(1),
            queues.queue("jobs").push(1).dedup_key(""),
            queues.queue("jobs").push(1).dedup_key("k".repeat(257)),
        ] {
            assert!(matches!(push.await, Err(QueueError::Invalid { .. })));
        }
        assert_eq!(queues.stats().await?, []);
        Ok(())
    });
}

#[derive(Serialize, Deserialize)]
enum OldJob {
    Mail,
}

#[derive(Serialize, Deserialize)]
enum NewJob {
    Mail,
    Fax,
}

#[test]
#[ignore = "slow"]
fn job_that_only_the_new_binary_can_decode_waits_for_it() {
    scenario(30, async |run| {
        for at in 0..3 {
            queues(&run, at).queue("jobs").max_attempts(1).workers(1, async |OldJob::Mail| ());
        }
        let upgraded = queues(&run, 0).queue("jobs");
        upgraded.push(NewJob::Fax).await?;
        upgraded.push(NewJob::Mail).await?;
        run.sleep(10 * SECOND).await;
        let stats = upgraded.stats().await?;
        assert_eq!((stats.completed, stats.unfinished(), stats.dead), (1, 1, 0));
        for at in 0..3 {
            run.process(at).expect("the instance is running").stop().await?;
            run.start(at);
            until(&run, || run.down() == 0).await;
            queues(&run, at).queue("jobs").workers(1, async |_: NewJob| ());
        }
        assert_eq!(drained(&run).await.completed, 2);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn job_that_kills_its_process_becomes_a_dead_letter() {
    scenario(100, async |run| {
        let doomed = Shared::<Vec<usize>>::default();
        let instances = run.clone();
        let victims = doomed.clone();
        in_each_process(&run, move |at| {
            let victims = victims.clone();
            jobs(&instances, at).workers(1, async move |_| {
                victims.with(|victims| victims.push(at));
                pending::<()>().await;
            });
        });
        jobs(&run, 0).push(0).await?;
        for crashes in 0..5 {
            until(&run, || doomed.get().len() > crashes).await;
            run.kill(doomed.get()[crashes]);
            // The first restart comes before the claim expires, and the others after it.
            run.sleep(if crashes == 0 { SECOND } else { 5 * SECOND }).await;
            run.start(doomed.get()[crashes]);
        }
        assert_eq!(drained(&run).await.dead, 1);
        assert_eq!(doomed.get().len(), 5);
        Ok(())
    });
}
