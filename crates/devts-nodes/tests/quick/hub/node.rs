//! Tests of the hub as a whole.

use super::scenario;
use devts::settings::Profile;
use devts::sim::SimCluster;
use devts::{FeedItem, Smol, Tokio};
use devts_fixtures::{MINUTE, Operate, SECOND, try_with_world};
use devts_nodes::presence::PresenceEvent;
use devts_nodes::{Hub, HubError, HubHandle, Kv};
use futures_util::future::{Either, select};
use std::pin::pin;
use std::time::Duration;

#[test]
fn hubs_on_tokio_and_smol_share_all_three_parts() {
    let ran = devts::block_on(async {
        let first =
            devts::join((), Hub::default()).profile(Profile::Local).runtime(Tokio::current()?).await?;
        let second = devts::join(first.address(), Hub::default()).profile(Profile::Local);
        let second = second.runtime(Smol::global()?).must_join().await?;
        let hubs = [HubHandle::from(first.clone()), HubHandle::from(second.clone())];
        match select(pin!(use_all_parts(&hubs)), pin!(first.sleep(MINUTE))).await {
            Either::Left((result, _)) => result?,
            Either::Right(_) => panic!("the test timed out"),
        }
        second.stop().await?;
        Ok(first.stop().await?)
    });
    ran.unwrap();
}

async fn use_all_parts([first, second]: &[HubHandle; 2]) -> devts::Result {
    while [first, second].iter().any(|hub| hub.node().view().owners("hub", "").count() < 2) {
        first.node().sleep(SECOND / 100).await;
    }
    let limiter = |hub: &HubHandle| hub.rate_limiter("login", 1, 60 * MINUTE).timeout(MINUTE);
    assert!(limiter(first).check("ada").await?.is_allowed());
    assert!(!limiter(second).check("ada").await?.is_allowed());

    let mut lines = first.subscribe::<u32>("room");
    second.publish("room", 7).await?;
    assert_eq!(lines.next().await, Some(FeedItem::Item(7)));

    let mut events = first.presence("room").follow::<()>();
    assert!(matches!(events.next().await, Some(PresenceEvent::Snapshot(roster)) if roster.is_empty()));
    drop(second.presence("room").track("ada", &()).await?);
    assert!(matches!(events.next().await, Some(PresenceEvent::Joined { is_first: true, .. })));
    assert!(matches!(events.next().await, Some(PresenceEvent::Left { is_last: true, .. })));
    Ok(())
}

#[test]
fn hubs_of_a_process_emit_nothing_to_its_other_nodes() {
    try_with_world(1, async |world| {
        let cluster = SimCluster::of_processes(world, 3, async |process, _| {
            process.join(Kv::default()).await?;
            Ok(process.join(Hub::default()))
        });
        cluster.start_together(0..3, 10 * SECOND).await;
        let hubs = [0, 1, 2].map(|node| HubHandle::from(cluster.node(node).unwrap()));
        let mut lines = hubs[2].subscribe::<u32>("room");
        let _online = hubs[0].presence("room").track("ada", &()).await?;
        hubs[0].publish("room", 7).await?;
        assert_eq!(lines.next().await, Some(FeedItem::Item(7)));
        assert_eq!(hubs[2].presence("room").list::<()>().await?.len(), 1);
        assert_eq!(hubs[0].node().stats().await?.counted.engine.events_emitted, 0);
        Ok(())
    });
}

#[test]
fn stopped_hub_ends_its_streams_and_fails_its_calls() {
    scenario(async |s| {
        let hub = s.hub(0);
        let mut lines = hub.subscribe::<u32>("room");
        let online = hub.presence("room").track("ada", &()).await?;
        let mut events = hub.presence("room").follow::<()>();
        events.next().await;
        hub.node().stop().await?;

        assert_eq!(lines.next().await, None);
        assert_eq!(hub.subscribe::<u32>("room").next().await, None);
        assert_eq!(events.next().await, None);
        assert!(matches!(hub.publish("room", 1).await, Err(HubError::Turn(_))));
        assert!(matches!(online.update(&()).await, Err(HubError::Turn(_))));
        assert!(matches!(hub.rate_limiter("login", 1, MINUTE).check("ada").await, Err(HubError::Turn(_))));
        Ok(())
    });
}

#[test]
fn input_past_a_limit_is_refused() {
    scenario(async |s| {
        let hub = s.hub(0);
        let long = "x".repeat(1025);
        let errors = [
            hub.publish(&long, ()).await.err(),
            hub.publish("room", "x".repeat(256 << 10)).await.err(),
            hub.presence(&long).track("ada", &()).await.err(),
            hub.presence("room").track(&long, &()).await.err(),
            hub.presence("room").track("ada", &"x".repeat(4 << 10)).await.err(),
            hub.rate_limiter(&long, 1, MINUTE).check("ada").await.err(),
            hub.rate_limiter("login", 1, MINUTE).check(&long).await.err(),
        ];
        assert!(errors.iter().all(|error| matches!(error, Some(HubError::TooLarge { .. }))), "{errors:?}");
        for (limit, period) in [(0, MINUTE), (1, Duration::ZERO), (1, Duration::MAX)] {
            assert_eq!(
                hub.rate_limiter("login", limit, period).check("ada").await,
                Err(HubError::InvalidRate)
            );
        }
        assert!(matches!(hub.publish("room", Some(None::<u8>)).await, Err(HubError::Encode(_))));
        Ok(())
    });
}

#[test]
fn the_manual_lists_exactly_the_gauges_of_a_hub() {
    scenario(async |s| {
        let page = include_str!("../../../../../docs/reference/metrics.md");
        let mut listed: Vec<&str> = page.lines().filter(|line| line.starts_with("| `devts_hub_")).collect();
        listed.sort_by_key(|row| row.split('`').nth(1));
        let gauges = s.hub(0).node().stats().await?.gauges;
        let rows: Vec<_> =
            gauges.iter().map(|gauge| format!("| `{}` | {} |", gauge.name, gauge.text)).collect();
        assert_eq!(rows, listed);
        Ok(())
    });
}

#[test]
fn hub_event_schemas_match_the_lock_file() {
    devts::testing::assert_events_locked::<Hub>("tests/data/hub-events.lock");
}

/// Auto traits are part of the API, although no signature names them.
#[expect(dead_code, reason = "it only has to compile")]
fn types_and_futures_are_send_and_sync(hub: &HubHandle, tracked: &devts_nodes::presence::Tracked) {
    fn shared(_: impl Send + Sync) {}
    fn sendable(_: impl Send + Unpin) {}
    let room = hub.presence("room");
    shared((Hub::default(), tracked, hub.subscribe::<u32>("room")));
    shared((hub.publish("room", 1), room.track("ada", &()), room.list::<()>(), tracked.update(&())));
    let limiter = hub.rate_limiter("login", 1, MINUTE);
    shared((limiter.check("ada"), limiter.check_n("ada", 2), limiter.refund("ada", 1), limiter.reset("ada")));
    sendable(room.follow::<()>());
}
