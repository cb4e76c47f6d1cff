//! Jobs and scheduled runs that take implausibly long, or that block their thread, are logged.

use super::blocking::block_until;
use super::hosts::with_instances;
use devts::{Process, Result};
use devts_fixtures::{MINUTE, SECOND, logs};
use devts_nodes::Services;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

const OVERDUE: &str = "has been running for";

#[test]
fn job_that_takes_far_longer_than_the_others_is_logged() {
    with_instances(1, async |hosts| {
        let world = hosts.world.clone();
        hosts.jobs(0).workers(8, async move |seconds| world.sleep(Duration::from_secs(seconds)).await);
        for _ in 0..5 {
            hosts.jobs(0).push(8).await?;
        }
        let hung = hosts.jobs(0).push(3600).await?.id;
        hosts.sleep(75 * SECOND).await;
        assert_eq!(logs::count(OVERDUE), 0);
        hosts.sleep(10 * SECOND).await;
        assert_eq!(logs::count(&format!("queue \"jobs\": job {hung} {OVERDUE}")), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn first_job_is_logged_after_ten_minutes_or_close_to_its_timeout() {
    with_instances(1, async |hosts| {
        let queue = |name| hosts.queues[0].queue::<u64>(name);
        for queue in [queue("plain"), queue("short").timeout(MINUTE), queue("long").timeout(60 * MINUTE)] {
            queue.workers(1, async |_| pending::<()>().await);
            queue.push(0).await?;
        }
        hosts.sleep(55 * SECOND).await;
        assert_eq!((logs::count(OVERDUE), logs::count("close to its timeout of 60s")), (1, 1));
        hosts.sleep(9 * MINUTE).await;
        assert_eq!(logs::count("queue \"plain\""), 0);
        hosts.sleep(10 * SECOND).await;
        assert_eq!((logs::count("queue \"plain\""), logs::count("queue \"long\"")), (1, 0));
        Ok(())
    });
}

#[test]
fn scheduled_run_that_outlasts_its_period_is_logged() {
    with_instances(1, async |hosts| {
        let store = hosts.queues[0].store();
        store.lease("hung").schedule("*/10 * * * * *", "UTC")?.spawn(async |_, _| pending().await);
        let world = hosts.world.clone();
        store.lease("slow").schedule("*/10 * * * * *", "UTC")?.spawn(async move |_, _| {
            world.sleep(15 * SECOND).await;
            Ok(())
        });
        hosts.sleep(90 * SECOND).await;
        assert_eq!((logs::count(OVERDUE), logs::count("the run of \"hung\" due at")), (1, 1));
        Ok(())
    });
}

/// Blocks the thread until `text` has been logged, which shows that the warning does not wait for the return.
fn block_until_logged(text: &str, was_logged: &AtomicBool) {
    was_logged.store(block_until(|| logs::contain(text)), SeqCst);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn handler_and_scheduled_run_are_logged_while_they_block_their_threads() -> Result {
    logs::capture();
    let process = Process::temporary()?;
    let services = Services::start(&process).await?;
    let flags = Arc::new([AtomicBool::new(false), AtomicBool::new(false)]);
    let returned = flags.clone();
    services.queue::<u64>("stuck").workers(1, async move |_| {
        block_until_logged("queue \"stuck\": the handler blocks its thread", &returned[0]);
    });
    let returned = flags.clone();
    services.lease("stuck").schedule("* * * * * *", "UTC")?.spawn(async move |_, _| {
        block_until_logged("the scheduled job \"stuck\" blocks its thread", &returned[1]);
        Ok(())
    });
    services.queue::<u64>("stuck").push(0).await?;
    // The blocked thread may be the one that drives tokio's timers. A new task wakes another, as a request
    // would.
    assert!(block_until(|| {
        tokio::spawn(async {});
        flags.iter().all(|flag| flag.load(SeqCst))
    }));
    process.stop().await
}

#[tokio::test]
#[ignore = "slow"]
#[expect(clippy::disallowed_methods, reason = "the test needs code that blocks")]
async fn handler_that_blocks_the_only_thread_is_logged_afterwards() -> Result {
    logs::capture();
    let process = Process::temporary()?;
    let services = Services::start(&process).await?;
    let images = services.queue::<u64>("images");
    images.workers(1, async |_| std::thread::sleep(SECOND * 11 / 10));
    images.push(0).await?;
    while images.stats().await?.completed == 0 {
        services.store().node().sleep(SECOND / 10).await;
    }
    process.stop().await?;
    assert!(logs::contain("queue \"images\": the handler blocks its thread"));
    Ok(())
}

#[test]
fn error_of_a_job_is_logged_without_control_characters() {
    with_instances(1, async |hosts| {
        hosts.jobs(0).max_attempts(2).workers(1, async |_| Err::<(), _>("no user\r\nsecond \x1b[2Jline"));
        hosts.jobs(0).push(0).await?;
        hosts.sleep(3 * SECOND).await;
        assert_eq!(["no user", "\r", "\nsecond", "\x1b"].map(logs::count), [2, 0, 0, 0]);
        Ok(())
    });
}
