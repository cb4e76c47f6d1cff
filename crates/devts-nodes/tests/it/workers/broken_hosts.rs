//! A worker whose jobs keep failing leaves them to others, but only if that helps.

use super::hosts::{Hosts, with_instances};
use devts::sim::{Fault, Shared};
use devts::{Error, Result};
use devts_fixtures::disks::set_sync_time;
use devts_fixtures::{MILLISECOND, MINUTE, SECOND, logs};
use devts_nodes::queue::{Queue, Retry};
use std::collections::BTreeMap;
use std::time::Duration;

const LEADER: usize = 0;
const JOB_TIME: Duration = Duration::from_millis(200);
const WARNING: &str = "leaves its jobs to other workers";

#[derive(Clone, Copy, Debug)]
struct Run {
    instance: usize,
    job: u64,
    started: Duration,
    is_completed: bool,
}

/// Workers that record their runs.
struct Workers {
    runs: Shared<Vec<Run>>,
    broken: Shared<Vec<usize>>,
}

impl Workers {
    /// A job with a number from [`BAD`] on fails on every instance.
    async fn start(
        hosts: &Hosts,
        instances: &[usize],
        configure: fn(Queue<u64>) -> Queue<u64>,
    ) -> Result<Workers> {
        hosts.queues[LEADER].store().take_leadership().await?;
        let workers = Workers { runs: Shared::default(), broken: Shared::default() };
        for &instance in instances {
            let world = hosts.world.clone();
            let runs = workers.runs.clone();
            let broken = workers.broken.clone();
            configure(hosts.jobs(instance)).workers(4, async move |job| {
                let is_completed = job < BAD && !broken.get().contains(&instance);
                runs.with(|runs| runs.push(Run { instance, job, started: world.now(), is_completed }));
                match job {
                    _ if is_completed => world.sleep(JOB_TIME).await,
                    HOPELESS.. => return Err(Error::from(Retry::never("no such user"))),
                    THROTTLED.. => return Err(Error::from(Retry::after(MINUTE))),
                    _ => return Err(Error::msg("cannot resolve the name")),
                }
                Ok(())
            });
        }
        Ok(workers)
    }

    fn count(&self, is_counted: impl Fn(&Run) -> bool) -> usize {
        self.runs.with(|runs| runs.iter().filter(|run| is_counted(run)).count())
    }

    /// Pushes the jobs at this interval, and returns the longest time from a push to the first run.
    async fn longest_wait(
        &self,
        hosts: &Hosts,
        jobs: impl IntoIterator<Item = u64>,
        interval: Duration,
    ) -> Duration {
        let mut pushed = BTreeMap::new();
        for job in jobs {
            pushed.insert(job, hosts.world.now());
            hosts.jobs(1).push(job).await.unwrap();
            hosts.sleep(interval).await;
        }
        let runs = self.runs.get();
        let wait =
            |(job, pushed): (u64, Duration)| runs.iter().find(|run| run.job == job).unwrap().started - pushed;
        pushed.into_iter().map(wait).max().unwrap()
    }
}

const BAD: u64 = 1_000_000;
const THROTTLED: u64 = 2 * BAD;
const HOPELESS: u64 = 3 * BAD;

/// Returns how long the queue takes until it has only dead letters left.
async fn time_to_drain(hosts: &Hosts) -> Result<Duration> {
    let started = hosts.world.now();
    while hosts.jobs(1).stats().await?.unfinished() > 0 {
        assert!(hosts.world.now() < started + 10 * MINUTE, "{:?}", hosts.jobs(1).stats().await?);
        hosts.sleep(20 * MILLISECOND).await;
    }
    Ok(hosts.world.now() - started)
}

#[test]
fn retry_of_a_single_job_goes_to_another_worker() {
    with_instances(3, async |hosts| {
        let workers = Workers::start(hosts, &[0, 1, 2], |queue| queue.max_attempts(2)).await?;
        workers.broken.set(vec![LEADER]);
        hosts.jobs(LEADER).push(0).await?; // so that its worker learns of the job first
        assert!(time_to_drain(hosts).await? < 2 * SECOND);
        assert_eq!([false, true].map(|outcome| workers.count(|run| run.is_completed == outcome)), [1, 1]);
        Ok(())
    });
}

#[test]
fn broken_workers_leave_a_backlog_to_the_busy_one() {
    for broken in [vec![LEADER], vec![LEADER, 1]] {
        with_instances(3, async |hosts| {
            let workers = Workers::start(hosts, &[0, 1, 2], |queue| queue.max_attempts(3)).await?;
            hosts.jobs(2).push_all(0..2000).await?;
            hosts.sleep(SECOND).await;
            workers.broken.set(broken.clone());
            let healthy = 3 - broken.len() as u32;
            assert!(time_to_drain(hosts).await? < JOB_TIME * 2000 / 4 / healthy * 11 / 10);
            let failures = workers.count(|run| !run.is_completed);
            assert!(failures < [40, 600][broken.len() - 1], "{failures} attempts have failed");
            assert_eq!(hosts.jobs(2).stats().await?.dead, 0);
            assert_eq!(
                logs::lines(WARNING).iter().filter(|line| line.starts_with("WARN")).count(),
                broken.len()
            );
            Ok(())
        });
    }
}

#[test]
fn broken_worker_passes_on_the_only_slot_of_a_queue() {
    with_instances(3, async |hosts| {
        let workers = Workers::start(hosts, &[0, 1, 2], |queue| queue.cluster_concurrency(1)).await?;
        hosts.jobs(1).push_all(0..100).await?;
        hosts.sleep(SECOND).await;
        workers.broken.set(vec![LEADER]);
        assert!(time_to_drain(hosts).await? < 100 * JOB_TIME + 2 * SECOND);
        assert!(workers.count(|run| !run.is_completed) <= 3);
        Ok(())
    });
}

#[test]
fn recovered_worker_returns_within_half_a_minute() {
    with_instances(3, async |hosts| {
        let workers = Workers::start(hosts, &[0, 1, 2], |queue| queue).await?;
        workers.broken.set(vec![LEADER]);
        hosts.jobs(1).push_all(0..8000).await?;
        hosts.sleep(2 * MINUTE).await;
        workers.broken.set(vec![]);
        hosts.sleep(31 * SECOND).await;
        let since = hosts.world.now();
        hosts.sleep(10 * SECOND).await;
        assert!(workers.count(|run| run.instance == LEADER && run.started >= since) >= 180);
        Ok(())
    });
}

#[test]
fn recovered_worker_takes_over_when_the_others_are_gone() {
    with_instances(3, async |hosts| {
        let workers = Workers::start(hosts, &[LEADER, 2], |queue| queue).await?;
        workers.broken.set(vec![LEADER]);
        workers.longest_wait(hosts, 0..60, SECOND).await;
        workers.broken.set(vec![]);
        hosts.apply(&Fault::kill(hosts.machines[2].id()));
        assert!(workers.longest_wait(hosts, 60..61, SECOND).await < 300 * MILLISECOND);
        assert!(workers.longest_wait(hosts, 61..70, SECOND).await < 20 * MILLISECOND);
        Ok(())
    });
}

/// No worker yields for jobs that end with `Retry::never`, so these show how fast failures can be.
#[test]
fn jobs_that_fail_everywhere_are_not_slowed_down() {
    for instances in [&[0, 1, 2][..], &[LEADER], &[1]] {
        let times = Shared::<Vec<Duration>>::default();
        for first in [HOPELESS, BAD] {
            with_instances(3, async |hosts| {
                hosts.jobs(1).push_all(first..first + 5000).await?;
                hosts.sleep(SECOND).await;
                Workers::start(hosts, instances, |queue| queue.max_attempts(1)).await?;
                let time = time_to_drain(hosts).await?;
                times.with(|times| times.push(time));
                assert_eq!(logs::count(WARNING), 0);
                Ok(())
            });
        }
        let times = times.get();
        assert!(times[1] <= times[0] * 21 / 20, "{times:?} with workers on {instances:?}");
    }
}

#[test]
fn few_bad_jobs_do_not_delay_the_good_ones() {
    for instances in [&[0, 1, 2][..], &[LEADER]] {
        with_instances(3, async |hosts| {
            let workers = Workers::start(hosts, instances, |queue| queue).await?;
            let jobs = (0..300).map(|job| if job % 20 == 0 { BAD + job } else { job });
            let wait = workers.longest_wait(hosts, jobs, JOB_TIME).await;
            assert!(wait < 30 * MILLISECOND, "{wait:?} with workers on {instances:?}");
            Ok(())
        });
    }
}

#[test]
fn bad_jobs_in_a_backlog_cost_no_throughput() {
    with_instances(3, async |hosts| {
        let workers = Workers::start(hosts, &[0, 1, 2], |queue| queue.max_attempts(1)).await?;
        hosts.jobs(1).push_all((0..2000).map(|job| if job % 100 < 10 { BAD + job } else { job })).await?;
        let time = time_to_drain(hosts).await?;
        assert!(time < JOB_TIME * 1800 / 12 * 11 / 10, "{time:?}");
        assert_eq!(workers.count(|run| run.is_completed), 1800);
        Ok(())
    });
}

#[test]
fn retry_is_no_failure_of_the_worker() {
    with_instances(3, async |hosts| {
        let workers = Workers::start(hosts, &[LEADER], |queue| queue).await?;
        let jobs = (THROTTLED..THROTTLED + 10).chain(HOPELESS..HOPELESS + 10).chain(0..1);
        assert!(workers.longest_wait(hosts, jobs, SECOND).await < 20 * MILLISECOND);
        Ok(())
    });
}

/// Starts a healthy worker whose jobs each take this long.
fn start_slow_worker(hosts: &Hosts, instance: usize, time: Duration) {
    let world = hosts.world.clone();
    hosts.jobs(instance).workers(4, async move |_: u64| {
        world.sleep(time).await;
    });
}

#[test]
fn bad_jobs_do_not_stop_a_worker_whose_peer_is_busy_with_long_jobs() {
    with_instances(3, async |hosts| {
        start_slow_worker(hosts, 2, 5 * MINUTE);
        hosts.jobs(1).push_all(100..104).await?;
        hosts.sleep(SECOND).await;
        let workers = Workers::start(hosts, &[LEADER], |queue| queue).await?;
        hosts.jobs(1).push_all((BAD..BAD + 20).chain(0..20)).await?;
        hosts.sleep(10 * SECOND).await;
        let failures = workers.count(|run| !run.is_completed);
        assert_eq!(workers.count(|run| run.is_completed), 20, "after {failures} failed attempts");
        Ok(())
    });
}

#[test]
fn broken_worker_leaves_a_backlog_of_retries_to_the_others() {
    with_instances(3, async |hosts| {
        let configure: fn(Queue<u64>) -> Queue<u64> =
            |queue| queue.max_attempts(3).backoff(10 * SECOND, 10 * SECOND);
        let healthy = Workers::start(hosts, &[1, 2], configure).await?;
        healthy.broken.set(vec![1, 2]);
        hosts.jobs(1).push_all(0..1000).await?;
        hosts.sleep(4 * SECOND).await;
        assert_eq!(healthy.count(|run| !run.is_completed), 1000, "the outage must fail each job once");
        healthy.broken.set(vec![]);
        let newcomer = Workers::start(hosts, &[LEADER], configure).await?;
        newcomer.broken.set(vec![LEADER]);
        time_to_drain(hosts).await?;
        let failures = newcomer.count(|run| !run.is_completed);
        let dead = hosts.jobs(1).stats().await?.dead;
        assert!(failures < 40 && dead == 0, "{failures} attempts have failed, and {dead} jobs are dead");
        Ok(())
    });
}

#[test]
fn outage_of_the_provider_leaves_no_healthy_worker_suspect() {
    with_instances(3, async |hosts| {
        let workers = Workers::start(hosts, &[0, 1, 2], |queue| queue.max_attempts(1)).await?;
        workers.broken.set(vec![0, 1, 2]);
        workers.longest_wait(hosts, 0..120, SECOND).await;
        workers.broken.set(vec![]);
        workers.longest_wait(hosts, 120..123, SECOND).await;
        hosts.jobs(1).push_all(1000..1600).await?;
        let time = time_to_drain(hosts).await?;
        let warnings = logs::count(WARNING);
        assert!(time < JOB_TIME * 600 / 12 * 13 / 10 && warnings == 0, "{time:?}, with {warnings} warnings");
        Ok(())
    });
}

#[test]
fn failures_under_a_limit_are_hardly_slowed_down() {
    with_instances(3, async |hosts| {
        let world = hosts.world.clone();
        hosts.jobs(LEADER).cluster_concurrency(4).max_attempts(1).workers(4, async move |job| {
            world.sleep(SECOND + MILLISECOND * (job % 4) as u32 * 100).await;
            Err::<(), _>("503 Service Unavailable")
        });
        hosts.jobs(1).push_all(0..400).await?;
        let time = time_to_drain(hosts).await?;
        assert!(time < 115 * SECOND * 103 / 100, "{time:?}");
        Ok(())
    });
}

/// Its commands reach the leader, but it learns nothing of the jobs that they claim. A repetition would
/// race with the expiry, so the test varies the time of the claim.
#[test]
fn worker_whose_replica_is_far_behind_does_not_keep_renewing_unknown_claims() {
    for delay in [20_000, 20_330, 20_660].map(Duration::from_millis) {
        with_instances(3, async |hosts| {
            Workers::start(hosts, &[2], |queue| queue).await?;
            hosts.jobs(1).push(0).delay(delay).await?;
            hosts.sleep(SECOND).await;
            set_sync_time(&hosts.machines[2], 2000);
            let store = hosts.queues[LEADER].store().clone();
            store.node().clone().spawn(async move {
                while store.put("ballast", vec![0; 1000]).await.is_ok() {
                    store.node().sleep(100 * MILLISECOND).await;
                }
            });
            hosts.sleep(20 * SECOND).await;
            assert_eq!(hosts.jobs(1).stats().await?.running, 1);
            Workers::start(hosts, &[LEADER], |queue| queue).await?;
            let time = time_to_drain(hosts).await?;
            assert!(time < 12 * SECOND, "{time:?}");
            Ok(())
        });
    }
}
