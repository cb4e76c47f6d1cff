//! A worker never runs a job without a field that holds data.

use super::hosts::{Hosts, with_instances};
use devts::Result;
use devts::sim::Shared;
use devts_fixtures::{MINUTE, SECOND, logs};
use devts_nodes::queue::Retry;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct OldRefund {
    order: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Refund {
    order: u32,
    #[serde(default)]
    amount: Option<u32>,
}

const PARTIAL: Refund = Refund { order: 1, amount: Some(5) };

/// Pushes a job, and returns whether a worker for the type `W` runs it.
async fn is_run_as<W>(hosts: &Hosts, job: impl Serialize + DeserializeOwned + Send + 'static) -> Result<bool>
where
    W: Serialize + DeserializeOwned + Send + 'static,
{
    let queues = &hosts.queues[0];
    let name = format!("queue {}", queues.stats().await?.len());
    let workers = queues.queue::<W>(&name).workers(1, async |_| ());
    queues.queue(&name).push(job).await?;
    hosts.sleep(SECOND).await;
    workers.stop().await;
    Ok(queues.queue::<W>(&name).stats().await?.completed == 1)
}

#[test]
fn job_with_a_new_field_waits_for_an_upgraded_worker() {
    with_instances(3, async |hosts| {
        let old = hosts.queues[0].queue::<OldRefund>("refund");
        old.workers(1, async |_| ());
        old.blocking_workers(1, |_| ());
        let new = hosts.queues[1].queue::<Refund>("refund");
        new.push(PARTIAL).await?;
        new.push_all([PARTIAL]).await?;
        hosts.sleep(10 * SECOND).await;
        assert_eq!(new.stats().await?.completed, 0, "an old worker has refunded the whole order");
        assert!(logs::count("amount: serde::de::IgnoredAny`") > 0);

        let paid = Shared::<Vec<Refund>>::default();
        let recorded = paid.clone();
        new.workers(1, async move |refund| recorded.with(|paid| paid.push(refund)));
        hosts.sleep(MINUTE).await;
        assert_eq!(paid.get(), [PARTIAL; 2]);
        Ok(())
    });
}

#[test]
fn new_field_is_found_at_any_depth_and_in_types_without_fields() {
    #[derive(Serialize, Deserialize)]
    struct Unit;

    #[derive(Serialize, Deserialize)]
    enum OldTask {
        Purge,
        Refund(OldRefund),
    }

    #[derive(Serialize, Deserialize)]
    enum Task {
        Purge { keep: Option<u32> },
        Refund(Refund),
    }

    with_instances(1, async |hosts| {
        for (amount, is_run) in [(None, true), (Some(0), false)] {
            let refund = Refund { order: 1, amount };
            assert_eq!(is_run_as::<OldRefund>(hosts, refund).await?, is_run);
            assert_eq!(is_run_as::<Vec<OldRefund>>(hosts, vec![refund]).await?, is_run);
            assert_eq!(is_run_as::<OldTask>(hosts, Task::Refund(refund)).await?, is_run);
            assert_eq!(is_run_as::<OldTask>(hosts, Task::Purge { keep: amount }).await?, is_run);
        }
        assert!(!is_run_as::<Unit>(hosts, PARTIAL).await?);
        assert!(is_run_as::<Unit>(hosts, Unit).await? && is_run_as::<()>(hosts, ()).await?);
        assert!(is_run_as::<OldTask>(hosts, OldTask::Purge).await?);
        Ok(())
    });
}

#[test]
fn fields_that_the_type_declares_or_writes_are_not_unknown() {
    #[derive(Serialize, Deserialize)]
    struct Removed {
        order: u32,
        #[expect(dead_code, reason = "it only accepts the field")]
        #[serde(default, skip_serializing)]
        amount: IgnoredAny,
    }

    #[derive(Serialize, Deserialize)]
    struct Renamed {
        order: u32,
        #[serde(alias = "amount")]
        cents: Option<u32>,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    struct Tagged {
        order: u32,
    }

    with_instances(1, async |hosts| {
        assert!(is_run_as::<Removed>(hosts, PARTIAL).await?);
        assert!(is_run_as::<Removed>(hosts, Removed { order: 1, amount: IgnoredAny }).await?);
        assert!(is_run_as::<Renamed>(hosts, PARTIAL).await?);
        assert!(is_run_as::<Tagged>(hosts, Tagged { order: 1 }).await?);
        assert!(!is_run_as::<Tagged>(hosts, PARTIAL).await?);
        Ok(())
    });
}

#[test]
fn dead_letter_is_not_decoded_without_a_field() {
    with_instances(1, async |hosts| {
        let refunds = hosts.queues[0].queue::<Refund>("refund");
        refunds.workers(1, async |_| Err::<(), _>(Retry::never("the bank refuses")));
        refunds.push(PARTIAL).await?;
        hosts.sleep(SECOND).await;
        let dead = hosts.queues[0].dead_jobs("refund", None).await?.remove(0);
        assert_eq!(dead.decode(), Ok(PARTIAL));
        assert!(dead.decode::<OldRefund>().unwrap_err().to_string().contains("`amount`"));
        Ok(())
    });
}
