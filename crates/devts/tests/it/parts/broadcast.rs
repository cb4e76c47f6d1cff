//! Tests of `Broadcast`.

use super::{Board, Scenario, drain, scenario, scenario_with};
use devts::FeedItem::{Item, Lagged};
use devts::parts::{Broadcast, PartError};
use devts::sim::{Fault, MachineId};
use devts::{Bytes, Context, Event, Node, Result};
use devts_fixtures::{MILLISECOND, SECOND};
use serde::{Deserialize, Serialize};

#[test]
fn rolling_restart_loses_nothing_and_reports_no_loss() {
    scenario(5, async |s: Scenario<Board>| {
        let mut lines = s.with(0, |board| board.chat.subscribe("room")).await?;
        let mut other_topic = s.with(0, |board| board.chat.subscribe("hall")).await?;
        for node in 1..5 {
            s.publish(node, 1).await;
            s.node(node).stop().await?;
            s.start(node).await;
            s.publish(node, 2).await;
            s.sleep(SECOND).await;
            assert_eq!(drain(&mut lines), [Item(1), Item(2)]);
        }
        assert_eq!(drain(&mut other_topic), []);
        Ok(())
    });
}

#[test]
fn subscribers_on_both_sides_learn_of_a_failure_and_of_the_return() {
    scenario(3, async |s: Scenario<Board>| {
        let mut majority = s.with(0, |board| board.chat.subscribe("room")).await?;
        let mut isolated = s.with(1, |board| board.chat.subscribe("room")).await?;
        s.isolate(1).await;
        assert!(matches!(drain(&mut majority)[..], [Lagged(_)]));
        assert!(matches!(drain(&mut isolated)[..], [Lagged(_)]));
        s.publish(1, 1).await;
        s.publish(2, 2).await;
        s.heal().await;
        assert!(matches!(drain(&mut majority)[..], [Item(2), Lagged(_)]));
        assert!(matches!(drain(&mut isolated)[..], [Item(1), Lagged(_)]));
        Ok(())
    });
}

#[test]
fn member_that_joins_during_messages_gets_an_unbroken_sequence() {
    scenario(3, async |s: Scenario<Board>| {
        s.node(2).stop().await?;
        let publish = async {
            for number in 1..=500 {
                s.publish(0, number).await;
                s.sleep(MILLISECOND).await;
            }
        };
        let join = async {
            s.start(2).await;
            s.with(2, |board| board.chat.subscribe("room")).await.unwrap()
        };
        let ((), mut lines) = futures_util::future::join(publish, join).await;
        s.sleep(2 * SECOND).await;
        let items = drain(&mut lines);
        assert!((1..500).contains(&items.len()));
        assert_eq!(items, Vec::from_iter((501 - items.len() as u32..=500).map(Item)));
        Ok(())
    });
}

#[test]
fn subscriptions_end_when_the_node_stops() {
    scenario(1, async |s: Scenario<Board>| {
        let subscriptions = s.with(0, |board| board.chat.subscriptions()).await?;
        let mut lines = subscriptions.subscribe("room");
        s.publish(0, 1).await;
        s.node(0).stop().await?;
        assert_eq!([lines.next().await, lines.next().await], [Some(Item(1)), None]);
        assert_eq!(subscriptions.subscribe("room").next().await, None);
        Ok(())
    });
}

#[test]
fn message_of_another_type_is_reported_as_lagged() {
    #[derive(Default)]
    struct Texts(Broadcast<String>);
    #[devts::node("board", parts(0 = "board.chat"))]
    impl Node for Texts {}

    scenario(1, async |s: Scenario<Board>| {
        let texts = s.join_beside(0, |seed| devts::join(seed, Texts::default())).await?;
        let mut lines = texts.with(|texts, _| texts.0.subscribe("room")).await??;
        s.publish(0, 1).await;
        assert_eq!(lines.next().await, Some(Lagged(1)));
        assert_eq!(texts.with(|texts, _| texts.0.stats().undecodable).await?, 1);
        Ok(())
    });
}

#[test]
fn slow_subscriber_loses_the_oldest_messages_and_affects_no_other() {
    #[derive(Default)]
    struct Blobs(Broadcast<Bytes>);
    #[devts::node("blobs", parts(0 = "blobs"))]
    impl Node for Blobs {}

    scenario(1, async |s: Scenario<Blobs>| {
        let publish = |len| s.with(0, move |blobs| blobs.0.publish("room", &vec![0; len].into()));
        let mut slow = s.with(0, |blobs| blobs.0.subscribe("room")).await?;
        let mut fast = s.with(0, |blobs| blobs.0.subscribe("room")).await?;
        assert!(matches!(publish(256 << 10).await, Err(PartError::TooLarge { what: "message", .. })));
        for _ in 0..25 {
            publish(200 << 10).await?;
            assert!(matches!(fast.next().await, Some(Item(_))));
        }
        assert_eq!(slow.next().await, Some(Lagged(5)));
        assert_eq!(s.with(0, |blobs| blobs.0.stats().dropped).await, 5);
        Ok(())
    });
}

#[derive(Serialize, Deserialize, Event)]
#[event("till.sold")]
struct Sold;

#[derive(Default)]
struct Till {
    sold: u32,
    news: Broadcast<u32>,
}

#[devts::node("till", parts(news = "till.news"))]
impl Node for Till {
    #[on]
    fn sold(&mut self, _: Sold) -> Result {
        self.news.publish("sales", &self.sold)?;
        self.sold += 1;
        Ok(())
    }

    #[snapshot]
    fn snapshot(&self) -> u32 {
        self.sold
    }

    #[restore]
    fn restore(&mut self, sold: u32) {
        self.sold = sold;
    }

    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        cx.set_event_sourced();
        Ok(self.news.publish("hours", &1)?)
    }

    async fn stopping(&mut self, _: &mut Context<Self>) {
        self.news.publish("hours", &0).unwrap();
    }
}

#[test]
fn first_and_last_hook_can_publish() {
    scenario(3, async |s: Scenario<Till>| {
        let mut hours = s.with(0, |till| till.news.subscribe("hours")).await?;
        s.node(1).stop().await?;
        s.start(1).await;
        s.sleep(2 * SECOND).await;
        assert_eq!(drain(&mut hours), [Item(0), Item(1)]);
        Ok(())
    });
}

#[test]
fn replayed_handler_succeeds_and_does_not_publish_again() {
    let join = |place: &devts::sim::Place| devts::join(place.seeds(), Till::default()).data("till");
    scenario_with(1, join, async |s| {
        s.node(0).emit(Sold).include_self().await?;
        s.sleep(100 * MILLISECOND).await;
        s.0.apply(&Fault::kill(MachineId(0)))?;
        s.start(0).await;
        assert_eq!(s.with(0, |till| (till.sold, till.news.stats().published)).await, (1, 1));
        Ok(())
    });
}
