//! Tests of which nodes a hub communicates with.

use super::drain;
use devts::FeedItem::{Item, Lagged};
use devts::sim::SimCluster;
use devts::{Builder, Bytes, Event, Node, NodeHandle, Result};
use devts_fixtures::{Operate, SECOND, try_with_world};
use devts_nodes::{Hub, HubHandle};
use serde::{Deserialize, Serialize};

/// Runs a test on two processes, each with an unnamed hub and with the node that `second` joins.
fn beside_hubs<N: Node>(
    second: fn(&devts::Process) -> Builder<N>,
    test: impl AsyncFnOnce([HubHandle; 2], [NodeHandle<N>; 2]) -> Result,
) {
    try_with_world(1, async |world| {
        let hubs = devts::sim::Shared::<Vec<HubHandle>>::default();
        let joined = hubs.clone();
        let cluster = SimCluster::of_processes(world, 2, move |process, _| {
            let joined = joined.clone();
            async move {
                let hub = process.join(Hub::default()).await?;
                joined.with(|hubs| hubs.push(hub.into()));
                Ok(second(&process))
            }
        });
        cluster.start_together(0..2, 10 * SECOND).await;
        let hubs = hubs.with(|hubs| [hubs[0].clone(), hubs[1].clone()]);
        test(hubs, [0, 1].map(|node| cluster.node(node).unwrap())).await
    });
}

#[test]
fn named_hubs_keep_to_themselves() {
    beside_hubs(
        |process| process.join(Hub::default()).name("x"),
        async |unnamed, named| {
            let pairs = [unnamed, named.map(HubHandle::from)];
            let mut lines = pairs.each_ref().map(|[_, hub]| hub.subscribe::<usize>("room"));
            let mut guards = Vec::new();
            for (number, [hub, _]) in pairs.iter().enumerate() {
                hub.publish("room", number).await?;
                guards.push(hub.presence("room").track(number.to_string(), &()).await?);
            }
            pairs[0][0].node().sleep(2 * SECOND).await;
            for (number, [_, hub]) in pairs.iter().enumerate() {
                assert_eq!(drain(&mut lines[number]), [Item(number)]);
                assert!(hub.presence("room").list::<()>().await?.into_keys().eq([number.to_string()]));
            }
            Ok(())
        },
    );
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("hub.topics.published", codec = "cbor")]
struct Published {
    number: u64,
    topic: String,
    payload: Bytes,
}

#[derive(Serialize, Deserialize, Event)]
#[event("hub.heartbeat", codec = "cbor")]
struct Heartbeat {
    published: u64,
    presence_version: u64,
    is_final: bool,
}

/// A hub that declares its events with their full names, without a part.
#[derive(Default)]
struct PlainHub {
    messages: Vec<Published>,
    heartbeat: (u64, u64),
}

#[devts::node("hub")]
impl Node for PlainHub {
    #[on]
    fn published(&mut self, message: Published) {
        self.messages.push(message);
    }

    #[on]
    fn heartbeat(&mut self, heartbeat: Heartbeat) {
        self.heartbeat = (heartbeat.published, heartbeat.presence_version);
    }
}

#[test]
fn events_of_a_hub_are_ordinary_events_in_both_directions() {
    beside_hubs(
        |process| process.join(PlainHub::default()),
        async |[hub, _], [plain, _]| {
            let message = || Published { number: 1, topic: "room".into(), payload: vec![7].into() };
            hub.publish("room", 7).await?;
            let _online = hub.presence("room").track("ada", &()).await?;
            plain.sleep(2 * SECOND).await;
            let seen = plain.with(|plain, _| (std::mem::take(&mut plain.messages), plain.heartbeat)).await?;
            assert_eq!(seen, (vec![message()], (1, 1)));

            let mut lines = hub.subscribe::<u32>("room");
            plain.send(hub.node().id(), message()).await?;
            plain
                .send(hub.node().id(), Heartbeat { published: 3, presence_version: 0, is_final: false })
                .await?;
            plain.sleep(SECOND).await;
            assert_eq!(drain(&mut lines), [Item(7), Lagged(2)]);
            Ok(())
        },
    );
}

#[test]
fn hub_that_knows_no_probes_gets_a_burst_of_many_windows() {
    beside_hubs(
        |process| process.join(PlainHub::default()),
        async |[hub, _], [plain, _]| {
            for _ in 0..100 {
                hub.publish("room", Bytes::from(vec![0; 16 << 10])).await?;
            }
            plain.sleep(SECOND).await;
            let messages = plain.with(|plain, _| std::mem::take(&mut plain.messages)).await?;
            assert!(messages.iter().map(|message| message.number).eq(1..=100));
            Ok(())
        },
    );
}
