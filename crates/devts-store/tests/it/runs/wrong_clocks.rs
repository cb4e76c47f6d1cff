//! Tests that a wrong wall clock consumes no due times.

use super::{START, at, runs, schedule, totals};
use devts::Result;
use devts::sim::{Fault, MachineId, Run, Shared, Sim, seeds};
use devts_fixtures::store::stores::{leader, start, store_on};
use devts_fixtures::store::workload::completes_within;
use devts_fixtures::{SECOND, logs};
use devts_store::{Missed, Store};

const EVERY_TEN: &str = "*/10 * * * * *";
const DAY_MS: i64 = 86_400_000;

/// The node, the due second and the real second of each start.
type Starts = Shared<Vec<(usize, i64, i64)>>;

fn simulate<F>(nodes: usize, test: impl Fn(Run<Store>) -> F + Copy + Send + Sync + 'static)
where
    F: Future<Output = Result> + Send + 'static,
{
    seeds(1).check(|sim: &mut Sim<Store>| {
        sim.joining(nodes, move |place| start(place).expect(nodes));
        completes_within(sim, 100, async move |run: Run<Store>| {
            logs::capture();
            test(run).await
        });
    });
}

fn spawn(run: &Run<Store>, node: usize, missed: Missed, starts: &Starts) -> devts::operations::Task {
    let clock = run.clone();
    let starts = starts.clone();
    schedule(run, node, EVERY_TEN).missed(missed).spawn(async move |_lease, due| {
        let due = due.wall().as_secs() as i64 - START as i64;
        starts.with(|starts| starts.push((node, due, clock.now().as_secs() as i64)));
        Ok(())
    })
}

fn set_clock(run: &Run<Store>, node: usize, by_ms: i64) -> Result {
    Ok(run.apply(&Fault::WallJump { node: MachineId(node), by_ms })?)
}

fn due_times(starts: &Starts) -> Vec<i64> {
    starts.get().into_iter().map(|(_, due, _)| due).collect()
}

/// Checks that each due time until second `last` has started once, within its second.
async fn assert_on_time(run: &Run<Store>, starts: &Starts, last: u32) {
    at(run, last + 5).await;
    let expected: Vec<_> = (10..=i64::from(last)).step_by(10).map(|due| (due, due)).collect();
    assert_eq!(starts.get().into_iter().map(|(_, due, real)| (due, real)).collect::<Vec<_>>(), expected);
    assert_eq!(totals(&runs(run).await), [expected.len() as u64, 0, 0, 0]);
}

/// The clock of the holder jumps, and is corrected later.
fn check_jump_of_the_holder(nodes: usize, by_ms: i64, missed: Missed) {
    simulate(nodes, move |run| async move {
        let starts = Starts::default();
        (0..nodes).for_each(|node| _ = spawn(&run, node, missed, &starts));
        at(&run, 15).await;
        let holder = starts.get()[0].0;
        set_clock(&run, holder, by_ms)?;
        at(&run, 35).await;
        assert!(logs::count("the median of its store's nodes") > 0);
        set_clock(&run, holder, -by_ms)?;
        assert_on_time(&run, &starts, 50).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn holder_whose_clock_is_ahead_runs_each_due_time_on_time() {
    check_jump_of_the_holder(3, DAY_MS, Missed::Newest);
}

#[test]
#[ignore = "slow"]
fn one_wrong_clock_changes_no_run_among_two_or_five_nodes() {
    check_jump_of_the_holder(2, DAY_MS, Missed::All);
    check_jump_of_the_holder(2, -DAY_MS, Missed::Newest);
    check_jump_of_the_holder(5, 25_000, Missed::Skip);
}

/// The leader is the first holder, and its clock stays ahead after the lease has moved.
#[test]
#[ignore = "slow"]
fn leader_whose_clock_is_ahead_from_the_start_consumes_nothing() {
    simulate(3, |run| async move {
        let leader = leader(&run).await;
        set_clock(&run, leader, DAY_MS)?;
        let starts = Starts::default();
        let task = spawn(&run, leader, Missed::Newest, &starts);
        at(&run, 25).await;
        task.cancel();
        spawn(&run, (leader + 1) % 3, Missed::Newest, &starts);
        assert_on_time(&run, &starts, 40).await;
        Ok(())
    });
}

/// A single clock cannot be checked, so second 70 runs early. It must not run again, and neither must the
/// times that come up again when the clock is then set back too far.
#[test]
fn single_node_runs_the_times_that_it_has_jumped_over_after_its_clock_is_corrected() {
    simulate(1, |run| async move {
        let starts = Starts::default();
        spawn(&run, 0, Missed::Newest, &starts);
        for (second, by_ms) in [(12, 60_000), (14, -60_000), (45, -30_000), (68, 20_000)] {
            at(&run, second).await;
            set_clock(&run, 0, by_ms)?;
        }
        at(&run, 95).await;
        assert_eq!(due_times(&starts), [10, 70, 20, 30, 40, 50, 60, 80]);
        assert_eq!(totals(&runs(&run).await), [8, 0, 0, 0]);
        Ok(())
    });
}

/// All clocks jump, which leaves the same ledger as a holder of 0.1.2 whose own clock has jumped.
#[test]
#[ignore = "slow"]
fn ledger_that_is_in_the_future_blocks_no_later_holder() {
    simulate(3, |run| async move {
        let starts = Starts::default();
        let mut task = spawn(&run, 0, Missed::Newest, &starts);
        for (second, by_ms) in [(11, 3_600_000), (16, -3_600_000)] {
            at(&run, second).await;
            (0..3).try_for_each(|node| set_clock(&run, node, by_ms))?;
        }
        // Nobody holds the lease at second 50.
        for (node, second, pause) in [(1, 35, 0), (2, 45, 8)] {
            at(&run, second).await;
            task.cancel();
            run.sleep(SECOND * pause).await;
            task = spawn(&run, node, Missed::Newest, &starts);
        }
        at(&run, 65).await;
        assert_eq!(due_times(&starts), [10, 3610, 20, 30, 40, 50, 60]);
        assert_eq!(totals(&runs(&run).await), [7, 0, 0, 354]);
        assert_eq!(logs::count("renumber"), 0);
        Ok(())
    });
}

/// After `renumber`, nothing but the ledger says which times have run.
#[test]
fn renumber_keeps_one_outcome_for_each_due_time() {
    simulate(1, |run| async move {
        let starts = Starts::default();
        spawn(&run, 0, Missed::Newest, &starts);
        for (second, by_ms) in [(12, 3_600_000), (14, -3_600_000)] {
            at(&run, second).await;
            set_clock(&run, 0, by_ms)?;
        }
        store_on(&run, 0).lease("job").renumber().await?;
        at(&run, 45).await;
        assert_eq!(due_times(&starts), [10, 3610, 20, 30, 40]);
        assert_eq!(totals(&runs(&run).await), [5, 0, 0, 356]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn holder_with_the_right_clock_runs_on_time_although_its_only_peer_is_behind() {
    simulate(2, |run| async move {
        set_clock(&run, 1, -DAY_MS)?;
        let starts = Starts::default();
        spawn(&run, 0, Missed::Newest, &starts);
        assert_on_time(&run, &starts, 20).await;
        assert!(logs::count("no majority shows which is right") > 0);
        Ok(())
    });
}

/// Both clocks jump, and only that of the first holder stays ahead.
#[test]
#[ignore = "slow"]
fn run_in_the_future_does_not_make_the_next_holder_follow_a_wrong_clock() {
    simulate(2, |run| async move {
        let starts = Starts::default();
        let task = spawn(&run, 0, Missed::Newest, &starts);
        at(&run, 11).await;
        (0..2).try_for_each(|node| set_clock(&run, node, 3_600_000))?;
        at(&run, 18).await;
        task.cancel();
        set_clock(&run, 1, -3_600_000)?;
        spawn(&run, 1, Missed::Newest, &starts);
        at(&run, 45).await;
        assert_eq!(due_times(&starts), [10, 3610, 20, 30, 40]);
        Ok(())
    });
}

/// Second 70 runs early. After the correction, the second schedule is cancelled while it waits for its turn.
#[test]
fn skip_at_a_reclaimed_time_does_not_repeat_a_run_that_was_early() {
    simulate(1, |run| async move {
        let attempts = super::Attempts::default();
        let spawn = |cron| super::spawn(&run, 0, schedule(&run, 0, cron).retries(1), 2, &attempts);
        let first = spawn(EVERY_TEN);
        at(&run, 5).await;
        let second = spawn("*/20 * * * * *");
        for (second, by_ms) in [(13, 60_000), (19, -60_000)] {
            at(&run, second).await;
            set_clock(&run, 0, by_ms)?;
        }
        at(&run, 21).await;
        second.cancel();
        at(&run, 25).await;
        first.cancel();
        at(&run, 26).await;
        spawn(EVERY_TEN);
        at(&run, 45).await;
        assert_eq!(super::due_times(&attempts), [10, 60, 70, 20, 30, 40]);
        assert_eq!(runs(&run).await.interrupted, 0);
        Ok(())
    });
}
