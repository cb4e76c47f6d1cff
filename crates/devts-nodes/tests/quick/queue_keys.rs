//! Tests of the keys of jobs: for replacement, for concurrency limits and for idempotency.

use crate::queues::{Instances, drained, jobs, log_length, node, queues, scenario};
use devts::sim::{Shared, block_on};
use devts_fixtures::{SECOND, logs};
use devts_nodes::queue::{Queue, Queues, QueuesHandle, Selection};
use devts_nodes::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Observes jobs that take one second. The tens of a job's number are its tenant.
#[derive(Clone, Default)]
struct Load {
    running: BTreeMap<u64, u64>,
    peak: u64,
    peak_per_tenant: u64,
    started: Vec<u64>,
}

fn start_workers(run: &Instances, configure: impl Fn(Queue<u64>) -> Queue<u64>) -> Shared<Load> {
    let load = Shared::<Load>::default();
    for at in 0..run.len() {
        let host = node(run, at);
        let load = load.clone();
        configure(jobs(run, at)).workers(4, async move |job| {
            load.with(|load| {
                *load.running.entry(job / 10).or_default() += 1;
                load.peak = load.peak.max(load.running.values().sum());
                load.peak_per_tenant = load.peak_per_tenant.max(load.running[&(job / 10)]);
                load.started.push(job);
            });
            host.sleep(SECOND).await;
            load.with(|load| *load.running.entry(job / 10).or_default() -= 1);
        });
    }
    load
}

#[test]
fn latest_push_replaces_a_waiting_job_and_follows_a_running_one() {
    scenario(10, async |run| {
        let load = start_workers(&run, |queue| queue);
        let queue = jobs(&run, 0);
        queue.push(1).delay(3600 * SECOND).replace_key("article").await?;
        queue.push(2).replace_key("article").await?;
        run.sleep(SECOND / 2).await;
        for job in [3, 4] {
            assert!(!queue.push(job).replace_key("article").await?.is_duplicate);
        }
        assert_eq!(drained(&run).await.completed, 2);
        assert_eq!((load.get().started, load.get().peak), (vec![2, 4], 1));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn cluster_concurrency_holds_over_all_instances_without_polling() {
    scenario(20, async |run| {
        let load = start_workers(&run, |queue| queue.cluster_concurrency(5));
        let length = log_length(&run).await;
        jobs(&run, 0).push_all(0..30).await?;
        let begun = run.now();
        assert_eq!(drained(&run).await.completed, 30);
        assert_eq!(load.get().peak, 5);
        assert!(run.now() - begun < 8 * SECOND, "the limit was not used");
        assert!(log_length(&run).await - length < 80, "idle workers kept claiming");
        Ok(())
    });
}

#[test]
fn backlog_of_one_key_does_not_starve_the_others() {
    scenario(20, async |run| {
        let load = start_workers(&run, |queue| queue.concurrency_per_key(2));
        let queue = jobs(&run, 0);
        queue
            .push_all((0..10).chain([10, 11, 12, 20]))
            .concurrency_key(|job| format!("tenant/{}", job / 10))
            .await?;
        run.sleep(SECOND / 2).await;
        assert_eq!(BTreeSet::from_iter(load.get().started), [0, 1, 10, 11, 20].into());
        assert_eq!(drained(&run).await.completed, 14);
        assert_eq!(load.get().peak_per_tenant, 2);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn slot_of_a_killed_worker_becomes_free() {
    scenario(30, async |run| {
        let limited = |at| jobs(&run, at).cluster_concurrency(1);
        limited(0).workers(1, async |_| std::future::pending::<()>().await);
        limited(0).push_all(0..3).await?;
        run.sleep(SECOND).await;
        limited(1).workers(1, async |_| ());
        run.sleep(3 * SECOND).await;
        assert_eq!(limited(1).stats().await?.completed, 0);
        run.kill(0);
        assert_eq!(drained(&run).await.completed, 3);
        Ok(())
    });
}

#[test]
fn concurrency_key_without_a_limit_is_logged() {
    scenario(5, async |run| {
        logs::capture();
        jobs(&run, 0).workers(1, async |_| ());
        jobs(&run, 0).push(0).concurrency_key("tenant").await?;
        drained(&run).await;
        assert_eq!(logs::count("without `concurrency_per_key`"), 1);
        Ok(())
    });
}

#[test]
fn idempotency_key_is_the_same_in_every_attempt() {
    scenario(10, async |run| {
        let keys = Shared::<Vec<String>>::default();
        let recorded = keys.clone();
        jobs(&run, 1).max_attempts(2).workers_with(1, async move |_, attempt| {
            recorded.with(|keys| keys.push(attempt.idempotency_key.to_string()));
            Err::<(), _>("declined")
        });
        jobs(&run, 0).push(0).await?;
        drained(&run).await;
        queues(&run, 2).retry_dead("jobs", Selection::All).await?;
        drained(&run).await;
        assert_eq!((keys.get().len(), BTreeSet::from_iter(keys.get()).len()), (4, 1));
        Ok(())
    });
}

#[test]
fn equal_jobs_of_stores_with_the_same_history_have_different_idempotency_keys() {
    let first_job = |seed| {
        block_on(seed, async |runtime| {
            let store = Store::on(runtime.disk(Path::new("store"))?).machine::<Queues>();
            let store = devts::join((), store).expect(1).runtime(runtime.clone()).await?;
            let queue = QueuesHandle::from(store.clone()).queue::<u64>("payments");
            let attempts = Shared::default();
            let recorded = attempts.clone();
            queue.workers_with(1, async move |_, attempt| recorded.set(Some(attempt)));
            store.sleep(5 * SECOND - store.now()).await;
            queue.push(100).await?;
            store.sleep(SECOND).await;
            devts::Result::Ok(attempts.get().unwrap())
        })
    };
    let [staging, production] = [1, 2].map(|seed| first_job(seed).unwrap());
    assert_eq!(staging.id, production.id);
    assert_ne!(staging.idempotency_key, production.idempotency_key);
}
