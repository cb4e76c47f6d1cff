//! Tests the job queue on smol, with a real disk and outside of any tokio runtime.

use devts::{FeedItem, Process, Result, Smol};
use devts_nodes::Services;
use futures_util::future::{Either, select};
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

#[test]
fn jobs_are_delayed_timed_out_and_retried_on_smol() -> Result {
    Smol::global()?.block_on(async {
        let process = Process::temporary()?;
        let services = Services::start(&process).await?;
        let timeout = services.hub().node().sleep(Duration::from_secs(60));
        match select(pin!(run_job_twice(&services)), pin!(timeout)).await {
            Either::Left((result, _)) => result?,
            Either::Right(_) => panic!("the test timed out"),
        }
        process.stop().await
    })
}

/// Uses each timer of a worker: the delay of a push, the timeout of an attempt, and the backoff after it.
async fn run_job_twice(services: &Services) -> Result {
    let moment = Duration::from_millis(20);
    let queue = services.queue::<u32>("jobs").timeout(moment).backoff(moment, moment);
    let mut started = services.subscribe::<u32>("started");
    let publisher = services.clone();
    let workers = queue.workers_with(1, async move |job, attempt| {
        assert!(tokio::runtime::Handle::try_current().is_err(), "the job runs on tokio");
        if attempt.number == 1 {
            pending::<()>().await;
        }
        publisher.publish("started", job).await
    });
    queue.push(7).delay(moment).await?;
    assert_eq!(started.next().await, Some(FeedItem::Item(7)));
    while queue.stats().await?.completed == 0 {
        services.hub().node().sleep(moment).await;
    }
    workers.stop().await;
    assert!(queue.stats().await?.failures > 0);
    Ok(())
}
