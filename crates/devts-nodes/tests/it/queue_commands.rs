//! Tests of how many Raft commands the workers of a job queue need.

use crate::queues::{drained, jobs, log_length, scenario};
use devts::sim::Shared;
use futures_util::future::try_join_all;
use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;

/// Lets other tasks run. Unlike a sleep, this is not rounded up to a millisecond.
async fn yield_times(mut count: u64) {
    poll_fn(|cx| {
        let Some(remaining) = count.checked_sub(1) else { return Poll::Ready(()) };
        count = remaining;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[test]
#[ignore = "slow"]
fn short_jobs_that_start_together_are_reported_in_one_command() {
    scenario(8, async |run| {
        let queue = jobs(&run, 0);
        try_join_all((0..200).map(|job| queue.push(job).into_future())).await?;
        let length = log_length(&run).await;
        jobs(&run, 1).workers(10, async |job| yield_times(job % 10 * 5).await);
        assert_eq!(drained(&run).await.completed, 200);
        assert_eq!(log_length(&run).await - length, 1 + 200 / 10);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn idle_workers_do_not_all_claim_each_job() {
    scenario(10, async |run| {
        (0..3).for_each(|at| _ = jobs(&run, at).workers(4, async |_| ()));
        jobs(&run, 0).push(0).await?;
        drained(&run).await;
        let length = log_length(&run).await;
        for job in 0..30 {
            jobs(&run, job % 3).push(0).await?;
            run.sleep(Duration::from_millis(200)).await;
        }
        assert_eq!(drained(&run).await.completed, 31);
        // A job needs a push, a claim and a completion. With a claim from each worker, it would need five.
        let commands = log_length(&run).await - length;
        assert!(commands < 30 * 3 + 10, "30 jobs took {commands} commands");
        Ok(())
    });
}

#[test]
fn workers_that_have_lost_races_take_the_jobs_for_which_the_winner_has_no_capacity() {
    scenario(5, async |run| {
        let started = Shared::<u32>::default();
        for at in 0..3 {
            let started = started.clone();
            jobs(&run, at).grace_period(Duration::ZERO).workers(1, async move |_| {
                started.with(|started| *started += 1);
                pending::<()>().await;
            });
        }
        for pushed in 1..=3 {
            jobs(&run, 0).push(0).await?;
            run.sleep(Duration::from_millis(300)).await;
            assert_eq!(started.get(), pushed);
        }
        Ok(())
    });
}
