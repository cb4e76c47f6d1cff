//! A worker is reported as broken only if its host is at fault, and not its jobs.

use super::hosts::{Hosts, with_instances};
use devts::Result;
use devts_fixtures::{MILLISECOND, SECOND, logs};
use devts_nodes::queue::Queue;

const WARNING: &str = "leaves its jobs to other workers";
const LEADER: usize = 0;
/// The jobs from this number on fail on every instance.
const BAD: u64 = 1_000_000;

async fn start_workers(
    hosts: &Hosts,
    broken: Option<usize>,
    configure: fn(Queue<u64>) -> Queue<u64>,
) -> Result {
    hosts.queues[LEADER].store().take_leadership().await?;
    for instance in 0..3 {
        let world = hosts.world.clone();
        configure(hosts.jobs(instance)).workers(1, async move |job| {
            if job >= BAD || broken == Some(instance) {
                return Err("cannot resolve the name");
            }
            world.sleep(if job < 100 { 200 * MILLISECOND } else { 10 * SECOND }).await;
            Ok(())
        });
    }
    Ok(())
}

/// The leader learns of its own jobs first, so its worker gets them unless it is busy.
async fn push_slowly(hosts: &Hosts, jobs: impl Iterator<Item = u64>) -> Result {
    for job in jobs {
        hosts.jobs(LEADER).push(job).await?;
        hosts.sleep(SECOND).await;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn jobs_that_fail_everywhere_report_no_host() {
    let policies: [fn(Queue<u64>) -> Queue<u64>; 3] =
        [|queue| queue, |queue| queue.max_attempts(1), |queue| queue.backoff(30 * SECOND, 30 * SECOND)];
    for configure in policies {
        with_instances(3, async |hosts| {
            start_workers(hosts, None, configure).await?;
            push_slowly(hosts, (0..40).map(|job| if job % 10 < 4 { BAD + job } else { job })).await?;
            assert_eq!(hosts.jobs(1).stats().await?.completed, 24);
            assert_eq!(logs::lines(WARNING), [""; 0]);
            Ok(())
        });
    }
}

#[test]
fn jobs_that_need_another_binary_report_no_host() {
    with_instances(3, async |hosts| {
        hosts.queues[LEADER].store().take_leadership().await?;
        hosts.queues[LEADER].queue::<String>("jobs").workers(1, async |_| ());
        hosts.jobs(1).workers(1, async |_| ());
        push_slowly(hosts, 0..15).await?;
        assert!(logs::count("is left for another binary") > 0);
        assert_eq!(logs::lines(WARNING), [""; 0]);
        Ok(())
    });
}

#[test]
fn host_is_reported_once_its_job_has_completed_elsewhere() {
    with_instances(3, async |hosts| {
        start_workers(hosts, Some(LEADER), |queue| queue).await?;
        push_slowly(hosts, 0..10).await?;
        assert_eq!(logs::count(WARNING), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn host_is_reported_without_retries_once_its_failures_have_lasted() {
    with_instances(3, async |hosts| {
        start_workers(hosts, Some(LEADER), |queue| queue.max_attempts(1)).await?;
        hosts.jobs(1).push_all(100..1000).await?;
        hosts.sleep(60 * SECOND).await;
        assert_eq!(logs::count(WARNING), 0);
        hosts.sleep(540 * SECOND).await;
        assert_eq!(logs::count(WARNING), 1);
        Ok(())
    });
}
