//! Tests that a bound of a job queue harms only what reaches it, and is announced before.

use crate::queues::{drained, jobs, node, queues, scenario};
use bytes::Bytes;
use devts::sim::{Shared, block_on};
use devts_fixtures::{SECOND, logs};
use devts_nodes::queue::{QueueError, Queues, QueuesHandle};
use devts_nodes::store::Store;
use futures_util::future::try_join_all;
use std::path::Path;
use std::time::Duration;

#[test]
fn dead_letters_use_none_of_the_capacity() {
    scenario(5, async |run| {
        let queue = jobs(&run, 0).capacity(3).max_attempts(1);
        queue.workers(4, async |job| if job == 0 { Err("410 Gone") } else { Ok(()) });
        for job in [0, 0, 0, 0, 0, 1] {
            queue.push(job).await?;
            run.sleep(SECOND / 5).await;
        }
        let stats = drained(&run).await;
        assert_eq!((stats.dead, stats.completed), (5, 1));
        Ok(())
    });
}

#[test]
fn capacity_in_bytes_refuses_large_jobs_before_the_capacity_in_jobs() {
    scenario(5, async |run| {
        let queue = queues(&run, 0).queue::<Bytes>("images").capacity(100).capacity_bytes(25_000);
        let image = Bytes::from(vec![0; 10_000]);
        for _ in 0..2 {
            queue.push(image.clone()).await?;
        }
        assert!(matches!(queue.push(image).await, Err(QueueError::Full { jobs: 2, .. })));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn job_that_pushes_a_thousand_jobs_one_by_one_is_told_about_push_all() {
    scenario(60, async |run| {
        logs::capture();
        let mails = jobs(&run, 0);
        let newsletters = queues(&run, 0).queue::<u64>("newsletters");
        newsletters.workers(1, async move |readers| {
            try_join_all((0..readers).map(|reader| mails.push(reader).into_future())).await.map(drop)
        });
        for (readers, warnings) in [(999, 0), (1000, 1)] {
            newsletters.push(readers).await?;
            run.sleep(10 * SECOND).await;
            assert_eq!(logs::count("has pushed 1000 jobs one by one"), warnings);
        }
        Ok(())
    });
}

#[test]
fn queue_is_announced_at_80_percent() {
    scenario(10, async |run| {
        logs::capture();
        let queue = jobs(&run, 0).capacity(10);
        let percent = async || {
            run.sleep(2 * SECOND).await;
            let gauges = node(&run, 0).stats().await.unwrap().labeled_gauges;
            let gauge = gauges.into_iter().find(|gauge| gauge.name == "devts_bound_used_percent");
            (
                gauge.and_then(|gauge| gauge.series.get("job_queue").copied()),
                logs::count("holds 8 unfinished jobs"),
            )
        };
        for job in 0..7 {
            queue.push(job).await?;
        }
        assert_eq!(percent().await, (Some(70), 0));
        queue.push(7).await?;
        assert_eq!(percent().await, (Some(80), 1));
        queue.workers(8, async |_| ());
        assert_eq!(percent().await, (Some(0), 1));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn full_queues_block_neither_another_queue_nor_a_raised_capacity() {
    block_on(1, async |runtime| {
        let store = Store::on(runtime.disk(Path::new("store"))?).machine::<Queues>();
        let queues = QueuesHandle::from(devts::join((), store).expect(1).runtime(runtime.clone()).await?);
        let large = Bytes::from(vec![0; 250 << 10]);
        let fill = async |name| {
            let queue = queues.queue::<Bytes>(name);
            let mut count = 0;
            loop {
                match queue.push(large.clone()).await {
                    Ok(_) => count += 1,
                    Err(error) => return (count, error),
                }
            }
        };
        assert!(matches!(fill("first").await, (261, QueueError::Full { .. })));
        assert!(matches!(fill("second").await, (261, QueueError::Full { .. })));
        assert_eq!(fill("third").await, (174, QueueError::AllFull));

        let raised = queues.queue::<Bytes>("first").capacity(1_000_000);
        assert_eq!(raised.push_all([large.clone(), large.clone()]).await?.queued, 2);
        queues
            .queue::<Bytes>("first")
            .push(large)
            .await
            .expect("the raised capacity applies to every caller");
        devts::Result::Ok(())
    })
    .unwrap();
}

#[test]
#[ignore = "slow"]
fn job_that_pushes_into_a_full_queue_waits_instead_of_starting_again() {
    scenario(30, async |run| {
        let mails = jobs(&run, 0).capacity(5);
        let sent = Shared::<Vec<u64>>::default();
        let outbox = sent.clone();
        let host = node(&run, 0);
        mails.workers(2, async move |reader| {
            host.sleep(SECOND / 2).await;
            outbox.with(|sent| sent.push(reader));
        });
        let newsletters = queues(&run, 0).queue::<()>("newsletters");
        newsletters.workers(1, async move |()| {
            for reader in 0..30 {
                mails.push(reader).dedup_key(format!("reader/{reader}")).await?;
            }
            devts::Result::Ok(())
        });
        newsletters.push(()).await?;
        run.sleep(15 * SECOND).await;
        sent.with(|sent| sent.sort_unstable());
        assert_eq!(sent.get(), Vec::from_iter(0..30));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn job_can_push_its_own_next_run_with_its_own_key() {
    scenario(20, async |run| {
        let queue = jobs(&run, 0);
        let polls = Shared::<Vec<u64>>::default();
        let recorded = polls.clone();
        let next = queue.clone();
        queue.workers(4, async move |poll| {
            recorded.with(|polls| polls.push(poll));
            next.push(poll + 1).delay(2 * SECOND).dedup_key("feed").await
        });
        queue.push(0).dedup_key("feed").await?;
        run.sleep(3 * SECOND).await;
        assert!(jobs(&run, 1).push(0).dedup_key("feed").await?.is_duplicate, "there is never a second chain");
        run.sleep(6 * SECOND).await;
        assert_eq!(polls.get(), [0, 1, 2, 3, 4]);
        Ok(())
    });
}

#[test]
fn push_that_is_discarded_for_a_running_or_different_job_is_logged() {
    scenario(5, async |run| {
        logs::capture();
        let waiting = queues(&run, 0).queue::<u64>("waiting");
        for job in [1, 1] {
            waiting.push(job).dedup_key("key").await?;
        }
        assert_eq!(logs::count("discarded a push"), 0);
        assert!(waiting.push(2).dedup_key("key").await?.is_duplicate);
        assert_eq!(logs::count("but has different content"), 1);

        let running = jobs(&run, 0).grace_period(Duration::ZERO);
        running.workers(1, async |_| std::future::pending::<()>().await);
        running.push(1).dedup_key("key").await?;
        run.sleep(SECOND).await;
        assert!(running.push(1).dedup_key("key").await?.is_duplicate);
        assert_eq!(logs::count("but is already running"), 1);
        let counters = node(&run, 0).stats().await?.custom_counters;
        assert_eq!(
            counters.iter().find(|counter| counter.name == "devts_job_duplicates_total").unwrap().value,
            3
        );
        Ok(())
    });
}
