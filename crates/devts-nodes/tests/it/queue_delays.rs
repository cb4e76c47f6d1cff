//! Tests that a delayed job starts neither early nor late.

use crate::queues::{Instances, drained, jobs, node, queues, scenario};
use devts::Result;
use devts::sim::{Fault, MachineId, Shared};
use devts_fixtures::SECOND;
use std::time::Duration;

/// Pushes delayed jobs on instance 0, and asserts that none starts early on instance 1.
async fn assert_never_early(run: &Instances, delay: Duration) -> Result {
    let waits = Shared::<Vec<Duration>>::default();
    let recorded = waits.clone();
    let worker = node(run, 1);
    jobs(run, 1).workers(8, async move |pushed| {
        recorded.with(|waits| waits.push(worker.wall() - Duration::from_nanos(pushed)));
    });
    for _ in 0..20 {
        jobs(run, 0).push(node(run, 1).wall().as_nanos() as u64).delay(delay).await?;
        run.sleep(Duration::from_micros(20_370)).await;
    }
    run.apply(&Fault::Heal)?;
    drained(run).await;
    let shortest = waits.get().into_iter().min().unwrap();
    assert!(shortest >= delay, "a job started {:?} early", delay - shortest);
    Ok(())
}

/// The readings that the pushing instance has of the other clocks are as old as its links are slow.
#[test]
#[ignore = "slow"]
fn job_that_is_pushed_over_a_slow_link_does_not_start_early() {
    scenario(30, async |run| {
        for other in [1, 2] {
            run.apply(&Fault::slow(MachineId(0), MachineId(other), Duration::from_millis(40)))?;
        }
        run.sleep(10 * SECOND).await;
        assert_never_early(&run, 10 * SECOND).await
    });
}

#[test]
fn distant_job_starts_on_time_although_the_clocks_jump_towards_it() {
    scenario(25, async |run| {
        let started = Shared::<Duration>::default();
        let recorded = started.clone();
        let store = queues(&run, 1).store().clone();
        jobs(&run, 1).workers(1, async move |_| recorded.set(store.time().await.unwrap()));
        run.sleep(3 * SECOND).await;
        let due = queues(&run, 1).store().time().await? + 3600 * SECOND;
        jobs(&run, 1).push(0).delay(3600 * SECOND).await?;
        run.sleep(3 * SECOND).await;
        (0..3).try_for_each(|at| run.apply(&Fault::WallJump { node: MachineId(at), by_ms: 3_590_500 }))?;
        drained(&run).await;
        let error = started.get().abs_diff(due);
        assert!(error < SECOND / 5, "the job started {error:?} from its due time");
        Ok(())
    });
}
