//! Tests that a subscriber lags only if one of its own messages was removed.

use super::instances::{Instances, take};
use devts::Result;
use devts::sim::{Fault, MachineId};
use devts_fixtures::SECOND;
use devts_nodes::store::RemoteStore;
use devts_nodes::streams::{Cursor, RemoteStreams, Retention, StreamItem, Streams};

const SHORT: Retention =
    Retention { age: SECOND.saturating_mul(5), stream_bytes: 1000, total_bytes: 1 << 20 };

/// Returns a cursor after which the stream `busy` has lost a message, and `quiet` has not.
async fn outlast_retention(instances: &Instances) -> Result<Cursor> {
    let streams = instances.streams(0).await;
    let cursor = streams.append("quiet", 1_u64).await?;
    streams.append("busy", 1_u64).await?;
    instances.sleep(10 * SECOND).await;
    Ok(cursor)
}

async fn resume_both(streams: &Streams, cursor: Cursor) -> Result<[Option<u64>; 2]> {
    let [mut quiet, mut busy] = ["quiet", "busy"].map(|name| streams.subscribe(name, cursor));
    streams.append("quiet", 2_u64).await?;
    streams.append("busy", 2_u64).await?;
    Ok([take::<1>(&mut quiet).await[0], take::<1>(&mut busy).await[0]])
}

#[test]
fn client_that_has_missed_nothing_resumes_after_the_retention() {
    Instances::run(1, SHORT, async |instances| {
        let cursor = outlast_retention(instances).await?;
        assert_eq!(resume_both(&instances.streams(0).await, cursor).await?, [Some(2), None]);
        Ok(())
    });
}

#[test]
fn remote_client_that_has_missed_nothing_resumes_after_the_retention() {
    Instances::run(1, SHORT, async |instances| {
        let cursor = outlast_retention(instances).await?;
        let web = instances.web(0).await;
        let store = RemoteStore::of_kind(web.services.kv().node(), web.streams.store().node().kind());
        let remote = RemoteStreams::from(store);
        assert_eq!(remote.read::<u64>("quiet", Some(cursor)).await?[0].item, StreamItem::Heartbeat);
        assert_eq!(remote.read::<u64>("busy", Some(cursor)).await?[0].item, StreamItem::Lagged);
        Ok(())
    });
}

#[test]
fn clearing_what_a_client_has_received_is_no_loss_when_the_stream_fills_or_expires() {
    Instances::run(1, Retention { stream_bytes: 200, ..SHORT }, async |instances| {
        let streams = instances.streams(0).await;
        for seconds in [0, 10] {
            let cursor = streams.append("room", 1_u64).await?;
            streams.clear("room").await?;
            instances.sleep(seconds * SECOND).await;
            streams.append("room", 2_u64).await?;
            assert_eq!(take(&mut streams.subscribe("room", cursor)).await, [Some(2)]);
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn quiet_stream_resumes_after_all_instances_were_replaced() {
    Instances::run(3, SHORT, async |instances| {
        let cursor = outlast_retention(instances).await?;
        instances.force_snapshot().await?;
        for instance in 0..3 {
            instances.replace(instance).await?;
        }
        assert_eq!(resume_both(&instances.streams(2).await, cursor).await?, [Some(2), None]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn subscriber_of_a_quiet_stream_does_not_lag_when_its_instance_catches_up_from_a_snapshot() {
    Instances::run(3, SHORT, async |instances| {
        let behind = instances.streams(2).await;
        let [mut quiet, mut busy] = ["other", "busy"].map(|name| behind.subscribe(name, None));
        instances.0.apply(&Fault::isolate(MachineId(2), 3))?;
        instances.sleep(5 * SECOND).await;
        outlast_retention(instances).await?;
        instances.force_snapshot().await?;
        instances.0.heal();
        let append = async {
            assert_eq!(take(&mut busy).await, [None]);
            instances.streams(0).await.append("other", 2_u64).await.unwrap();
        };
        assert_eq!(futures_util::future::join(take(&mut quiet), append).await.0, [Some(2)]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn loss_is_reported_although_no_instance_remembers_it() {
    Instances::run(3, SHORT, async |instances| {
        let cursor = outlast_retention(instances).await?;
        instances.force_snapshot().await?;
        (0..3).try_for_each(|instance| instances.kill(instance))?;
        instances.start(0..2).await?;
        // The quiet stream is now indistinguishable from the busy one.
        assert_eq!(resume_both(&instances.streams(0).await, cursor).await?, [None, None]);
        Ok(())
    });
}
