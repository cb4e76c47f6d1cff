//! Tests `follow` across schema changes: a node with subscribers gets the same reports as one with handlers.
//! Runs in virtual time.

use devts::handlers::Rejected;
use devts::membership::PeerEvent;
use devts::{Context, Event, Feed, FeedItem, Node};
use devts_fixtures::with_world;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Default, Serialize, Deserialize, Event)]
#[event("chat.said")]
struct First(String);

/// A changed schema without a version bump.
#[derive(Default, Serialize, Deserialize, Event)]
#[event("chat.said")]
struct Changed(String, u32);

#[derive(Default, Serialize, Deserialize, Event)]
#[event("chat.said", version = 2, from(1 = First))]
struct Second(String, u32);

impl From<First> for Second {
    fn from(First(text): First) -> Second {
        Second(text, 0)
    }
}

/// A node without handlers that records incompatible and rejected events.
#[derive(Default)]
struct Chat(Vec<&'static str>);

#[devts::node("chat")]
impl Node for Chat {
    async fn peer(&mut self, event: PeerEvent, _: &mut Context<Self>) {
        self.0.extend(matches!(event, PeerEvent::Incompatible(_)).then_some("incompatible"));
    }
    async fn rejected(&mut self, rejected: Rejected, _: &mut Context<Self>) {
        self.0.push(if matches!(rejected, Rejected::Unknown { .. }) { "unknown" } else { "other" });
    }
}

struct Handling;

#[devts::node("handling")]
impl Node for Handling {
    #[on]
    fn said(&mut self, _: Second) {}
}

/// Drains a feed. Returns `None` for each event, and `Some(count)` for each lag notice.
fn drain<E>(feed: &mut Feed<E>) -> Vec<Option<u64>> {
    let missed = |fed| if let FeedItem::Lagged(count) = fed { Some(count) } else { None };
    std::iter::from_fn(|| feed.next().now_or_never().flatten()).map(missed).collect()
}

/// Asserts that a subscriber to `Followed` lags by three when a peer sends three `Emitted` events, and that
/// the node gets `report`.
fn assert_lags<Followed: Event + Default, Emitted: Event + Default>(report: &str) {
    with_world(1, async |world| {
        let node = devts::join((), Chat::default()).runtime(world.machine("a")).await.unwrap();
        let mut feed = node.follow::<Followed>();
        let emitter = devts::join(node.address(), Chat::default()).runtime(world.machine("b")).await.unwrap();
        assert!(node.emit(Followed::default()).include_self().await.is_ok());
        for _ in 0..2 {
            assert!(emitter.emit(Emitted::default()).await.is_ok());
        }
        assert!(emitter.send(node.id(), Emitted::default()).await.is_ok());
        world.sleep(Duration::from_secs(1)).await;
        assert!(node.emit(Followed::default()).include_self().await.is_ok());
        assert_eq!(node.with(|chat, _| chat.0.clone()).await.unwrap(), [report]);
        assert_eq!(drain(&mut feed), [None, Some(3), None]);
        assert_eq!(node.counted().unknown, 3);
    });
}

#[test]
fn subscriber_sees_events_of_a_newer_version_as_lag() {
    assert_lags::<First, Second>("unknown");
}

#[test]
fn subscriber_sees_events_with_a_conflicting_schema_as_lag() {
    assert_lags::<First, Changed>("incompatible");
}

#[test]
fn subscriber_sees_older_version_with_a_conflicting_schema_as_lag() {
    assert_lags::<Second, Changed>("incompatible");
}

#[test]
fn outdated_subscriber_lags_while_up_to_date_ones_receive_the_event() {
    with_world(1, async |world| {
        let node = devts::join((), Handling).runtime(world.machine("a")).await.unwrap();
        let mut old = node.follow::<First>();
        let mut new = node.follow::<Second>();
        node.emit(Second::default()).include_self().await.unwrap();
        node.emit(First::default()).include_self().await.unwrap();
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!([drain(&mut old), drain(&mut new)], [[Some(1), None], [None, None]]);
    });
}
