//! Tests that the nodes of `Services` and a node of the user's do not disturb each other.

use devts::sim::{SimCluster, World};
use devts::{Cluster, Config, Context, Event, FeedItem, Node, NodeHandle, Result};
use devts_fixtures::{SECOND, finish_within};
use devts_nodes::{KvHandle, Services};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;

const HANG: Duration = Duration::from_secs(20);
/// The size of the event history and the receive window, which is small so that a few logins fill them.
const WINDOW: usize = 1 << 20;

#[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("chat.said")]
struct Said(String);

/// The user's node. It is joined without `events_from`.
struct Chat;

#[devts::node("chat")]
impl Node for Chat {
    #[on]
    async fn said(&mut self, Said(text): Said, cx: &mut Context<Self>) {
        if text == "hang" {
            cx.sleep(HANG).await;
        }
    }
}

/// Gives the test access to an instance.
#[derive(Clone)]
struct App {
    services: Services,
    carts: KvHandle,
    chat: NodeHandle<Chat>,
}

#[devts::node("app")]
impl Node for App {}

fn with_three_instances(test: impl AsyncFnOnce(&SimCluster<App>, Vec<App>) -> Result) {
    let world = World::new(1);
    let cluster = SimCluster::of_processes(&world, 3, async |process, _| {
        let mut config = Config::lan();
        config.engine.history = WINDOW;
        config.engine.receive_window = WINDOW;
        // The later nodes inherit the configuration of the first.
        let chat = process.join(Chat).config(config).await?;
        let services = Services::start(&process).await?;
        let carts = services.join_map(&process, "carts").await?;
        Ok(process.join(App { services, carts, chat }))
    });
    let run = async {
        (0..3).try_for_each(|at| cluster.start(at))?;
        while cluster.running().len() < 3 {
            assert!(cluster.broken().is_none(), "{:?}", cluster.broken());
            world.sleep(SECOND / 10).await;
        }
        world.sleep(SECOND).await;
        let mut apps = Vec::new();
        for node in cluster.running() {
            apps.push(node.with(|app, _| app.clone()).await?);
        }
        test(&cluster, apps).await
    };
    let limited = async { finish_within(&world, 120 * SECOND, run).await };
    world.block_on(limited).unwrap().unwrap();
}

/// Returns whether a file in this subdirectory of an instance contains `text`.
fn has_stored(cluster: &SimCluster<App>, at: usize, directory: &str, text: &str) -> bool {
    let disk = cluster.process(at).unwrap().disk(directory).unwrap();
    let contains = |bytes: Vec<u8>| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    disk.list().unwrap().iter().any(|name| contains(disk.read(name).unwrap()))
}

#[test]
#[ignore = "slow"]
fn logins_do_not_wait_for_a_hanging_handler() {
    with_three_instances(async |_, apps| {
        let clock = &apps[0].chat;
        let started = clock.now();
        apps[0].chat.emit(Said("hang".into())).include_self().await?;
        let avatar = "x".repeat(WINDOW / 32);
        for _ in 0..64 {
            let before = clock.now();
            let session = Session::new(None, Arc::new(apps[0].services.sessions()), None);
            session.insert("avatar", &avatar).await?;
            session.save().await?;
            assert!(clock.now() - before < SECOND / 2, "a login took {:?}", clock.now() - before);
        }
        assert!(clock.now() - started < HANG, "the logins must overlap with the hanging handler");
        apps[1].chat.with(|_, _| ()).await?;
        assert!(clock.now() - started >= HANG, "the handler has not hung");
        Ok(())
    });
}

#[test]
fn journals_have_only_the_events_of_their_own_map() {
    with_three_instances(async |cluster, apps| {
        apps[0].chat.emit(Said("a chat line".into())).await?;
        apps[0].services.kv().put("key", "an unnamed value").await?;
        apps[0].carts.put("key", "a named value").await?;
        cluster.world().sleep(2 * SECOND).await;
        for at in 0..3 {
            let stored = |directory| {
                ["a chat line", "an unnamed value", "a named value"]
                    .map(|text| has_stored(cluster, at, directory, text))
            };
            assert_eq!(stored("kv"), [false, true, false]);
            assert_eq!(stored("kv#carts"), [false, false, true]);
        }
        Ok(())
    });
}

#[test]
fn subscribers_on_the_nodes_of_services_get_the_events_of_the_user() {
    with_three_instances(async |cluster, apps| {
        let App { services, carts, .. } = &apps[1];
        let nodes: [&Cluster; 4] =
            [services.kv().node(), services.hub().node(), services.store().node(), carts.node()];
        let feeds = nodes.map(Cluster::follow::<Said>);
        cluster.world().sleep(SECOND).await;
        // A program without a node of its own emits its events from a node of `Services`.
        let emitters: [&Cluster; 3] = [&apps[0].chat, &apps[1].chat, apps[2].services.hub().node()];
        for (number, emitter) in emitters.iter().enumerate() {
            emitter.emit(Said(number.to_string())).await?;
            cluster.world().sleep(SECOND).await;
        }
        for mut feed in feeds {
            for number in 0..emitters.len() {
                assert_eq!(feed.next().await, Some(FeedItem::Item(Said(number.to_string()))));
            }
        }
        Ok(())
    });
}

/// The subscriber has to tell the emitters that it wants their events, and must not miss any meanwhile.
#[test]
fn subscriber_gets_an_event_that_is_emitted_right_after_it_subscribes() {
    with_three_instances(async |_, apps| {
        let mut feed = apps[1].services.kv().node().follow::<Said>();
        apps[0].chat.emit(Said("at once".into())).await?;
        assert_eq!(feed.next().await, Some(FeedItem::Item(Said("at once".into()))));
        Ok(())
    });
}
