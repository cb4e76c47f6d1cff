//! Tests of `toolkit::FeedSender`: its feeds end with their node, are bounded, and wait for the disk.

use devts::FeedItem::{Item, Lagged};
use devts::toolkit::FeedSender;
use devts::{Context, Event, Feed, FeedItem, Node, NodeHandle, Result};
use devts_fixtures::try_with_world;
use futures_util::future::join;
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("shop.sold")]
struct Sold;

/// The tests keep a reference to the sender, so that dropping the node does not close the feeds.
#[derive(Default)]
struct Shop(Arc<FeedSender<u32>>);

#[devts::node("shop")]
impl Node for Shop {
    async fn stopping(&mut self, _: &mut Context<Self>) {
        self.0.send(99);
    }
    #[on]
    fn sold(&mut self, _: Sold) {}
    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }
    #[restore]
    fn restore(&mut self, _: u8) {}
}

fn with_shop(test: impl AsyncFnOnce(NodeHandle<Shop>, &FeedSender<u32>) -> Result) {
    try_with_world(1, async |world| {
        let sender = Arc::new(FeedSender::new(2));
        let joining = devts::join((), Shop(sender.clone())).data("shop").runtime(world.machine("a"));
        test(joining.await?, &sender).await
    });
}

async fn remaining(node: &NodeHandle<Shop>, feed: Feed<u32>) -> Vec<FeedItem<u32>> {
    node.with_timeout(Duration::from_secs(60), feed.collect()).await.expect("the feed ends")
}

#[test]
fn feed_delivers_the_items_of_the_last_turn_and_ends_when_the_node_stops() {
    with_shop(async |node, sender| {
        let (items, stopped) = join(remaining(&node, sender.subscribe(&node)), node.stop()).await;
        assert_eq!(items, [Item(99)]);
        assert_eq!(remaining(&node, sender.subscribe(&node)).await, []);
        Ok(stopped?)
    });
}

#[test]
fn feed_ends_when_the_node_panics() {
    with_shop(async |node, sender| {
        let panicked = node.with(|_, _| -> () { panic!("on purpose") });
        let (items, _) = join(remaining(&node, sender.subscribe(&node)), panicked).await;
        assert!(node.stopped().await.is_err());
        assert!(items.iter().all(|item| *item == Item(99)));
        Ok(())
    });
}

#[test]
fn waiting_feed_ends_with_the_node_that_is_attached_later() {
    with_shop(async |node, _| {
        let sender = FeedSender::default();
        let feed = sender.subscribe_unattached();
        let stopping = async {
            sender.attach(&node);
            node.stop().await
        };
        let (items, stopped) = join(remaining(&node, feed), stopping).await;
        assert_eq!((items, stopped), (vec![], Ok(())));
        Ok(())
    });
}

#[test]
fn slow_subscriber_loses_the_oldest_items_and_dropping_the_sender_ends_its_feed() {
    with_shop(async |node, _| {
        let sender = FeedSender::new(2);
        let feed = sender.subscribe(&node);
        assert_eq!([1, 2, 3].map(|item| sender.send_weighted(item, 0)), [0, 0, 1]);
        drop(sender);
        assert_eq!(remaining(&node, feed).await, [Lagged(1), Item(2), Item(3)]);
        Ok(())
    });
}

#[test]
fn item_is_held_back_until_earlier_events_are_persisted() {
    with_shop(async |node, sender| {
        let mut feed = sender.subscribe(&node);
        let sell = node.with(move |shop, cx| {
            cx.emit(Sold).unwrap();
            shop.0.send(1);
            (Feed::next(&mut feed).now_or_never(), feed)
        });
        let (before_fsync, mut feed) = sell.await?;
        assert_eq!(before_fsync, None);
        assert_eq!(Feed::next(&mut feed).await, Some(Item(1)));
        Ok(())
    });
}
