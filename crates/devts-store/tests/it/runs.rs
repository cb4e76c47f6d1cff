//! Tests that every due time of a schedule gets exactly one outcome, across stops, crashes and
//! misconfiguration, in virtual time.

mod shared_lease;
mod wrong_clocks;

use crate::lease_work::on_each_start;
use devts::operations::Task;
use devts::sim::{Fault, Faults, MachineId, Run, Shared, Sim, seeds};
use devts::{Error, Result};
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::stores::{start, start_single_node, store_on};
use devts_fixtures::store::workload::Scripted;
use devts_fixtures::{SECOND, logs};
use devts_store::{Leases, Missed, RunOutcome, Runs, Schedule, Store, StoreHandle, leases};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::future::pending;

/// 2026-01-01, when virtual time starts.
const START: u64 = 1_767_225_600;
/// Due at second 20, and not again within a test.
const NIGHTLY: &str = "20 0 0 * * *";

/// The node and the due second of each attempt.
type Attempts = Shared<Vec<(usize, u64)>>;

fn simulate<F>(nodes: usize, test: fn(Run<Store>) -> F)
where
    F: Future<Output = Result> + Send + 'static,
{
    Scripted::on(nodes, if nodes == 1 { start_single_node } else { start }).within(150, async move |run| {
        logs::capture();
        test(run.clone()).await?;
        (0..nodes).for_each(|node| restart_if_down(&run, node));
        Ok(())
    });
}

fn restart_if_down(run: &Run<Store>, node: usize) {
    if run.node(node).is_none() {
        run.start(node);
    }
}

fn schedule(run: &Run<Store>, node: usize, expression: &str) -> Schedule {
    store_on(run, node).lease("job").schedule(expression, "UTC").expect("the schedule is valid")
}

/// Spawns a job that takes `seconds`.
fn spawn(run: &Run<Store>, node: usize, schedule: Schedule, seconds: u32, attempts: &Attempts) -> Task {
    let clock = run.clone();
    let attempts = attempts.clone();
    schedule.spawn(async move |_lease, due| {
        attempts.with(|attempts| attempts.push((node, due.wall().as_secs() - START)));
        clock.sleep(SECOND * seconds).await;
        Ok(())
    })
}

/// Spawns the nightly job on all nodes. Returns its attempts and its holder one second into the run.
async fn nightly(run: &Run<Store>, seconds: u32, set: fn(Schedule) -> Schedule) -> (Attempts, usize) {
    let attempts = Attempts::default();
    for node in 0..run.len() {
        spawn(run, node, set(schedule(run, node, NIGHTLY)), seconds, &attempts);
    }
    at(run, 21).await;
    let owner = attempts.get()[0].0;
    (attempts, owner)
}

async fn at(run: &Run<Store>, second: u32) {
    run.sleep((SECOND * second).saturating_sub(run.now())).await;
}

async fn stop(run: &Run<Store>, node: usize) -> Result {
    Ok(run.node(node).expect("the node is running").stop().await?)
}

async fn runs(run: &Run<Store>) -> Runs {
    loop {
        if let Some(node) = run.pick()
            && let Ok(Some(Leases::Current(mut leases))) = leases(&node).await
        {
            return leases.remove(0).runs.expect("the lease has a schedule");
        }
        run.sleep(SECOND / 10).await;
    }
}

/// Returns the numbers of completed, failed, interrupted and skipped runs.
fn totals(runs: &Runs) -> [u64; 4] {
    [runs.completed, runs.failed, runs.interrupted, runs.skipped]
}

fn due_times(attempts: &Attempts) -> Vec<u64> {
    attempts.get().into_iter().map(|(_, due)| due).collect()
}

#[test]
#[ignore = "slow"]
fn graceful_stop_waits_for_a_run_that_outlasts_the_lease_duration() {
    simulate(3, |run| async move {
        let (attempts, owner) = nightly(&run, 15, |schedule| schedule).await;
        stop(&run, owner).await?;
        assert!((35..38).contains(&run.now().as_secs()), "{:?}", run.now());
        at(&run, 60).await;
        assert_eq!(totals(&runs(&run).await), [1, 0, 0, 0]);
        assert_eq!(attempts.get(), [(owner, 20)]);
        assert_eq!(logs::count("the run of"), 0);
        Ok(())
    });
}

#[test]
fn stopping_node_starts_no_new_run() {
    simulate(1, |run| async move {
        let attempts = Attempts::default();
        spawn(&run, 0, schedule(&run, 0, "*/10 * * * * *").missed(Missed::All), 12, &attempts);
        let other_work = run.node(0).expect("the node is running").delay_stop(SECOND * 40);
        at(&run, 11).await;
        let store = store_on(&run, 0);
        let late = async {
            at(&run, 12).await;
            store.lease("late").spawn(async |_lease| panic!("a stopping node has taken a lease"));
            at(&run, 45).await;
            drop(other_work);
        };
        futures_util::future::join(stop(&run, 0), late).await.0?;
        assert_eq!(due_times(&attempts), [10]);
        assert_eq!(logs::count("acquired the lease \"late\""), 0);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn run_that_exceeds_the_grace_period_is_interrupted_and_not_repeated() {
    simulate(3, |run| async move {
        let (attempts, owner) = nightly(&run, 100, |schedule| schedule.grace_period(SECOND * 3)).await;
        stop(&run, owner).await?;
        assert!((24..27).contains(&run.now().as_secs()), "{:?}", run.now());
        at(&run, 60).await;
        let runs = runs(&run).await;
        assert_eq!(totals(&runs), [0, 0, 1, 0]);
        assert!(runs.recent[0].cause.contains("grace period of 3s"), "{runs:?}");
        assert_eq!(attempts.get().len(), 1);
        assert_eq!(logs::count("was interrupted"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn run_completes_when_all_nodes_stop_at_once() {
    simulate(3, |run| async move {
        nightly(&run, 15, |schedule| schedule).await;
        join_all((0..3).map(|node| stop(&run, node))).await.into_iter().collect::<Result>()?;
        assert!((35..40).contains(&run.now().as_secs()), "{:?}", run.now());
        run.sleep(SECOND).await;
        (0..3).for_each(|node| run.start(node));
        at(&run, 80).await;
        assert_eq!(totals(&runs(&run).await), [1, 0, 0, 0]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn run_completes_when_all_nodes_stop_before_its_start_is_committed() {
    simulate(3, |run| async move {
        let attempts = Attempts::default();
        for node in 0..3 {
            spawn(&run, node, schedule(&run, node, NIGHTLY), 1, &attempts);
            // 50 ms per fsync.
            run.cluster().machine(node).expect("the host exists").disk().set_speed(Some(4096 * 20));
        }
        at(&run, 20).await;
        run.sleep(SECOND / 50).await;
        join_all((0..3).map(|node| stop(&run, node))).await.into_iter().collect::<Result>()?;
        assert_eq!(due_times(&attempts), [20]);
        run.sleep(SECOND).await;
        (0..3).for_each(|node| run.start(node));
        at(&run, 60).await;
        assert_eq!(totals(&runs(&run).await), [1, 0, 0, 0]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn standby_delays_its_stop_only_if_the_run_needs_its_vote() {
    simulate(3, |run| async move {
        let (_, owner) = nightly(&run, 15, |schedule| schedule).await;
        stop(&run, (owner + 1) % 3).await?;
        assert!(run.now() < SECOND * 25, "{:?}", run.now());
        stop(&run, (owner + 2) % 3).await?;
        assert!(run.now() > SECOND * 35, "{:?}", run.now());
        run.sleep(SECOND).await;
        run.start((owner + 2) % 3);
        at(&run, 60).await;
        assert_eq!(totals(&runs(&run).await), [1, 0, 0, 0]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn job_that_stops_its_own_node_does_not_wait_for_the_grace_period() {
    simulate(3, |run| async move {
        let node = run.node(0).expect("the node is running");
        let stopping = node.clone();
        schedule(&run, 0, NIGHTLY).spawn(async move |_lease, _due| Ok(stopping.stop().await?));
        node.stopped().await?;
        assert!((20..24).contains(&run.now().as_secs()), "{:?}", run.now());
        at(&run, 60).await;
        assert_eq!(totals(&runs(&run).await), [0, 0, 1, 0]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn crash_is_recorded_logged_and_counted_by_the_survivors() {
    simulate(3, |run| async move {
        let (attempts, owner) = nightly(&run, 3, |schedule| schedule).await;
        let id = run.node(owner).expect("the node is running").id();
        run.kill(owner);
        at(&run, 60).await;
        let runs = runs(&run).await;
        assert_eq!(totals(&runs), [0, 0, 1, 0]);
        assert_eq!(runs.recent[0].node, Some(id));
        assert_eq!(runs.recent[0].due.millis(), (START + 20) * 1000);
        assert_eq!(attempts.get().len(), 1);
        assert_eq!(logs::count("before it recorded an outcome"), 1);
        for node in run.running() {
            let gauges = node.stats().await?.gauges;
            assert!(
                gauges.iter().any(|gauge| gauge.name == "devts_store_runs_interrupted" && gauge.value == 1)
            );
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn crash_is_recorded_although_no_other_node_has_the_schedule() {
    simulate(3, |run| async move {
        spawn(&run, 0, schedule(&run, 0, NIGHTLY), 100, &Attempts::default());
        at(&run, 60).await;
        assert_eq!(totals(&runs(&run).await), [0; 4], "a long run must not be reported as interrupted");
        run.kill(0);
        at(&run, 90).await;
        assert_eq!(totals(&runs(&run).await), [0, 0, 1, 0]);
        assert_eq!(logs::count("before it recorded an outcome"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn interrupted_run_is_retried_on_another_node() {
    simulate(3, |run| async move {
        let (attempts, owner) = nightly(&run, 3, |schedule| schedule.retries(1)).await;
        run.kill(owner);
        at(&run, 60).await;
        let runs = runs(&run).await;
        assert_eq!(totals(&runs), [1, 0, 0, 0]);
        assert_eq!(runs.recent[0].attempts, 2);
        assert_eq!(due_times(&attempts), [20, 20]);
        assert_eq!(logs::count("recorded an outcome. Retry 1 of 1 follows"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn lost_lease_interrupts_the_run_once() {
    simulate(3, |run| async move {
        let (attempts, owner) = nightly(&run, 100, |schedule| schedule).await;
        let others = [1, 2].map(|next| MachineId((owner + next) % 3));
        run.apply(&Fault::Cut { from: others.into(), to: MachineId(owner).into(), both: true })?;
        at(&run, 38).await;
        run.apply(&Fault::Heal)?;
        at(&run, 80).await;
        assert_eq!(totals(&runs(&run).await), [0, 0, 1, 0]);
        assert_eq!(attempts.get().len(), 1);
        Ok(())
    });
}

#[test]
fn errors_panics_and_timeouts_are_retried_with_backoff_until_the_limit() {
    simulate(1, |run| async move {
        let starts = Shared::<Vec<u64>>::default();
        let recorded = starts.clone();
        let clock = run.clone();
        schedule(&run, 0, NIGHTLY).retries(2).timeout(SECOND * 4).spawn(async move |_lease, _due| {
            recorded.with(|starts| starts.push(clock.now().as_secs()));
            match recorded.with(|starts| starts.len()) {
                1 => Err(Error::msg("injected error")),
                2 => std::panic::resume_unwind(Box::new("injected panic")),
                _ => pending().await,
            }
        });
        at(&run, 100).await;
        assert_eq!(starts.get(), [20, 26, 37], "each retry waits 1 s for the lease, plus its delay");
        let runs = runs(&run).await;
        assert_eq!(totals(&runs), [0, 1, 0, 0]);
        assert_eq!((runs.recent[0].attempts, &*runs.recent[0].cause), (3, "it exceeded its timeout of 4s"));
        for line in
            ["injected error. Retry 1 of 2", "panicked: injected panic. Retry 2", "will not be retried"]
        {
            assert_eq!(logs::count(line), 1, "{line}");
        }
        Ok(())
    });
}

#[test]
fn run_that_gives_up_the_lease_as_it_returns_has_completed() {
    simulate(1, |run| async move {
        schedule(&run, 0, NIGHTLY).retries(1).spawn(async |lease, _due| {
            lease.give_up();
            Ok(())
        });
        at(&run, 50).await;
        let runs = runs(&run).await;
        assert_eq!((totals(&runs), runs.recent[0].attempts), ([1, 0, 0, 0], 1));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn cancelled_run_is_interrupted_and_forget_removes_its_outcome() {
    simulate(1, |run| async move {
        let task = spawn(&run, 0, schedule(&run, 0, NIGHTLY), 100, &Attempts::default());
        at(&run, 21).await;
        task.cancel();
        at(&run, 22).await;
        assert_eq!(totals(&runs(&run).await), [0, 0, 1, 0]);
        assert!(store_on(&run, 0).lease("job").forget().await?);
        spawn(&run, 0, schedule(&run, 0, NIGHTLY), 100, &Attempts::default());
        at(&run, 24).await;
        assert_eq!(totals(&runs(&run).await), [0; 4]);
        Ok(())
    });
}

#[test]
fn long_outage_is_one_skipped_record() {
    simulate(1, |run| async move {
        let attempts = Attempts::default();
        spawn(&run, 0, schedule(&run, 0, "0 * * * * *"), 0, &attempts);
        at(&run, 10).await;
        run.apply(&Fault::WallJump { node: MachineId(0), by_ms: 86_400_000 })?;
        at(&run, 20).await;
        let runs = runs(&run).await;
        assert_eq!(totals(&runs), [1, 0, 0, 1439]);
        let range = [runs.recent[0].due, runs.recent[0].last_due].map(|due| due.millis() / 1000 - START);
        assert_eq!((runs.recent.len(), range), (2, [60, 86_340]));
        assert_eq!(due_times(&attempts), [86_400]);
        assert_eq!(logs::count("1439 runs of \"job\""), 1);
        Ok(())
    });
}

#[test]
fn times_skipped_by_a_wrong_clock_run_after_it_is_corrected() {
    simulate(1, |run| async move {
        let attempts = Attempts::default();
        spawn(&run, 0, schedule(&run, 0, "0 * * * * *").missed(Missed::Skip), 0, &attempts);
        for (second, by_ms) in [(10, 3_600_000), (20, -3_600_000)] {
            at(&run, second).await;
            run.apply(&Fault::WallJump { node: MachineId(0), by_ms })?;
        }
        at(&run, 65).await;
        assert_eq!(due_times(&attempts), [60]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn all_schedules_on_one_lease_run_until_they_are_cancelled() {
    simulate(3, |run| async move {
        let attempts = Attempts::default();
        let mut tasks = Vec::new();
        for node in 0..3 {
            tasks.push(spawn(&run, node, schedule(&run, node, "20,50 * * * * *"), 1, &attempts));
            spawn(&run, node, schedule(&run, node, "35 * * * * *"), 1, &attempts);
        }
        at(&run, 60).await;
        assert_eq!(logs::count("does not run"), 0);
        tasks.iter().for_each(Task::cancel);
        at(&run, 115).await;
        assert_eq!(due_times(&attempts), [20, 35, 50, 95]);
        assert_eq!(totals(&runs(&run).await), [4, 0, 0, 0]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn changed_expression_applies_from_the_handover() {
    simulate(3, |run| async move {
        let attempts = Attempts::default();
        spawn(&run, 0, schedule(&run, 0, "20 * * * * *"), 1, &attempts);
        at(&run, 15).await;
        spawn(&run, 1, schedule(&run, 1, "30 * * * * *"), 1, &attempts);
        at(&run, 40).await;
        assert_eq!(logs::count("is held for the schedules [\"20 * * * * * UTC\"]"), 1);
        stop(&run, 0).await?;
        at(&run, 100).await;
        assert_eq!(attempts.get(), [(0, 20), (1, 90)]);
        assert_eq!(totals(&runs(&run).await), [2, 0, 0, 0]);
        Ok(())
    });
}

#[test]
fn schedule_and_continuous_work_on_one_lease_warn_whichever_wins() {
    simulate(1, |run| async move {
        let continuous = || store_on(&run, 0).lease("job").spawn(async |_lease| pending().await);
        let task = continuous();
        at(&run, 10).await;
        spawn(&run, 0, schedule(&run, 0, NIGHTLY), 1, &Attempts::default());
        at(&run, 25).await;
        assert_eq!(logs::count("is held for work without a schedule"), 1);
        task.cancel();
        at(&run, 30).await;
        assert_eq!(logs::count("is held for a schedule"), 0);
        continuous();
        at(&run, 65).await;
        assert_eq!(logs::count("is held for a schedule"), 1);
        Ok(())
    });
}

/// The job itself stands in for a release without ledgers, whose data has only the number of `once`.
#[test]
fn run_started_without_a_ledger_is_adopted_and_retried() {
    simulate(1, |run| async move {
        let task = schedule(&run, 0, "10,20 0 0 * * *").spawn(async |lease, _due| {
            lease.once(START + 20).await?;
            Ok(())
        });
        at(&run, 15).await;
        task.cancel();
        at(&run, 25).await;
        let attempts = Attempts::default();
        spawn(&run, 0, schedule(&run, 0, "10,20 0 0 * * *").retries(1), 1, &attempts);
        at(&run, 40).await;
        assert_eq!(logs::count("previous version of devts"), 1);
        assert_eq!(due_times(&attempts), [20]);
        assert_eq!(totals(&runs(&run).await), [2, 0, 0, 0]);
        Ok(())
    });
}

/// The totals must add up to the number of due times between the first and the last recorded one.
#[test]
#[ignore = "slow"]
fn every_due_time_has_exactly_one_outcome_under_faults() {
    seeds(2).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.cold_start();
        sim.faults(Faults::all().clocks(false));
        must_recover(sim);
        let retries = (sim.seed() % 2) as u32;
        let finished = Shared::<BTreeSet<u64>>::default();
        for node in 0..3 {
            let finished = finished.clone();
            sim.workload(async move |run: Run<Store>| {
                on_each_start(&run, node, |node| {
                    let finished = finished.clone();
                    let schedule =
                        StoreHandle::from(node.clone()).lease("job").schedule("*/3 * * * * *", "UTC");
                    schedule.expect("the schedule is valid").retries(retries).spawn(
                        async move |_lease, due| {
                            node.sleep(SECOND * 2).await;
                            finished.with(|finished| finished.insert(due.wall().as_secs()));
                            Ok(())
                        },
                    );
                })
                .await
            });
        }
        let checked = Shared::<bool>::default();
        let is_checked = checked.clone();
        sim.eventually("outcomes were checked", SECOND * 60, move || is_checked.get());
        sim.workload(async move |run: Run<Store>| {
            let mut origin = None;
            while !run.is_over() {
                run.sleep(SECOND).await;
                let Some(node) = run.pick() else { continue };
                let Ok(Some(Leases::Current(mut leases))) = leases(&node).await else { continue };
                let Some(runs) = leases.pop().and_then(|lease| lease.runs) else { continue };
                let Some(last) = runs.recent.last() else { continue };
                let start = last.last_due.millis() / 1000 - 3 * totals(&runs).iter().sum::<u64>();
                assert_eq!(*origin.get_or_insert(start), start, "{runs:?}");
                assert!(runs.completed <= finished.with(|finished| finished.len() as u64));
                assert!(runs.recent.iter().all(|record| record.outcome != RunOutcome::Failed));
                checked.set(true);
            }
            Ok(())
        });
    });
}
