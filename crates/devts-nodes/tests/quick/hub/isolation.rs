//! Tests that a topic which reaches a limit harms no other topic, and that the limit is reported.

use super::{Scenario, drain, scenario};
use crate::bounds::usage;
use devts::FeedItem::{Item, Lagged};
use devts::sim::{Fault, MachineId};
use devts::{Bytes, Result};
use devts_fixtures::{SECOND, logs};
use devts_nodes::presence::{Presence, Tracked};
use devts_nodes::{FeedItem, HubError};
use futures_util::FutureExt;

/// Tracks up to `count` entries that count about 4 KiB each.
async fn crowd(room: &Presence, count: usize) -> Vec<Tracked> {
    let meta = Bytes::from(vec![0; 4030]);
    let mut guards = Vec::new();
    while guards.len() < count
        && let Ok(guard) = room.track(format!("{:04}", guards.len()), &meta).await
    {
        guards.push(guard);
    }
    guards
}

/// Publishes twice as much as hub 0 can queue for a peer.
async fn flood(s: &Scenario) -> Result {
    for _ in 0..50 {
        s.hub(0).publish("bulk", Bytes::from(vec![0; 250 << 10])).await?;
    }
    Ok(())
}

/// Counts the messages that a subscriber has received, and those that were reported as missed.
fn tally<T>(items: Vec<FeedItem<T>>) -> [u64; 2] {
    items.into_iter().fold([0, 0], |[received, missed], item| match item {
        Item(_) => [received + 1, missed],
        Lagged(count) => [received, missed + count],
    })
}

#[test]
#[ignore = "slow"]
fn huge_room_is_announced_and_locks_out_no_other_room() {
    logs::capture();
    scenario(async |s| {
        let hub = s.hub(0);
        let stadium = hub.presence("stadium");
        let early = crowd(&stadium, 2400).await;
        assert_eq!(usage(hub.node(), "hub.entries").await, Some(78));
        assert_eq!(logs::count("`hub.entries` is at"), 0);
        let late = crowd(&stadium, 100).await;
        assert_eq!(usage(hub.node(), "hub.entries").await, Some(81));
        assert_eq!(logs::count("the largest topic, \"stadium\""), 1);

        let last = crowd(&stadium, usize::MAX).await;
        let office = crowd(&hub.presence("office"), 100).await;
        assert_eq!(office.len(), 100);
        assert_eq!(stadium.track("ada", &()).await.err(), Some(HubError::TooManyEntries));
        last[0].update(&Bytes::from(vec![1; 4030])).await?;

        let joined = s.restart(1).await?;
        s.sleep(5 * SECOND).await;
        assert_eq!(joined.presence("office").list::<Bytes>().await?.len(), 100);
        assert_eq!(logs::count("`hub.entries` is at 103 %"), 1);
        drop((early, late, last));
        assert_eq!(usage(hub.node(), "hub.entries").await, Some(3));
        Ok(())
    });
}

#[test]
fn busy_topic_loses_only_its_own_messages() {
    logs::capture();
    scenario(async |s| {
        let mut bulk = s.hub(1).subscribe::<Bytes>("bulk");
        let mut lines = s.hub(1).subscribe::<u32>("room");
        let mut idle = s.hub(1).subscribe::<u32>("idle");
        s.apply(Fault::pause(MachineId(1), SECOND));
        flood(&s).await?;
        s.hub(0).publish("room", 1).await?;
        let _ada = s.hub(0).presence("room").track("ada", &()).await?;
        // Only a heartbeat can account for these.
        flood(&s).await?;
        s.sleep(5 * SECOND).await;

        assert_eq!(drain(&mut lines), [Item(1)]);
        assert_eq!(drain(&mut idle), []);
        let [received, missed] = tally(drain(&mut bulk));
        assert!(missed > 50 && received + missed == 100, "{received} received and {missed} missed");
        assert_eq!(s.gauge(1, "devts_hub_presence_entries").await, 1);
        assert_eq!(s.gauge(1, "devts_hub_presence_repairs").await, 0);
        assert_eq!(logs::count("busy topic \"bulk\""), 1);
        Ok(())
    });
}

#[test]
fn busy_room_costs_no_messages() {
    scenario(async |s| {
        let mut lines = s.hub(1).subscribe::<u32>("room");
        s.apply(Fault::pause(MachineId(1), SECOND));
        let guards = crowd(&s.hub(0).presence("stadium"), 2000).await;
        s.hub(0).publish("room", 1).await?;
        s.sleep(5 * SECOND).await;
        assert_eq!(drain(&mut lines), [Item(1)]);
        assert_eq!(s.gauge(1, "devts_hub_presence_entries").await, guards.len() as u64);
        Ok(())
    });
}

#[test]
fn oversized_topic_is_an_error_for_its_readers() {
    logs::capture();
    scenario(async |s| {
        let long = "x".repeat(1025);
        let error = HubError::TooLarge { what: "topic", len: 1025, max: 1024 };
        assert_eq!(s.hub(0).subscribe::<u32>(&long).next().now_or_never(), Some(None));
        assert_eq!(logs::count("cannot subscribe to the topic that starts with \"xxx"), 1);
        let room = s.hub(0).presence(&long);
        assert_eq!(room.follow::<()>().next().await, None);
        assert_eq!(logs::count("cannot follow the presence of the topic that starts with \"xxx"), 1);
        assert_eq!(room.list::<()>().await, Err(error.clone()));
        assert_eq!(room.try_follow::<()>().err(), Some(error.clone()));
        assert_eq!(s.hub(0).try_subscribe::<u32>(&long).err(), Some(error));

        let mut longest = s.hub(1).try_subscribe::<u32>(&long[1..])?;
        s.hub(0).publish(&long[1..], 7).await?;
        assert_eq!(longest.next().await, Some(Item(7)));
        Ok(())
    });
}
