//! Tests of how parts are attached to a node.

use super::{Board, Scenario, drain, scenario};
use devts::FeedItem::Item;
use devts::errors::StopError;
use devts::membership::{Life, PeerEvent};
use devts::parts::{Owned, Part, PartError, PartEvents, PartHandle};
use devts::{Event, Node, Result};
use devts_fixtures::SECOND;
use serde::{Deserialize, Serialize};

#[test]
fn two_parts_of_one_type_are_independent() {
    scenario(3, async |s: Scenario<Board>| {
        let mut chat = s.with(1, |board| board.chat.subscribe("room")).await?;
        let mut alerts = s.with(1, |board| board.alerts.subscribe("room")).await?;
        let _cursor = s.insert(0, "ada", 1).await;
        let _selection = s.with(0, |board| board.selections.insert("room", "bob", &2)).await?;
        s.publish(0, 3).await;
        s.with(0, |board| board.alerts.publish("room", &4)).await?;
        s.sleep(2 * SECOND).await;
        assert_eq!(s.cursors(1).await, "ada=1");
        assert!(s.with(1, |board| board.selections.list("room")).await?.keys().eq(["bob"]));
        assert_eq!([drain(&mut chat), drain(&mut alerts)], [[Item(3)], [Item(4)]]);
        Ok(())
    });
}

#[test]
fn named_nodes_share_only_with_their_own_name() {
    scenario(1, async |s: Scenario<Board>| {
        let mut unnamed = s.with(0, |board| board.chat.subscribe("room")).await?;
        let _ada = s.insert(0, "ada", 1).await;
        let first = s.join_beside(0, |seed| devts::join(seed, Board::default()).name("x")).await?;
        let second = s.join_beside(0, |seed| devts::join(seed, Board::default()).name("x")).await?;
        let mut named = second.with(|board, _| board.chat.subscribe("room")).await??;
        let _bob = first.with(|board, _| board.cursors.insert("room", "bob", &2)).await??;
        first.with(|board, _| board.chat.publish("room", &2)).await??;
        s.publish(0, 1).await;
        s.sleep(2 * SECOND).await;
        assert_eq!(s.cursors(0).await, "ada=1");
        assert!(second.with(|board, _| board.cursors.list("room")).await??.keys().eq(["bob"]));
        assert_eq!([drain(&mut unnamed), drain(&mut named)], [[Item(1)], [Item(2)]]);
        Ok(())
    });
}

#[test]
fn guest_publishes_to_members_and_lists_their_entries() {
    scenario(1, async |s: Scenario<Board>| {
        let mut chat = s.with(0, |board| board.chat.subscribe("room")).await?;
        let _ada = s.insert(0, "ada", 1).await;
        let guest = s.join_beside(0, |seed| devts::join(seed, Board::default()).guest()).await?;
        guest.with(|board, _| board.chat.publish("room", &7)).await??;
        assert!(guest.with(|board, _| board.cursors.list("room")).await??.keys().eq(["ada"]));
        guest.stop().await?;
        s.sleep(2 * SECOND).await;
        assert_eq!(drain(&mut chat), [Item(7)]);
        Ok(())
    });
}

#[test]
fn part_that_is_not_registered_refuses_every_operation() {
    let mut board = Board::default();
    let errors = [
        board.cursors.insert("room", "ada", &1).err(),
        board.cursors.list("room").err(),
        board.cursors.follow("room").err(),
        board.chat.publish("room", &1).err(),
        board.chat.subscribe("room").err(),
    ];
    assert_eq!(errors, [const { Some(PartError::NotStarted) }; 5]);
}

#[test]
fn replacing_a_running_part_stops_the_node() {
    scenario(1, async |s: Scenario<Board>| {
        let node = s.join_beside(0, |seed| devts::join(seed, Board::default())).await?;
        node.with(|board, _| board.cursors = Owned::default()).await?;
        let stopped = node.stopped().await;
        assert!(matches!(stopped, Err(StopError::Panicked { text }) if text.contains("was replaced")));
        Ok(())
    });
}

#[test]
fn lock_file_records_the_events_of_parts_under_their_names() {
    #[derive(Default)]
    struct Changed(Owned<String>);
    #[devts::node("board", parts(0 = "board.cursors"))]
    impl Node for Changed {}

    // The file is complete, so the check fails on any change and never writes. The type of a part's values
    // and the name of its field do not affect it.
    let path = "tests/it/parts/events.lock";
    let before = std::fs::read_to_string(path).unwrap_or_default();
    devts::testing::assert_events_locked::<Board>(path);
    devts::testing::assert_events_locked::<Changed>(path);
    assert_eq!(std::fs::read_to_string(path).unwrap(), before);
    assert!(before.contains("board.cursors.presence.delta 1") && before.contains("board.alerts.hello 1"));
}

#[derive(Serialize, Deserialize, Event)]
#[event("double", reply = u32)]
struct Double(u32);

/// Records its hooks.
#[derive(Default)]
struct Probe {
    handle: Option<PartHandle<Probe>>,
    askers: Vec<Life>,
    departures: usize,
    ticks: u32,
}

impl Part for Probe {
    fn events(on: &mut impl PartEvents<Self>) {
        on.event(|probe, Double(value), from, _| {
            probe.askers.push(from);
            2 * value
        });
    }

    async fn joined(&mut self, handle: &PartHandle<Self>) -> Result {
        self.handle = Some(handle.clone());
        Ok(())
    }

    fn peer(&mut self, event: &PeerEvent, _: &PartHandle<Self>) {
        self.departures += usize::from(matches!(event, PeerEvent::Left(_)));
    }

    fn tick(&mut self, _: &PartHandle<Self>) {
        self.ticks += 1;
    }
}

#[derive(Default)]
struct Host<P>(P);

#[devts::node("host", parts(0 = "host.probe"))]
impl<P: Part> Node for Host<P> {}

#[test]
fn part_of_a_user_gets_its_events_and_the_hooks_of_its_own_kind() {
    scenario(3, async |s: Scenario<Host<Probe>>| {
        let handle = s.with(0, |host| host.0.handle.clone().unwrap()).await;
        assert_eq!(handle.request(s.node(1).id(), Double(4), SECOND).await?, 8);
        assert_eq!(s.with(1, |host| host.0.askers.clone()).await, [handle.life()]);

        s.join_beside(0, |seed| devts::join(seed, Board::default())).await?.stop().await?;
        s.node(2).stop().await?;
        s.sleep(3 * SECOND).await;
        let (departures, ticks) = handle.with(|probe| (probe.departures, probe.ticks)).await?;
        assert!(departures == 1 && ticks >= 3, "{departures} departures, {ticks} ticks");
        Ok(())
    });
}
