//! Tests that busy topics, large rooms and many checks do not get in each other's way.

use super::{Scenario, drain, scenario};
use devts::FeedItem::Item;
use devts::sim::{Fault, MachineId};
use devts::{Bytes, Result};
use devts_fixtures::{MILLISECOND, MINUTE, SECOND, slow_link};
use devts_nodes::HubError;
use devts_nodes::presence::{PresenceEvent, Tracked};
use futures_util::FutureExt;
use futures_util::future::{Either, join, join_all, select, try_join_all};
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

/// Sets the latency and the megabits per second of the link between hubs 0 and 1.
fn shape_link(s: &Scenario, latency: Duration, megabits: u64) {
    s.apply(slow_link(MachineId(0), MachineId(1), latency, Some(megabits * 125_000)));
}

/// Returns keys of the limiter `api` that a hub owns.
fn keys_of(s: &Scenario, owner: usize) -> impl Iterator<Item = String> + use<> {
    let view = s.hub(owner).node().view();
    let id = s.hub(owner).node().id();
    let is_owned = move |key: &String| view.owners("hub", format!("api/{key}")).next().unwrap().id == id;
    (0..).map(|key: u32| key.to_string()).filter(is_owned)
}

/// Checks a key of `owner` through hub `caller` until `load` completes. Returns the longest virtual time that
/// a check has taken.
async fn longest_check(
    s: &Scenario,
    [caller, owner]: [usize; 2],
    load: impl Future<Output = Result>,
) -> Result<Duration> {
    let limiter = s.hub(caller).rate_limiter("api", 1000, SECOND);
    let key = keys_of(s, owner).next().unwrap();
    let mut longest = Duration::ZERO;
    let checks = async {
        loop {
            let started = s.cluster.world().now();
            assert!(limiter.check(&key).await?.is_allowed());
            longest = longest.max(s.cluster.world().now() - started);
            s.sleep(10 * MILLISECOND).await;
        }
    };
    let (Either::Left((result, _)) | Either::Right((result, _))) = select(pin!(load), pin!(checks)).await;
    result.map(|()| longest)
}

/// Publishes messages of 16 KiB through hub 0.
async fn publish(s: &Scenario, count: u32, interval: Duration) -> Result {
    for number in 0..count {
        s.hub(0).publish("bulk", (number, Bytes::from(vec![0; 16 << 10]))).await?;
        s.sleep(interval).await;
    }
    Ok(())
}

/// Tracks `count` users on hub 0, each with the metadata `(0, padding)`.
async fn crowd(s: &Scenario, count: usize, padding: usize) -> Result<Vec<Tracked>> {
    let room = s.hub(0).presence("room");
    let meta = (0_u32, Bytes::from(vec![0; padding]));
    Ok(try_join_all((0..count).map(|user| room.track(user.to_string(), &meta))).await?)
}

#[test]
fn checks_do_not_wait_behind_a_topic_that_saturates_their_link() {
    for (megabits, limit) in [(100, 60 * MILLISECOND), (10, 250 * MILLISECOND)] {
        scenario(async |s| {
            shape_link(&s, MILLISECOND, megabits);
            let flood = publish(&s, 500, 50 * MILLISECOND / megabits as u32);
            let longest = longest_check(&s, [0, 1], flood).await?;
            assert!(longest < limit, "a check took {longest:?} at {megabits} Mbit/s");
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn busy_topic_uses_a_fast_link_with_a_long_round_trip() {
    scenario(async |s| {
        shape_link(&s, 40 * MILLISECOND, 1000);
        // This is twice what a backlog holds, at more than twice the initial window per round trip.
        publish(&s, 800, 4 * MILLISECOND).await?;
        assert_eq!(s.gauge(1, "devts_hub_topic_gaps").await, 0);
        Ok(())
    });
}

#[test]
fn stopping_instance_delivers_its_backlog() {
    scenario(async |s| {
        shape_link(&s, MILLISECOND, 100);
        let mut messages = s.hub(1).subscribe::<(u32, Bytes)>("bulk");
        publish(&s, 220, Duration::ZERO).await?;
        s.hub(0).node().stop().await?;
        s.sleep(SECOND).await;
        let items = drain(&mut messages);
        assert_eq!(items.len(), 220);
        assert!(
            items.iter().zip(0..).all(|(item, sent)| matches!(item, Item((number, _)) if *number == sent))
        );
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn checks_do_not_wait_behind_the_repair_of_a_large_roster() {
    scenario(async |s| {
        s.isolate(0).await;
        let _guards = crowd(&s, 1500, 4000).await?;
        s.cluster.heal();
        shape_link(&s, MILLISECOND, 20);
        s.cluster.settled(MINUTE).await.unwrap();
        let repair = async {
            while s.gauge(1, "devts_hub_presence_entries").await < 1500 {}
            Ok(())
        };
        let longest = longest_check(&s, [1, 0], repair).await?;
        assert!(longest < 250 * MILLISECOND, "a check took {longest:?}");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn entries_that_change_between_the_pages_of_a_snapshot_never_go_back() {
    scenario(async |s| {
        s.hub(1).node().stop().await?;
        let mut guards = crowd(&s, 600, 4000).await?;
        // The snapshot takes longer than a join waits for it, so a repair follows.
        shape_link(&s, 20 * MILLISECOND, 8);
        s.cluster.start(1)?;
        let mut feed = None;
        for round in 1..400_u32 {
            guards[round as usize % 8 * 60].update(&(round, Bytes::default())).await?;
            guards.truncate(600 - round as usize / 4);
            s.sleep(20 * MILLISECOND).await;
            if feed.is_none() && s.cluster.node(1).is_some() {
                feed.insert(s.hub(1).presence("room").follow::<(u32, Bytes)>()).next().await;
            }
        }
        s.sleep(3 * SECOND).await;
        let mut rounds = BTreeMap::new();
        for event in drain(&mut feed.unwrap()) {
            if let PresenceEvent::Joined { key, entry, .. } | PresenceEvent::Updated { key, entry } = event {
                let (round, _) = entry.meta?;
                assert!(rounds.insert(key, round) < Some(round));
            }
        }
        let list = async |node| s.hub(node).presence("room").list::<(u32, Bytes)>().await;
        assert!(list(0).await? == list(1).await?);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn large_room_is_listed_at_a_join_and_empties_with_its_guards_or_its_instance() {
    scenario(async |s| {
        let mut guards = crowd(&s, 5000, 40).await?;
        let room = s.restart(1).await?.presence("room");
        assert_eq!(room.list::<(u32, Bytes)>().await?.len(), 5000);
        guards.truncate(2500);
        assert_eq!(s.hub(0).presence("room").list::<(u32, Bytes)>().await?.len(), 2500);
        s.sleep(SECOND).await;
        assert_eq!(s.gauge(1, "devts_hub_presence_entries").await, 2500);

        let mut feed = room.follow::<(u32, Bytes)>();
        feed.next().await;
        s.hub(0).node().stop().await?;
        s.sleep(SECOND).await;
        let events = drain(&mut feed);
        assert_eq!(events.len(), 2500);
        assert!(events.iter().all(|event| matches!(event, PresenceEvent::Left { is_last: true, .. })));
        Ok(())
    });
}

#[test]
fn follower_of_a_large_room_yields_and_blocks_no_other_if_it_stalls() {
    scenario(async |s| {
        let mut guards = crowd(&s, 600, 0).await?;
        let room = s.hub(0).presence("room");
        let mut stalled = room.follow::<(u32, Bytes)>();
        for _ in 0..2 {
            assert!(stalled.next().now_or_never().is_none());
            s.sleep(MILLISECOND).await;
        }
        guards.pop();
        let rosters = try_join_all((0..3).map(|_| room.list::<(u32, Bytes)>())).await?;
        assert!(rosters.iter().all(|roster| roster.len() == 599));

        // Its snapshot is from before the change.
        assert!(matches!(stalled.next().await, Some(PresenceEvent::Snapshot(roster)) if roster.len() == 600));
        assert!(matches!(stalled.next().await, Some(PresenceEvent::Left { key, .. }) if key == "599"));
        Ok(())
    });
}

#[test]
fn tabs_of_one_user_stay_together_in_a_large_room() {
    scenario(async |s| {
        let room = s.hub(0).presence("room");
        let mut guards = try_join_all((0..900).map(|tab| room.track((tab % 3).to_string(), &()))).await?;
        let mut feed = room.follow::<()>();
        let Some(PresenceEvent::Snapshot(roster)) = feed.next().await else { panic!("no snapshot") };
        assert_eq!(Vec::from_iter(roster.values().map(Vec::len)), [300; 3]);
        assert!(roster.values().all(|tabs| tabs.is_sorted_by_key(|tab| tab.id)));
        guards.clear();
        s.sleep(SECOND).await;
        let is_last = |event: &PresenceEvent<()>| matches!(event, PresenceEvent::Left { is_last: true, .. });
        assert_eq!(drain(&mut feed).iter().position(is_last), Some(897));
        Ok(())
    });
}

#[test]
fn check_of_a_local_key_waits_for_no_turn() {
    scenario(async |s| {
        let key = keys_of(&s, 0).next().unwrap();
        let limiter = s.hub(0).rate_limiter("api", 1, MINUTE);
        let decisions = [(); 2].map(|()| limiter.check(&key).now_or_never().map(|result| result.unwrap()));
        assert_eq!(
            decisions.map(|decision| decision.map(|decision| decision.is_allowed())),
            [true, false].map(Some)
        );
        Ok(())
    });
}

#[test]
fn concurrent_checks_share_requests_and_get_their_own_decisions() {
    scenario(async |s| {
        let calls = async || s.hub(0).node().stats().await.unwrap().counted.engine.calls_sent;
        let limiter = s.hub(0).rate_limiter("api", 100, 60 * MINUTE);
        let before = calls().await;
        let checks = keys_of(&s, 1).zip((1..=100).cycle()).take(600).map(async |(key, cost)| {
            let decision = limiter.check_n(key, cost).await;
            assert_eq!(decision, Ok(devts_nodes::rate_limit::Decision::Allowed { remaining: 100 - cost }));
        });
        join_all(checks).await;
        let requests = calls().await - before;
        assert!((1..10).contains(&requests), "{requests} requests");
        Ok(())
    });
}

#[test]
fn check_behind_a_request_in_flight_keeps_its_round_trip_and_its_timeout() {
    scenario(async |s| {
        let key = keys_of(&s, 1).next().unwrap();
        let limiter = s.hub(0).rate_limiter("api", 100, MINUTE).timeout(300 * MILLISECOND);
        let check_after = async |delay| {
            s.sleep(delay * MILLISECOND).await;
            let started = s.cluster.world().now();
            (limiter.check(&key).await, (s.cluster.world().now() - started).as_millis())
        };
        shape_link(&s, 40 * MILLISECOND, 1000);
        for (decision, millis) in join_all([0, 1, 2, 30].map(check_after)).await {
            assert!(decision.is_ok() && (80..90).contains(&millis), "{decision:?} after {millis} ms");
        }
        s.apply(Fault::pause(MachineId(1), SECOND));
        for (decision, millis) in join_all([0, 1, 2, 200].map(check_after)).await {
            assert!(matches!(decision, Err(HubError::Unavailable(_))) && (295..305).contains(&millis));
        }
        Ok(())
    });
}

#[test]
fn cancelled_checks_that_wait_for_a_busy_owner_use_no_permit() {
    scenario(async |s| {
        let keys: Vec<String> = keys_of(&s, 1).take(3).collect();
        let limiter = s.hub(0).rate_limiter("api", 1, MINUTE);
        let check_all = || try_join_all(keys.iter().map(|key| limiter.check(key)));
        let owner = s.hub(1);
        let busy = owner.node().call(|_, cx| Box::pin(cx.sleep(SECOND / 2)));
        let (busy, cancelled) = join(busy, s.hub(0).node().with_timeout(SECOND / 10, check_all())).await;
        assert!(busy.is_ok() && cancelled.is_err());
        assert_eq!(check_all().await?.iter().filter(|decision| decision.is_allowed()).count(), 3);
        Ok(())
    });
}

#[test]
fn cancelled_check_does_not_keep_waiting_for_a_hand_over() {
    scenario(async |s| {
        let key = keys_of(&s, 0).next().unwrap();
        let limiter = s.hub(0).rate_limiter("api", 1, MINUTE).timeout(MINUTE);
        // The hand-over cannot complete until hub 2 is declared failed.
        s.apply(Fault::pause(MachineId(2), MINUTE));
        _ = s.hub(0).node().with_timeout(SECOND / 10, s.hub(1).node().stop()).await;
        assert!(s.hub(0).node().with_timeout(SECOND / 10, limiter.check(&key)).await.is_err());
        assert!(limiter.check(&key).await?.is_allowed());
        Ok(())
    });
}

#[test]
fn cancelled_track_leaves_no_entry() {
    scenario(async |s| {
        let room = s.hub(0).presence("room");
        let mut track = Box::pin(room.track("ada", &()));
        assert!((&mut track).now_or_never().is_none());
        assert_eq!(s.gauge(1, "devts_hub_presence_entries").await, 1);
        drop(track);
        s.sleep(SECOND).await;
        assert_eq!(s.gauge(1, "devts_hub_presence_entries").await, 0);
        Ok(())
    });
}

#[test]
fn cancelled_checks_do_not_hold_up_the_others() {
    scenario(async |s| {
        let keys: Vec<String> = keys_of(&s, 1).take(3).collect();
        let limiter = s.hub(0).rate_limiter("api", 1, MINUTE);
        let mut checks: Vec<_> = keys.iter().map(|key| Box::pin(limiter.check(key))).collect();
        assert!(checks.iter_mut().all(|check| check.now_or_never().is_none()));
        let last = checks.pop().unwrap();
        drop(checks);
        assert!(last.await?.is_allowed());
        Ok(())
    });
}
