//! Tests of topics.

use super::{drain, life, random_faults, running_lives, scenario};
use devts::FeedItem::{Item, Lagged};
use devts::membership::Life;
use devts::sim::{Fault, MachineId, Run, Shared, Sim};
use devts::{Bytes, Result};
use devts_fixtures::{MILLISECOND, SECOND};
use devts_nodes::{Hub, HubHandle};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

#[test]
fn subscribers_get_only_their_topic_including_local_messages() {
    scenario(async |s| {
        let mut subscriptions = [0, 1, 2].map(|node| s.hub(node).subscribe::<u32>("room/7"));
        for (topic, number) in [("room/7", 1), ("room/70", 2), ("room", 3), ("room/7", 4)] {
            s.hub(0).publish(topic, number).await?;
        }
        assert_eq!(s.gauge(1, "devts_hub_topic_subscriptions").await, 1);
        subscriptions.iter_mut().for_each(|lines| assert_eq!(drain(lines), [Item(1), Item(4)]));
        drop(subscriptions);
        assert_eq!(s.gauge(1, "devts_hub_topic_subscriptions").await, 0);
        Ok(())
    });
}

#[test]
fn message_is_decoded_once_per_process_and_type() {
    static DECODED: AtomicU32 = AtomicU32::new(0);
    #[derive(Clone, Debug, PartialEq)]
    struct Counted(u32);
    impl<'de> Deserialize<'de> for Counted {
        fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Counted, D::Error> {
            DECODED.fetch_add(1, Relaxed);
            u32::deserialize(from).map(Counted)
        }
    }
    scenario(async |s| {
        let mut subscriptions: Vec<_> = (0..50).map(|_| s.hub(1).subscribe::<Counted>("room")).collect();
        s.hub(0).publish("room", 7).await?;
        s.sleep(SECOND).await;
        assert_eq!(drain(&mut subscriptions[0]), [Item(Counted(7))]);
        let after_first = DECODED.load(Relaxed);
        subscriptions[1..].iter_mut().for_each(|lines| assert_eq!(drain(lines), [Item(Counted(7))]));
        assert_eq!(DECODED.load(Relaxed), after_first);
        Ok(())
    });
}

#[test]
fn added_fields_are_tolerated_and_undecodable_messages_are_reported() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Previous {
        text: u8,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Upgraded {
        #[serde(default)]
        color: u8,
        text: u8,
    }
    scenario(async |s| {
        let mut previous = s.hub(1).subscribe::<Previous>("room");
        let mut upgraded = s.hub(1).subscribe::<Upgraded>("room");
        s.hub(0).publish("room", Previous { text: 1 }).await?;
        s.hub(0).publish("room", String::from("another type")).await?;
        s.hub(0).publish("room", Upgraded { color: 9, text: 2 }).await?;
        s.sleep(SECOND).await;
        assert_eq!(drain(&mut previous), [Item(Previous { text: 1 }), Lagged(1), Item(Previous { text: 2 })]);
        let expected =
            [Item(Upgraded { color: 0, text: 1 }), Lagged(1), Item(Upgraded { color: 9, text: 2 })];
        assert_eq!(drain(&mut upgraded), expected);
        assert_eq!(s.gauge(1, "devts_hub_undecodable").await, 2);
        Ok(())
    });
}

#[test]
fn slow_subscriber_loses_the_oldest_messages_and_gets_their_count() {
    scenario(async |s| {
        let mut lines = s.hub(0).subscribe::<(u8, Bytes)>("room");
        for number in 0..25_u8 {
            s.hub(0).publish("room", (number, Bytes::from(vec![0; 200 << 10]))).await?;
        }
        let items = drain(&mut lines);
        assert!(matches!(items[..], [Lagged(5), Item((5, _)), .., Item((24, _))]));
        assert_eq!(s.gauge(0, "devts_hub_topic_dropped").await, 5);
        Ok(())
    });
}

#[test]
fn overloaded_instance_delays_no_publisher_and_reports_what_it_missed() {
    scenario(async |s| {
        let mut lines = s.hub(1).subscribe::<u32>("room");
        s.apply(Fault::pause(MachineId(1), SECOND));
        let started = s.cluster.world().now();
        // No topic is busy, and there are too many to name them all.
        for topic in 0..100 {
            s.hub(0).publish(topic.to_string(), Bytes::from(vec![0; 250 << 10])).await?;
        }
        s.hub(0).publish("room", 1).await?;
        assert!(s.cluster.world().now() - started < SECOND);
        s.sleep(5 * SECOND).await;
        // No later message reveals the loss, so only a heartbeat can.
        assert!(matches!(drain(&mut lines)[..], [Lagged(_), ..]));
        s.hub(0).publish("room", 2).await?;
        assert_eq!(lines.next().await, Some(Item(2)));
        Ok(())
    });
}

#[test]
fn rolling_restart_and_connection_resets_cause_no_lag() {
    scenario(async |s| {
        let mut lines = s.hub(0).subscribe::<u32>("room");
        s.hub(1).publish("room", 1).await?;
        s.apply(Fault::reset(MachineId(0), MachineId(1)));
        s.hub(1).publish("room", 2).await?;
        s.restart(1).await?.publish("room", 3).await?;
        let mut joined = s.restart(2).await?.subscribe::<u32>("room");
        s.hub(1).publish("room", 4).await?;
        s.sleep(3 * SECOND).await;
        assert_eq!(drain(&mut lines), [1, 2, 3, 4].map(Item));
        assert_eq!(drain(&mut joined), [Item(4)]);
        Ok(())
    });
}

#[test]
fn messages_published_behind_a_partition_are_reported_when_it_heals() {
    for is_restarted in [false, true] {
        scenario(async |s| {
            let mut lines = s.hub(0).subscribe::<u32>("room");
            s.isolate(1).await;
            assert!(matches!(drain(&mut lines)[..], [Lagged(_)]), "the failure is reported");
            s.hub(1).publish("room", 1).await?;
            if is_restarted {
                s.apply(Fault::kill(MachineId(1)));
            }
            s.heal().await;
            assert!(matches!(drain(&mut lines)[..], [Lagged(_)]), "restarted: {is_restarted}");
            Ok(())
        });
    }
}

/// A message that was published. Its index in `Log::published` is its content.
struct Publication {
    at: Duration,
    publisher: Life,
    /// The hubs that had the publisher in their view at that time.
    known_to: Vec<Life>,
    is_accepted: bool,
}

#[derive(Default)]
struct Reader {
    since: Duration,
    received: BTreeSet<usize>,
    lagged_at: Option<Duration>,
}

#[derive(Default)]
struct Log {
    published: Vec<Publication>,
    readers: BTreeMap<Life, Reader>,
}

#[test]
#[ignore = "slow"]
fn every_message_is_delivered_or_followed_by_lagged_under_random_faults() {
    devts::sim::seeds(8).twice(1).check(|sim: &mut Sim<Hub>| {
        let run = random_faults(sim);
        let log = Shared::<Log>::default();
        let workload = log.clone();
        sim.workload(|run| publish_and_subscribe(run, workload));
        let lags = log.clone();
        sim.sometimes("a subscriber lags", move || {
            lags.with(|log| log.readers.values().any(|reader| reader.lagged_at.is_some()))
        });
        sim.eventually("no loss is silent", 15 * SECOND, move || {
            log.with(|log| no_silent_loss(log, &running_lives(&run)))
        });
    });
}

async fn publish_and_subscribe(run: Run<Hub>, log: Shared<Log>) -> Result {
    while !run.is_over() {
        for hub in run.running() {
            subscribe_once(&run, hub.into(), &log);
        }
        run.sleep(200 * MILLISECOND).await;
        let Some(hub) = run.pick().map(HubHandle::from) else { continue };
        let Some(publisher) = life(hub.node()) else { continue };
        let mut observers = run.running();
        observers.retain(|other| other.view().iter().any(|member| member.life() == publisher));
        let known_to = observers.iter().filter_map(|other| life(other)).collect();
        let number = log.with(|log| {
            log.published.push(Publication { at: run.now(), publisher, known_to, is_accepted: false });
            log.published.len() - 1
        });
        let is_accepted = hub.publish("room", number).await.is_ok();
        log.with(|log| log.published[number].is_accepted = is_accepted);
    }
    Ok(())
}

/// Starts a subscriber on a hub that has none yet.
fn subscribe_once(run: &Run<Hub>, hub: HubHandle, log: &Shared<Log>) {
    let Some(life) = life(hub.node()).filter(|life| log.with(|log| !log.readers.contains_key(life))) else {
        return;
    };
    let mut lines = hub.subscribe::<usize>("room");
    log.with(|log| log.readers.insert(life, Reader { since: run.now(), ..Reader::default() }));
    let run = run.clone();
    let log = log.clone();
    hub.node().spawn(async move {
        while let Some(item) = lines.next().await {
            log.with(|Log { published, readers }| {
                let reader = readers.get_mut(&life).unwrap();
                let Item(number) = item else { return reader.lagged_at = Some(run.now()) };
                let mut not_earlier = reader.received.range(number..);
                let publisher = published[number].publisher;
                assert!(
                    not_earlier.all(|other| published[*other].publisher != publisher),
                    "{number} is late"
                );
                reader.received.insert(number);
            });
        }
    });
}

fn no_silent_loss(log: &Log, running: &[Life]) -> std::result::Result<(), String> {
    for (life, reader) in log.readers.iter().filter(|(life, _)| running.contains(life)) {
        for (number, message) in log.published.iter().enumerate() {
            let is_detectable = running.contains(&message.publisher) || message.known_to.contains(life);
            let is_owed = message.is_accepted && message.at > reader.since && is_detectable;
            if is_owed && !reader.received.contains(&number) && reader.lagged_at < Some(message.at) {
                return Err(format!(
                    "{life} silently missed message {number}, published at {:?}",
                    message.at
                ));
            }
        }
    }
    Ok(())
}
