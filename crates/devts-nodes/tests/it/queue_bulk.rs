//! Tests of bulk pushes, and of fan-outs whose parent job is retried.

use crate::queues::{Instances, drained, jobs, log_length, node, queues, scenario};
use devts::sim::Shared;
use devts_fixtures::{SECOND, logs};
use devts_nodes::queue::{QueueError, RemoteQueues, Selection};
use devts_nodes::store::RemoteStore;

type Sent = Shared<Vec<u64>>;

/// Starts workers that take 100 ms for each job.
fn start_mailers(run: &Instances, at: usize, concurrency: usize, sent: &Sent) {
    let host = node(run, at);
    let sent = sent.clone();
    jobs(run, at).workers(concurrency, async move |reader| {
        host.sleep(SECOND / 10).await;
        sent.with(|sent| sent.push(reader));
    });
}

fn sorted(sent: &Sent) -> Vec<u64> {
    sent.with(|sent| sent.sort_unstable());
    sent.get()
}

#[test]
fn bulk_push_takes_few_commands_and_keeps_its_order() {
    scenario(10, async |run| {
        let queue = jobs(&run, 0);
        let first = queue.push(0).await?.id;
        let length = log_length(&run).await;
        assert_eq!(queue.push_all(1..=2000).await?.queued, 2000);
        assert_eq!(log_length(&run).await - length, 2);
        assert!(queue.push(2001).await?.id.get() > first.get() + 2000);
        let started = Sent::default();
        let recorded = started.clone();
        queue.workers_with(1000, move |job, attempt| {
            recorded.with(|started| started.push(attempt.id.get() << 32 | job));
            async {}
        });
        assert_eq!(drained(&run).await.completed, 2002);
        assert!(sorted(&started).into_iter().map(|run| run & 0xffff).eq(0..2002));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn bulk_push_waits_for_capacity_and_leaves_some_for_other_pushes() {
    scenario(30, async |run| {
        logs::capture();
        let sent = Sent::default();
        start_mailers(&run, 1, 5, &sent);
        let queue = jobs(&run, 0).capacity(40);
        let urgent = async {
            for job in 200..210 {
                run.sleep(SECOND / 4).await;
                queue.push(job).await?;
            }
            devts::Result::Ok(())
        };
        let (bulk, urgent) = futures_util::future::join(queue.push_all(0..200).into_future(), urgent).await;
        assert_eq!((bulk?.queued, urgent?), (200, ()));
        drained(&run).await;
        assert_eq!(sorted(&sent), Vec::from_iter(0..210));
        assert_eq!(logs::count("unfinished jobs"), 0);
        Ok(())
    });
}

#[test]
fn failed_bulk_push_says_how_far_it_got() {
    scenario(10, async |run| {
        let failure = jobs(&run, 0).capacity(10).push_all(0..20).stall_timeout(SECOND).await.unwrap_err();
        assert!(matches!((failure.pushed.queued, failure.error), (10, QueueError::Full { jobs: 10, .. })));

        let texts = ["a", "a", "b", "", "c"].map(String::from);
        let failure =
            queues(&run, 0).queue("texts").push_all(texts).dedup_key(String::clone).await.unwrap_err();
        assert_eq!((failure.pushed.queued, failure.pushed.duplicates), (2, 1));
        assert!(matches!(failure.error, QueueError::Invalid { .. }));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn fan_out_resumes_after_its_instance_is_killed() {
    scenario(60, async |run| {
        let sent = Sent::default();
        start_mailers(&run, 2, 4, &sent);
        let start_newsletters = |at, readers: Vec<u64>| {
            let mails = jobs(&run, at).capacity(20);
            queues(&run, at).queue::<()>("newsletters").workers(1, async move |()| {
                for page in readers.chunks(50) {
                    mails.push_all(page.iter().copied()).await?;
                }
                devts::Result::Ok(())
            });
        };
        start_newsletters(0, (0..200).collect());
        queues(&run, 0).queue("newsletters").push(()).await?;
        run.sleep(2 * SECOND).await;
        assert!((20..150).contains(&sent.get().len()));
        run.kill(0);
        // The retry reads the readers in another order, and one has been added.
        start_newsletters(1, (0..=200).rev().collect());
        run.sleep(30 * SECOND).await;
        assert_eq!(sorted(&sent), Vec::from_iter(0..=200));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn retried_parent_repeats_no_job_but_keeps_equal_ones_and_those_of_other_parents() {
    scenario(20, async |run| {
        let sent = Sent::default();
        start_mailers(&run, 1, 4, &sent);
        let mails = jobs(&run, 0);
        let parents = queues(&run, 0).queue::<()>("parents").backoff(2 * SECOND, 2 * SECOND);
        parents.workers_with(1, async move |(), attempt| {
            mails.push_all([1, 1]).await?;
            mails.push_all([u64::from(attempt.number) * 10]).dedup_key(|_| "keyed".into()).await?;
            if attempt.number == 1 { Err(devts::Error::msg("the database went away")) } else { Ok(()) }
        });
        for expected in [vec![1, 1, 10], vec![1, 1, 1, 1, 10, 10]] {
            parents.push(()).await?;
            run.sleep(4 * SECOND).await;
            assert_eq!(sorted(&sent), expected);
        }
        assert_eq!(parents.stats().await?.completed, 2);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn handler_can_repeat_a_failed_bulk_push() {
    scenario(20, async |run| {
        let mails = jobs(&run, 0).capacity(4);
        let parents = queues(&run, 0).queue::<()>("parents");
        parents
            .workers(1, async move |()| while mails.push_all(0..10).stall_timeout(SECOND).await.is_err() {});
        parents.push(()).await?;
        run.sleep(3 * SECOND).await;
        let sent = Sent::default();
        start_mailers(&run, 1, 4, &sent);
        run.sleep(5 * SECOND).await;
        assert_eq!((sorted(&sent), parents.stats().await?.completed), (Vec::from_iter(0..10), 1));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn oldest_dead_letters_are_removed_beyond_their_number_and_age() {
    scenario(60, async |run| {
        logs::capture();
        let queue = jobs(&run, 0).max_attempts(1).dead_capacity(3).dead_retention(20 * SECOND);
        queue.workers(1, async |_| Err::<(), _>("410 Gone"));
        queue.push_all(0..5).await?;
        run.sleep(7 * SECOND).await;
        let dead = queues(&run, 1).dead_jobs("jobs", None).await?;
        assert_eq!(dead.iter().map(|job| job.payload.to_vec()).collect::<Vec<_>>(), [[2], [3], [4]]);
        assert_eq!(
            (queue.stats().await?.dead_removed, logs::count("removed the 2 oldest dead letters")),
            (2, 1)
        );
        let length = log_length(&run).await;
        run.sleep(10 * SECOND).await;
        assert_eq!(log_length(&run).await, length);
        run.sleep(10 * SECOND).await;
        let stats = queue.stats().await?;
        assert_eq!((stats.dead, stats.dead_removed, stats.bytes), (0, 5, 0));
        Ok(())
    });
}

#[test]
fn remote_client_pushes_like_an_instance() {
    scenario(10, async |run| {
        let remote = RemoteQueues::from(RemoteStore::new(&node(&run, 0), node(&run, 1).id())).capacity(4);
        let first = remote.push("jobs", &1_u64).dedup_key("key").await?;
        let second = remote.push("jobs", &1_u64).dedup_key("key").await?;
        assert_eq!((first.is_duplicate, second.is_duplicate, second.id), (false, true, first.id));
        assert!(!remote.push("jobs", &2_u64).replace_key("key").await?.is_duplicate);
        assert_eq!(remote.push_all("jobs", 3..6_u64).await?.queued, 3);
        assert!(matches!(remote.push("jobs", &6_u64).await, Err(QueueError::Full { jobs: 4, .. })));
        let sent = Sent::default();
        start_mailers(&run, 2, 4, &sent);
        drained(&run).await;
        assert_eq!(sorted(&sent), [2, 3, 4, 5]);
        assert_eq!(remote.delete_waiting("jobs", Selection::All).await?, 0);
        Ok(())
    });
}
