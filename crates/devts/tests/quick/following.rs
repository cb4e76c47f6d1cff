//! Tests `follow`, which subscribes a task to a stream of events.

use crate::common::{ArcRuntime, Ledger, Note, ledger, ledgers, stop, until};
use devts::handlers::Rejected;
use devts::{Context, Event, Feed, FeedItem, Node, NodeHandle};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

on_every_runtime!(
    subscriber_receives_each_event_after_its_handler_ran,
    subscribed_events_need_no_handler,
    subscription_starts_exactly_after_the_state_seen_in_the_same_turn,
    slow_subscriber_is_notified_of_the_number_of_missed_events,
    stalled_subscribers_do_not_affect_the_others,
    feed_closes_when_the_node_stops,
    subscriber_gets_upgraded_old_versions_and_lags_on_undecodable_events,
);

/// Reads the next `count` events, and panics if the feed lags or closes.
async fn next<E: Event>(feed: &mut Feed<E>, count: usize) -> Vec<E> {
    let mut events = Vec::new();
    while events.len() < count {
        match feed.next().await {
            Some(FeedItem::Item(event)) => events.push(event),
            Some(FeedItem::Lagged(missed)) => panic!("{missed} events are missing after {}", events.len()),
            None => panic!("the feed ended after {} events", events.len()),
        }
    }
    events
}

async fn subscriber_receives_each_event_after_its_handler_ran(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let mut feeds = [(); 3].map(|()| nodes[0].follow::<Note>());
    nodes[0].emit(Note(0)).await.unwrap(); // only to the other node
    nodes[0].emit(Note(1)).include_self().await.unwrap();
    nodes[0].send(nodes[0].id(), Note(2)).await.unwrap();
    assert_eq!(next(&mut feeds[0], 2).await, [Note(1), Note(2)]);
    for number in 3..1000 {
        nodes[1].emit(Note(number)).await.unwrap();
    }
    nodes[1].send(nodes[0].id(), Note(1000)).await.unwrap();
    let mut seen = next(&mut feeds[0], 998).await;
    let handled = nodes[0].with(|ledger, _| ledger.total()).await.unwrap();
    assert_eq!(handled, 1000, "each event comes after its handler");
    seen.retain(|note| *note != Note(1000)); // sends are not ordered relative to emitted events
    assert!(seen.into_iter().map(|note| note.0).eq(3..1000));
    assert_eq!(next(&mut feeds[1], 1000).await.len(), 1000, "every subscriber gets every event");
    stop(nodes).await;
}

/// A node without handlers that records rejected events.
#[derive(Default)]
struct Web(Vec<String>);

#[devts::node("web")]
impl Node for Web {
    async fn rejected(&mut self, rejected: Rejected, _: &mut Context<Self>) {
        self.0.push(rejected.to_string());
    }
}

async fn web(runtime: &ArcRuntime, seed: &NodeHandle<Ledger>) -> NodeHandle<Web> {
    devts::join(seed.address(), Web::default()).runtime(runtime.clone()).must_join().await.unwrap()
}

async fn subscribed_events_need_no_handler(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).await.unwrap();
    let node = web(&runtime, &first).await;
    let mut notes = node.follow::<Note>();
    first.emit(Note(1)).await.unwrap();
    first.send(node.id(), Note(2)).await.unwrap();
    next(&mut notes, 2).await;
    drop(notes);
    first.send(node.id(), Note(3)).delivered().await.unwrap();
    assert!(node.with(|web, _| web.0.is_empty()).await.unwrap(), "the type stays known after unsubscribing");
    assert_eq!(node.counted().unknown, 0);
    let mut notes = node.follow::<Note>();
    assert!(first.request(node.id(), Note(4)).await.is_err(), "a subscriber cannot reply");
    assert!(notes.next().now_or_never().is_none());
    stop([node]).await;
    stop([first]).await;
}

/// Subscribes while another node is emitting, so that events are already queued in the mailbox.
async fn subscription_starts_exactly_after_the_state_seen_in_the_same_turn(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let emitter = nodes[1].clone();
    nodes[1].spawn(async move {
        for number in 0..3000 {
            emitter.emit(Note(number)).await.unwrap();
        }
    });
    let mut feeds = Vec::new();
    while feeds.len() < 5 {
        feeds.push(nodes[0].with(|ledger, cx| (ledger.total(), cx.follow::<Note>())).await.unwrap());
        let known = feeds.last().unwrap().0;
        until(&runtime, async || {
            nodes[0].with(move |ledger, _| ledger.total() == 3000 || ledger.total() > known).await.unwrap()
        })
        .await;
    }
    for (known, mut feed) in feeds {
        let seen = next(&mut feed, 3000 - known).await;
        assert!(seen.into_iter().map(|note| note.0).eq(known as u64..3000));
    }
    stop(nodes).await;
}

/// An event of 1 MiB.
#[derive(Serialize, Deserialize, Event)]
#[event("test.large")]
struct Large(u64, devts::Bytes);

async fn slow_subscriber_is_notified_of_the_number_of_missed_events(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let mut feed = node.follow::<Large>();
    for number in 0..10 {
        node.send(node.id(), Large(number, vec![0; 1 << 20].into())).await.unwrap();
    }
    let dropped = async || node.stats().await.unwrap().queue("followed").unwrap().dropped;
    until(&runtime, async || dropped().await == 7).await;
    assert!(matches!(feed.next().await, Some(FeedItem::Lagged(7))));
    assert_eq!(next(&mut feed, 3).await.into_iter().map(|event| event.0).collect::<Vec<_>>(), [7, 8, 9]);
    stop([node]).await;
}

async fn stalled_subscribers_do_not_affect_the_others(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let mut stalled: Vec<_> = (0..1000).map(|_| node.follow::<Large>()).collect();
    let mut reading = node.follow::<Large>();
    for number in 0..5 {
        node.send(node.id(), Large(number, vec![0; 1 << 20].into())).await.unwrap();
        assert_eq!(next(&mut reading, 1).await[0].0, number);
    }
    let followed = async || *node.stats().await.unwrap().queue("followed").unwrap();
    until(&runtime, async || followed().await.dropped == 2 * 1000).await;
    let queue = followed().await;
    assert_eq!((queue.count, queue.fullest >> 20, queue.held), (1001, 3, 1000 * queue.fullest));
    assert!(matches!(stalled[500].next().await, Some(FeedItem::Lagged(2))));
    assert_eq!(next(&mut stalled[500], 1).await[0].0, 2);
    drop(stalled);
    let queue = followed().await;
    assert_eq!((queue.count, queue.held), (1, 0));
    stop([node]).await;
}

async fn feed_closes_when_the_node_stops(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let mut feed = node.follow::<Note>();
    node.emit(Note(1)).include_self().await.unwrap();
    node.stop().await.unwrap();
    assert_eq!(next(&mut feed, 1).await, [Note(1)]);
    assert_eq!((feed.next().await, node.follow::<Note>().next().await), (None, None));
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.said", codec = "cbor")]
struct Said1(String);

#[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("test.said", version = 2, codec = "cbor", from(1 = Said1))]
struct Said {
    text: String,
}

impl From<Said1> for Said {
    fn from(Said1(text): Said1) -> Said {
        Said { text }
    }
}

/// The same event and version, but with an integer instead of a string.
#[derive(Serialize, Deserialize, Event)]
#[event("test.said", version = 2, codec = "cbor")]
struct Numbered {
    text: u64,
}

async fn subscriber_gets_upgraded_old_versions_and_lags_on_undecodable_events(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let mut feed = node.follow::<Said>();
    node.send(node.id(), Said1("a".into())).await.unwrap();
    node.send(node.id(), Numbered { text: 1 }).await.unwrap();
    node.send(node.id(), Said { text: "b".into() }).await.unwrap();
    let said = |text: &str| Some(FeedItem::Item(Said { text: text.into() }));
    assert_eq!(
        [feed.next().await, feed.next().await, feed.next().await],
        [said("a"), Some(FeedItem::Lagged(1)), said("b")]
    );
    assert_eq!(node.counted().undecodable, 1);
    stop([node]).await;
}
