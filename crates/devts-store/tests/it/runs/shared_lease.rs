//! Tests schedules that share a lease, and due times that fall into a takeover.

use super::{Attempts, NIGHTLY, at, due_times, runs, schedule, simulate, spawn, stop, totals};
use devts::Error;
use devts::sim::{Fault, MachineId, Run};
use devts_fixtures::{SECOND, logs};
use devts_store::{Missed, Schedule, Store};

/// Due together with `NIGHTLY`.
const HOURLY: &str = "20 0 * * * *";

/// Spawns an hourly and a nightly job on all nodes, and returns their attempts. Each run takes 4 s.
async fn spawn_both(run: &Run<Store>, set: fn(Schedule) -> Schedule) -> [Attempts; 2] {
    let both = <[Attempts; 2]>::default();
    for (expression, attempts) in [HOURLY, NIGHTLY].into_iter().zip(&both) {
        for node in 0..run.len() {
            spawn(run, node, set(schedule(run, node, expression)), 4, attempts);
        }
        run.sleep(SECOND).await; // the job that registers first runs first
    }
    both
}

#[test]
fn schedules_that_are_due_together_all_run_even_after_a_long_run_that_fails() {
    simulate(1, |run| async move {
        let clock = run.clone();
        schedule(&run, 0, HOURLY).spawn(async move |_lease, _due| {
            clock.sleep(SECOND * 70).await;
            Err(Error::msg("injected"))
        });
        run.sleep(SECOND).await;
        let nightly = Attempts::default();
        spawn(&run, 0, schedule(&run, 0, NIGHTLY).missed(Missed::Skip), 1, &nightly);
        at(&run, 89).await;
        assert_eq!(nightly.get(), [], "runs must not overlap");
        at(&run, 100).await;
        assert_eq!(due_times(&nightly), [20]);
        assert_eq!(totals(&runs(&run).await), [1, 1, 0, 0]);
        assert_eq!(logs::count("(schedule \"20 0 * * * * UTC\") due at"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn waiting_schedule_runs_once_after_a_crash() {
    simulate(3, |run| async move {
        let both = spawn_both(&run, |schedule| schedule.missed(Missed::Skip)).await;
        at(&run, 21).await;
        run.kill(both[0].get()[0].0);
        at(&run, 50).await;
        assert_eq!(both.each_ref().map(due_times), [[20], [20]]);
        assert_eq!(totals(&runs(&run).await), [1, 0, 1, 0]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn retry_goes_to_the_schedule_that_was_interrupted() {
    simulate(3, |run| async move {
        let both = spawn_both(&run, |schedule| schedule.retries(1)).await;
        at(&run, 26).await;
        run.kill(both[0].get()[0].0);
        at(&run, 55).await;
        assert_eq!(both.each_ref().map(due_times), [vec![20], vec![20, 20]]);
        assert_eq!(totals(&runs(&run).await), [2, 0, 0, 0]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn deployment_skips_a_removed_schedule_and_does_not_repeat_a_changed_one() {
    simulate(3, |run| async move {
        let attempts = Attempts::default();
        for expression in [HOURLY, NIGHTLY] {
            spawn(&run, 0, schedule(&run, 0, expression), 4, &attempts);
            run.sleep(SECOND).await;
        }
        at(&run, 21).await;
        spawn(&run, 1, schedule(&run, 1, "20 0,30 * * * *"), 4, &attempts);
        stop(&run, 0).await?;
        at(&run, 35).await;
        assert_eq!(attempts.get(), [(0, 20)]);
        assert_eq!(totals(&runs(&run).await), [1, 0, 0, 1]);
        assert_eq!(logs::count("does not have the schedule \"20 0 0 * * * UTC\""), 1);
        Ok(())
    });
}

#[test]
fn skip_policy_skips_a_waiting_run_after_an_outage() {
    simulate(1, |run| async move {
        spawn_both(&run, |schedule| schedule.missed(Missed::Skip)).await;
        at(&run, 21).await;
        run.kill(0);
        at(&run, 90).await;
        run.start(0);
        at(&run, 95).await;
        let both = spawn_both(&run, |schedule| schedule.missed(Missed::Skip)).await;
        at(&run, 115).await;
        assert!(both.iter().all(|attempts| attempts.get().is_empty()));
        assert_eq!(totals(&runs(&run).await), [0, 0, 1, 1]);
        Ok(())
    });
}

#[test]
fn outage_counts_the_missed_times_of_each_schedule() {
    simulate(1, |run| async move {
        let both = spawn_both(&run, |schedule| schedule).await;
        at(&run, 10).await;
        run.apply(&Fault::WallJump { node: MachineId(0), by_ms: (26 * 3600 + 600) * 1000 })?;
        at(&run, 30).await;
        assert_eq!(both.each_ref().map(due_times), [[26 * 3600 + 20], [24 * 3600 + 20]]);
        assert_eq!(totals(&runs(&run).await), [2, 0, 0, 26 + 1]);
        Ok(())
    });
}

#[test]
fn skip_policy_runs_a_time_that_another_schedule_has_delayed() {
    simulate(1, |run| async move {
        let attempts = Attempts::default();
        for expression in ["15 0 * * * *", NIGHTLY] {
            spawn(&run, 0, schedule(&run, 0, expression).missed(Missed::Skip), 10, &attempts);
        }
        at(&run, 40).await;
        assert_eq!(due_times(&attempts), [15, 20]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn skip_policy_runs_a_time_that_falls_into_a_takeover() {
    simulate(3, |run| async move {
        let attempts = Attempts::default();
        for node in 0..3 {
            spawn(&run, node, schedule(&run, node, "10,20 0 0 * * *").missed(Missed::Skip), 1, &attempts);
        }
        at(&run, 15).await;
        run.kill(attempts.get()[0].0);
        at(&run, 40).await;
        assert_eq!(due_times(&attempts), [10, 20]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn skip_policy_skips_a_time_during_its_own_run_across_a_handover() {
    simulate(3, |run| async move {
        let attempts = Attempts::default();
        for node in 0..3 {
            spawn(&run, node, schedule(&run, node, "10,20 0 0 * * *").missed(Missed::Skip), 15, &attempts);
        }
        at(&run, 15).await;
        stop(&run, attempts.get()[0].0).await?;
        at(&run, 35).await;
        assert_eq!(totals(&runs(&run).await), [1, 0, 0, 1]);
        Ok(())
    });
}

#[test]
fn restarted_instance_waits_for_a_schedule_that_it_spawns_later() {
    simulate(1, |run| async move {
        spawn_both(&run, |schedule| schedule).await;
        at(&run, 10).await;
        stop(&run, 0).await?;
        at(&run, 25).await;
        run.start(0);
        at(&run, 30).await;
        let both = spawn_both(&run, |schedule| schedule).await;
        at(&run, 50).await;
        assert_eq!(both.each_ref().map(due_times), [[20], [20]]);
        Ok(())
    });
}
