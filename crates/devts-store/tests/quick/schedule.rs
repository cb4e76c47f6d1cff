//! Tests of cron schedules in virtual time, which starts on 2026-01-01 at 00:00 UTC.

use crate::lease_work::on_each_start;
use devts::sim::{Fault, Faults, MachineId, Run, Shared, Sim, seeds};
use devts::{Error, Result};
use devts_fixtures::SECOND;
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::stores::{start, start_single_node, store_on};
use devts_fixtures::store::workload::Scripted;
use devts_store::{Due, Leases, Missed, Schedule, Store, StoreHandle, leases};
use std::collections::BTreeMap;
use std::time::Duration;

/// The start of virtual time, in seconds since the Unix epoch.
const START: u64 = 1_767_225_600;

/// Returns a schedule that is due every ten seconds.
fn every_ten(run: &Run<Store>, name: &str) -> Schedule {
    store_on(run, 0).lease(name).schedule("*/10 * * * * *", "UTC").expect("the schedule is valid")
}

fn second(due: &Due) -> u64 {
    due.wall().as_secs() - START
}

async fn at(run: &Run<Store>, second: u32) {
    run.sleep((SECOND * second).saturating_sub(run.now())).await;
}

const CHOICES: [Missed; 3] = [Missed::Newest, Missed::All, Missed::Skip];

/// No node holds the lease between seconds 15 and 85.
#[test]
fn missed_times_follow_the_configured_policy() {
    Scripted::on(1, start_single_node).within(100, async move |run| {
        let begin = |missed: Missed, done: Shared<Vec<u64>>| {
            every_ten(&run, &format!("{missed:?}")).missed(missed).spawn(async move |_lease, due| {
                done.with(|done| done.push(second(&due)));
                Ok(())
            })
        };
        let all = CHOICES.map(|missed| (missed, Shared::<Vec<u64>>::default()));
        let tasks = all.clone().map(|(missed, done)| begin(missed, done));
        at(&run, 15).await;
        tasks.iter().for_each(devts::operations::Task::cancel);
        at(&run, 85).await;
        let _tasks = all.clone().map(|(missed, done)| begin(missed, done));
        at(&run, 95).await;
        let done = all.map(|(_, done)| done.get());
        assert_eq!(done, [vec![10, 80, 90], (10..=90).step_by(10).collect(), vec![10, 90]]);
        Ok(())
    });
}

/// At second 15 the wall clock jumps by an hour, as after a suspend.
#[test]
fn skip_policy_skips_times_missed_during_a_suspend() {
    Scripted::on(1, start_single_node).within(100, async move |run| {
        let done = Shared::<Vec<u64>>::default();
        let runs = done.clone();
        let _task = every_ten(&run, "job").missed(Missed::Skip).spawn(async move |_lease, due| {
            runs.with(|done| done.push(second(&due)));
            Ok(())
        });
        at(&run, 15).await;
        run.apply(&Fault::WallJump { node: MachineId(0), by_ms: 3_600_000 })?;
        at(&run, 35).await;
        assert_eq!(done.get(), [10, 3620, 3630], "the run due at second 20 must be skipped");
        Ok(())
    });
}

/// The first run lasts from second 10 until 35. The next one fails, and is not repeated.
#[test]
fn a_long_run_delays_the_next_and_a_failed_one_is_not_repeated() {
    Scripted::on(1, start_single_node).within(100, async move |run| {
        let done = CHOICES.map(|missed| {
            let done = Shared::<Vec<u64>>::default();
            let run = run.clone();
            let recorded = done.clone();
            every_ten(&run, &format!("{missed:?}")).missed(missed).spawn(async move |_lease, due| {
                recorded.with(|done| done.push(second(&due)));
                match recorded.with(|done| done.len()) {
                    1 => run.sleep(SECOND * 25).await,
                    2 => return Err(Error::msg("injected")),
                    _ => {}
                }
                Ok(())
            });
            done
        });
        at(&run, 55).await;
        let done = done.map(|done| done.get());
        assert_eq!(done, [vec![10, 30, 40, 50], vec![10, 20, 30, 40, 50], vec![10, 40, 50]]);
        Ok(())
    });
}

/// Daylight saving time ends, so 02:30 occurs twice. The test jumps the clock to skip the hour in between.
#[test]
fn repeated_dst_hour_reruns_intervals_but_not_fixed_times() {
    Scripted::on(1, start_single_node).within(100, async move |run| {
        let set = |time: Duration| {
            run.apply(&Fault::WallJump { node: MachineId(0), by_ms: time.as_millis() as i64 })
        };
        // Jump to 2026-10-25, 02:29:45 in Berlin.
        set(SECOND * 3600 * (297 * 24) + SECOND * (29 * 60 + 45) - run.now())?;
        let store = store_on(&run, 0);
        let done = ["30 2 * * *", "30 * * * *"].map(|expression| {
            let done = Shared::<Vec<String>>::default();
            let recorded = done.clone();
            let schedule = store.lease(expression).schedule(expression, "Europe/Berlin");
            schedule.expect("the schedule is valid").spawn(async move |_lease, due| {
                recorded.with(|done| done.push(due.to_string()));
                Ok(())
            });
            done
        });
        run.sleep(SECOND * 20).await;
        set(SECOND * (3600 - 20))?;
        run.sleep(SECOND * 20).await;
        let [fixed, interval] = done.map(|done| done.get());
        assert_eq!(fixed, ["2026-10-25T02:30:00+02:00"]);
        assert_eq!(interval, ["2026-10-25T02:30:00+02:00", "2026-10-25T02:30:00+01:00"]);
        Ok(())
    });
}

#[test]
fn lease_info_reports_the_last_and_the_next_run() {
    Scripted::on(1, start_single_node).within(100, async move |run| {
        let work = run.clone();
        let task = every_ten(&run, "job").spawn(async move |_lease, _due| {
            work.sleep(SECOND * 4).await;
            Ok(())
        });
        let runs = async || -> Result<_> {
            match leases(&run.node(0).expect("the node is running")).await? {
                Some(Leases::Current(leases)) => Ok([leases[0].last_run, leases[0].next_run]
                    .map(|time| time.map(|time| time.millis() / 1000 - START))),
                other => panic!("{other:?}"),
            }
        };
        at(&run, 8).await;
        assert_eq!(runs().await?, [None, Some(10)]);
        at(&run, 12).await;
        assert_eq!(runs().await?, [None, Some(10)], "the run is still in progress");
        at(&run, 18).await;
        assert_eq!(runs().await?, [Some(10), Some(20)]);
        task.cancel();
        let _task = store_on(&run, 0).lease("job").spawn(async |_lease| std::future::pending().await);
        at(&run, 25).await;
        assert_eq!(runs().await?, [None, None], "the lease has work without a schedule");
        Ok(())
    });
}

/// Spawns the schedule on a node, and again after each of its restarts.
async fn compete(run: Run<Store>, at: usize, all: Shared<BTreeMap<u64, u32>>) -> Result {
    on_each_start(&run, at, |node| {
        let all = all.clone();
        let schedule = StoreHandle::from(node).lease("job").schedule("*/3 * * * * *", "UTC");
        schedule.expect("the schedule is valid").spawn(async move |_lease, due| {
            all.with(|all| *all.entry(due.wall().as_secs()).or_default() += 1);
            Ok(())
        });
    })
    .await
}

#[test]
#[ignore = "slow"]
fn each_due_time_runs_at_most_once_under_faults() {
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.cold_start();
        sim.faults(Faults::all());
        must_recover(sim);
        let all = Shared::<BTreeMap<u64, u32>>::default();
        for at in 0..3 {
            let all = all.clone();
            sim.workload(move |run| compete(run, at, all));
        }
        let done = all.clone();
        sim.always("each time runs once", move || all.with(|all| all.values().all(|times| *times == 1)));
        sim.eventually("the job runs", Duration::from_secs(60), move || done.with(|done| done.len() > 10));
    });
}

#[test]
fn equal_schedule_on_the_same_lease_is_refused_until_the_first_is_gone() {
    Scripted::on(1, start_single_node).within(100, async move |run| {
        let again = || store_on(&run, 0).lease("job").schedule(" */10 *  * * * *", "UTC");
        let unspawned = every_ten(&run, "job");
        let error = again().unwrap_err().to_string();
        assert!(error.contains("\"job\"") && error.contains("a lease of its own"), "{error}");
        drop(unspawned);

        let done = Shared::<Vec<(&str, u64)>>::default();
        let spawn = |schedule: Schedule, name| {
            let done = done.clone();
            schedule.spawn(async move |_lease, due| {
                done.with(|done| done.push((name, second(&due))));
                Ok(())
            })
        };
        let first = spawn(again()?, "first");
        at(&run, 15).await;
        assert!(again().is_err());
        drop(every_ten(&run, "other job"));
        first.cancel();
        spawn(again()?, "second");
        at(&run, 35).await;
        assert_eq!(done.get(), [("first", 10), ("second", 20), ("second", 30)]);
        Ok(())
    });
}

#[test]
fn different_expressions_for_the_same_times_all_run() {
    Scripted::on(1, start_single_node).within(100, async move |run| {
        let done = Shared::<Vec<u64>>::default();
        for expression in ["*/10 * * * * *", "0-59/10 * * * * *", "*/20 * * * * *"] {
            let done = done.clone();
            store_on(&run, 0).lease("job").schedule(expression, "UTC")?.spawn(async move |_lease, due| {
                done.with(|done| done.push(second(&due)));
                Ok(())
            });
        }
        at(&run, 25).await;
        assert_eq!(done.get(), [10, 10, 20, 20, 20]);
        Ok(())
    });
}

/// Berlin skips this hour on the last Sunday of March, which it did not in 1970.
#[test]
fn expression_that_only_matches_in_the_past_is_refused() {
    Scripted::on(1, start_single_node).within(100, async move |run| {
        let schedule = store_on(&run, 0).lease("job").schedule("*/30 2 25-31 3 +SUN", "Europe/Berlin");
        assert!(schedule.unwrap_err().to_string().contains("no date matches"));
        Ok(())
    });
}
