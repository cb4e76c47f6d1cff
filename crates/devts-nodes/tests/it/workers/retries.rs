//! How long jobs are retried, and what a handler can say about its retry.

use super::hosts::with_instances;
use anyhow::Context;
use devts::sim::{Fault, Shared};
use devts::{Error, Result};
use devts_fixtures::{HOUR, MINUTE, SECOND, logs};
use devts_nodes::queue::Retry;
use devts_nodes::store::{Leases, leases};
use std::time::{Duration, UNIX_EPOCH};

#[test]
#[ignore = "slow"]
fn failing_job_is_retried_every_hour_for_weeks() {
    with_instances(1, async |hosts| {
        hosts.jobs(0).workers(1, async |_| Err::<(), _>("503 Service Unavailable"));
        hosts.jobs(0).push(0).await?;
        for _ in 0..14 * 24 {
            hosts.skip(HOUR).await;
        }
        let stats = hosts.jobs(0).stats().await?;
        assert_eq!((stats.dead, stats.unfinished()), (0, 1));
        assert!(stats.failures >= 14 * 24, "{}", stats.failures);
        Ok(())
    });
}

#[test]
fn postponed_job_runs_again_on_time_without_using_an_attempt() {
    with_instances(1, async |hosts| {
        let node = hosts.queues[0].store().node().clone();
        let runs = Shared::<Vec<(Duration, u32)>>::default();
        let recorded = runs.clone();
        hosts.jobs(0).max_attempts(1).workers_with(1, async move |_, attempt| {
            recorded.with(|runs| runs.push((node.now(), attempt.number)));
            match recorded.get().len() {
                1 => Err(Retry::after(5 * SECOND)),
                2 => Err(Retry::at(UNIX_EPOCH + node.wall() + 7 * SECOND)),
                3 => Err(Retry::after(Duration::ZERO)),
                4 => Err(Retry::at(UNIX_EPOCH - HOUR)),
                _ => Ok(()),
            }
        });
        hosts.jobs(0).push(0).await?;
        hosts.sleep(20 * SECOND).await;
        let runs = runs.get();
        // Due times are whole milliseconds.
        let waits = runs.windows(2).map(|pair| (pair[1].0 - pair[0].0 + SECOND / 1000).as_secs());
        assert_eq!(waits.collect::<Vec<_>>(), [5, 7, 1, 1]);
        assert!(runs.iter().all(|(_, number)| *number == 1));
        let stats = hosts.jobs(0).stats().await?;
        assert_eq!((stats.completed, stats.failures, logs::count("queue \"jobs\"")), (1, 0, 0));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn time_of_a_postponement_ignores_the_wrong_clock_of_its_worker() {
    with_instances(3, async |hosts| {
        hosts.apply(&Fault::WallJump { node: hosts.machines[1].id(), by_ms: 3_600_000 });
        hosts.sleep(5 * SECOND).await;
        let due = UNIX_EPOCH + hosts.queues[0].store().node().wall() + 10 * SECOND;
        let runs = Shared::<u32>::default();
        let counted = runs.clone();
        hosts.jobs(1).workers(1, async move |_| {
            counted.with(|runs| *runs += 1);
            if counted.get() == 1 { Err(Retry::at(due)) } else { Ok(()) }
        });
        hosts.jobs(0).push(0).await?;
        hosts.sleep(9 * SECOND).await;
        assert_eq!(runs.get(), 1);
        hosts.sleep(2 * SECOND).await;
        assert_eq!(runs.get(), 2);
        Ok(())
    });
}

#[test]
fn absurd_postponement_is_an_ordinary_failure() {
    with_instances(1, async |hosts| {
        let jobs = hosts.jobs(0).max_attempts(2);
        jobs.workers(2, async |seconds| Err::<(), _>(Retry::after(Duration::from_secs(seconds))));
        jobs.push(1_800_000_000).await?;
        jobs.push(u64::MAX).await?;
        hosts.sleep(3 * SECOND).await;
        let dead = hosts.queues[0].dead_jobs("jobs", None).await?;
        assert_eq!(dead.iter().map(|job| job.attempts).collect::<Vec<_>>(), [2, 2]);
        assert!(dead.iter().all(|job| job.error.starts_with("it cannot be postponed by more than 365 days")));
        Ok(())
    });
}

#[test]
fn job_that_is_postponed_for_ever_is_logged() {
    with_instances(1, async |hosts| {
        hosts.jobs(0).workers(1, async |_| Err::<(), _>(Retry::after(10 * SECOND)));
        let id = hosts.jobs(0).push(0).await?.id;
        hosts.sleep(SECOND).await;
        hosts.skip(50 * MINUTE).await;
        assert_eq!(logs::count("postponed"), 0);
        hosts.skip(20 * MINUTE).await;
        assert_eq!(logs::count(&format!("job {id} is still being postponed after 1 h")), 1);
        Ok(())
    });
}

#[test]
fn initial_delay_does_not_count_as_postponement() {
    with_instances(1, async |hosts| {
        hosts.jobs(0).workers(1, async |_| Err::<(), _>(Retry::after(10 * SECOND)));
        hosts.jobs(0).push(0).delay(2 * HOUR).await?;
        hosts.skip(2 * HOUR).await;
        hosts.sleep(30 * SECOND).await;
        assert_eq!(logs::count("postponed"), 0);
        hosts.skip(70 * MINUTE).await;
        assert_eq!(logs::count("postponed"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn short_backoff_slows_down_after_twenty_attempts() {
    with_instances(1, async |hosts| {
        let jobs = hosts.jobs(0).backoff(SECOND / 100, SECOND / 10);
        jobs.workers(1, async |_| Err::<(), _>("bug in user code"));
        jobs.push(0).await?;
        hosts.sleep(2 * MINUTE).await;
        let stats = jobs.stats().await?;
        assert!((26..=28).contains(&stats.failures) && stats.dead == 0, "{stats:?}");
        Ok(())
    });
}

/// The number of ways in which [`wrap`] passes an error on.
const WRAPPINGS: u64 = 5;

fn wrap(retry: Retry, wrapping: u64) -> Result {
    let result = Err::<(), _>(retry);
    match wrapping {
        0 => Ok(result?),
        1 => result.map_err(|retry| Error::from_boxed(retry.into())),
        2 => result.context("cannot send"),
        3 => result.context("inner").context("outer"),
        _ => Ok(result.map_err(std::io::Error::other)?),
    }
}

#[test]
fn retry_takes_effect_through_any_wrapper_in_both_kinds_of_worker() {
    with_instances(1, async |hosts| {
        let queue = |name| hosts.queues[0].queue::<u64>(name);
        let handler = |job| match job < WRAPPINGS {
            true => wrap(Retry::never("no such user"), job),
            false => wrap(Retry::after(HOUR), job - WRAPPINGS),
        };
        queue("async").workers(4, async move |job| anyhow::Ok(handler(job)?));
        queue("blocking").blocking_workers(4, handler);
        for name in ["async", "blocking"] {
            for job in 0..2 * WRAPPINGS {
                queue(name).push(job).await?;
            }
            hosts.sleep(3 * SECOND).await;
            let stats = queue(name).stats().await?;
            assert_eq!([stats.dead, stats.failures, stats.delayed], [WRAPPINGS; 3], "{name}");
            let dead = hosts.queues[0].dead_jobs(name, None).await?;
            assert!(
                dead.iter().all(|job| job.error.ends_with("permanent failure: no such user")),
                "{dead:?}"
            );
            assert_eq!(dead[2].error, "cannot send: permanent failure: no such user");
        }
        Ok(())
    });
}

#[test]
fn scheduled_run_can_rule_out_its_retries_but_cannot_be_postponed() {
    with_instances(1, async |hosts| {
        let store = hosts.queues[0].store();
        let schedule = |name| Result::Ok(store.lease(name).schedule("10 0 0 * * *", "UTC")?.retries(1));
        schedule("never")?.spawn(async |_, _| Err(Retry::never("no such file").into()));
        schedule("later")?.spawn(async |_, _| Err(Retry::after(HOUR).into()));
        hosts.sleep(30 * SECOND).await;
        assert_eq!(logs::count("permanent failure: no such file. It will not be retried"), 1);
        assert_eq!(logs::count("a scheduled run cannot be postponed"), 2);
        let Some(Leases::Current(leases)) = leases(store.node()).await? else { panic!("no leader") };
        let attempts =
            leases.iter().map(|lease| (&*lease.name, lease.runs.as_ref().unwrap().recent[0].attempts));
        assert_eq!(attempts.collect::<Vec<_>>(), [("later", 2), ("never", 1)]);
        Ok(())
    });
}
