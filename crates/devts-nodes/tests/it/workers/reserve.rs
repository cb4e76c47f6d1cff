//! A bulk push leaves capacity to other pushes, and a push that needs no capacity is not refused.

use super::hosts::with_instances;
use devts_fixtures::{HOUR, SECOND};
use devts_nodes::queue::{Queue, QueueError, RemoteQueues, Retry, Selection};
use devts_nodes::store::RemoteStore;
use futures_util::future::try_join_all;
use std::time::Duration;

/// Pushes pages of the job 0 until that fails, and returns the number of unfinished jobs.
async fn import(queue: &Queue<u64>, page: usize, delay: Duration) -> u64 {
    while queue.push_all(vec![0; page]).delay(delay).stall_timeout(3 * SECOND).await.is_ok() {}
    queue.stats().await.unwrap().unfinished()
}

#[test]
fn bulk_push_leaves_the_reserve_while_its_jobs_are_postponed_or_in_backoff() {
    for (page, is_postponed) in [(300, true), (10, true), (300, false)] {
        with_instances(1, async |hosts| {
            let queue = hosts.jobs(0).capacity(200).backoff(HOUR, HOUR);
            queue.workers(20, async move |_| {
                Err::<(), _>(if is_postponed { Retry::after(HOUR).into() } else { devts::Error::msg("503") })
            });
            assert_eq!(import(&queue, page, Duration::ZERO).await, 150);
            queue.push(1).await?;
            Ok(())
        });
    }
}

#[test]
fn bulk_push_leaves_a_tenth_if_its_jobs_are_delayed_or_the_workers_have_stopped() {
    with_instances(1, async |hosts| {
        let queue = hosts.jobs(0).capacity(200);
        let workers = queue.workers(1, async |_| ());
        assert_eq!(import(&queue, 10, HOUR).await, 180);
        queue.push(1).await?;
        hosts.sleep(SECOND).await;
        workers.stop().await;
        hosts.queues[0].delete_waiting("jobs", Selection::All).await?;
        assert_eq!(import(&queue, 300, Duration::ZERO).await, 180);
        Ok(())
    });
}

#[test]
fn bulk_pushes_of_other_tenants_pass_a_stalled_import() {
    with_instances(3, async |hosts| {
        let queue = hosts.jobs(0).capacity(200).concurrency_per_key(2);
        queue.workers(20, async |tenant| if tenant == 0 { Err(Retry::after(HOUR)) } else { Ok(()) });
        import(&queue, 300, Duration::ZERO).await;
        let store = RemoteStore::new(hosts.queues[1].store().node(), hosts.queues[2].store().node().id());
        let remote = RemoteQueues::from(store).capacity(200);
        let pushes = [queue.push_all([1; 60]), queue.push_all([2; 60]), remote.push_all("jobs", [3; 60])];
        let pushes = pushes.map(|push| push.concurrency_key(u64::to_string).stall_timeout(3 * SECOND));
        try_join_all(pushes.map(IntoFuture::into_future)).await?;
        hosts.sleep(3 * SECOND).await;
        assert_eq!(queue.stats().await?.completed, 180);

        for tenant in 0..10 {
            let stalled = queue.push_all([0; 60]).concurrency_key(|_| tenant.to_string());
            stalled.stall_timeout(SECOND).await.unwrap_err();
        }
        assert_eq!(queue.stats().await?.unfinished(), 190);
        Ok(())
    });
}

#[test]
fn job_can_be_replaced_in_a_full_queue() {
    with_instances(1, async |hosts| {
        let queue = hosts.jobs(0).capacity(1);
        let workers = queue.workers(1, async |_| Err::<(), _>(Retry::never("410 Gone")));
        queue.push(0).await?;
        hosts.sleep(SECOND).await;
        workers.stop().await;
        queue.push(1).replace_key("key").await?;
        queue.push(2).replace_key("key").await?;
        // The dead letter takes the queue beyond its capacity.
        hosts.queues[0].retry_dead("jobs", Selection::All).await?;
        queue.push(3).replace_key("key").await?;
        assert!(matches!(queue.push(4).replace_key("other").await, Err(QueueError::Full { jobs: 2, .. })));
        Ok(())
    });
}
