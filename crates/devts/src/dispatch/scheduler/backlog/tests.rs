//! Tests the order in which the backlog hands out its items.

use super::{IN_ORDER, ItemBacklog};
use crate::dispatch::scheduler::SLOW_TURN;
use crate::queues::interests::Interests;
use crate::queues::mailbox::{Item, PeerCall, RequestTimes};
use bytes::Bytes;
use devts_proto::engine::Interest;
use devts_proto::{Instant, Life, NodeId, RequestId};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::VecDeque;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn life(node: u64) -> Life {
    Life { node: NodeId::new(node).unwrap(), boot: 1 }
}

fn events(origin: u64, first: u64) -> Item {
    Item::Events { origin: life(origin), first, count: 1, events: vec![0; 9].into(), via: None }
}

fn own_events(first: u64) -> Item {
    Item::OwnEvents { first, last: first, events: Vec::new() }
}

fn types(origin: u64, first: u16) -> Item {
    Item::Types { origin: life(origin), first, entries: Vec::new() }
}

/// Returns a request that has arrived at time zero.
fn request(from: u64, id: u64, timeout: Duration) -> Item {
    let times = RequestTimes { arrived: Instant::ZERO, deadline: Instant::ZERO + timeout };
    let first = PeerCall { request: Some((RequestId(id), times)), body: Bytes::new(), cost: 0 };
    Item::Calls { from: life(from), ty: 0, first, more: VecDeque::new() }
}

fn call(from: u64, id: u64) -> Item {
    request(from, id, 3600 * SECOND)
}

fn end(origin: u64) -> Item {
    Item::Forgotten { origin: life(origin) }
}

fn job() -> Item {
    Item::Job(Box::new(()))
}

fn name(item: &Item) -> String {
    let node = item.life().map_or(0, |life| life.node.get());
    match item {
        Item::Events { first, .. } => format!("event {node}.{first}"),
        Item::OwnEvents { first, .. } => format!("event 0.{first}"),
        Item::Calls { first, .. } => format!("call {node}.{}", first.request.unwrap().0.0),
        Item::Types { first, .. } => format!("types {node}.{first}"),
        Item::Forgotten { .. } => format!("end {node}"),
        Item::Job(_) => "job".into(),
        _ => "stop".into(),
    }
}

/// A backlog and its clock.
#[derive(Default)]
struct Rig {
    backlog: ItemBacklog,
    interests: Interests,
    now: Duration,
}

impl Rig {
    fn new(items: impl IntoIterator<Item = Item>) -> Rig {
        let mut rig = Rig::default();
        rig.append(items);
        rig
    }

    /// Returns a backlog that has lasted long enough to be split.
    fn split(items: impl IntoIterator<Item = Item>) -> Rig {
        Rig { now: IN_ORDER, ..Rig::new(items) }
    }

    fn append(&mut self, items: impl IntoIterator<Item = Item>) {
        self.backlog.append(&mut items.into_iter().collect(), self.now);
    }

    /// Runs the next turn, which takes `time`.
    fn turn(&mut self, time: impl Fn(&str) -> Duration) -> Option<String> {
        let name = name(&self.backlog.pop(self.now, &self.interests)?);
        self.now += time(&name);
        Some(name)
    }

    fn turns(&mut self, count: usize, time: impl Fn(&str) -> Duration) -> Vec<String> {
        std::iter::from_fn(|| self.turn(&time)).take(count).collect()
    }

    fn drain(&mut self, time: Duration) -> Vec<String> {
        self.turns(usize::MAX, |_| time)
    }
}

#[test]
fn a_short_backlog_keeps_its_order() {
    let mut rig =
        Rig::new([events(1, 1), call(2, 1), call(2, 2), job(), events(1, 2), call(3, 1), Item::Stop]);
    assert_eq!(rig.backlog.bytes(), 18);
    let expected = ["event 1.1", "call 2.1", "call 2.2", "job", "event 1.2", "call 3.1", "stop"];
    assert_eq!(rig.drain(IN_ORDER / 10), expected);
    assert_eq!((rig.backlog.bytes(), rig.backlog.is_empty()), (0, true));
}

#[test]
fn senders_events_and_closures_take_turns() {
    let items = [call(1, 1), call(1, 2), call(1, 3), events(2, 1), events(2, 2), job(), job(), call(3, 1)];
    let expected = ["call 1.1", "event 2.1", "job", "call 3.1", "call 1.2", "event 2.2", "job", "call 1.3"];
    assert_eq!(Rig::split(items).drain(IN_ORDER), expected);
}

#[test]
fn senders_get_equal_time_and_not_equally_many_turns() {
    let mut rig = Rig::split([1, 2].into_iter().flat_map(|from| (1..=100).map(move |id| call(from, id))));
    let turns = rig.turns(55, |name| if name.starts_with("call 1") { 10 * IN_ORDER } else { IN_ORDER });
    assert_eq!(turns.iter().filter(|name| name.starts_with("call 1")).count(), 5);
}

#[test]
fn idle_sender_saves_up_no_credit() {
    let mut rig = Rig::split((1..=100).map(|id| call(1, id)));
    rig.turns(50, |_| IN_ORDER);
    rig.append((1..=10).map(|id| call(2, id)));
    assert_eq!(rig.turns(4, |_| IN_ORDER), ["call 2.1", "call 1.51", "call 2.2", "call 1.52"]);
}

#[test]
fn one_very_long_turn_does_not_starve_its_sender() {
    let mut rig = Rig::split([call(1, 1), call(1, 2)].into_iter().chain((1..=100).map(|id| call(2, id))));
    let turns = rig.turns(3, |name| if name == "call 1.1" { 60 * SECOND } else { SLOW_TURN });
    assert_eq!(turns, ["call 1.1", "call 2.1", "call 1.2"]);
}

#[test]
fn request_overtakes_the_events_of_its_sender_only_once_it_is_urgent() {
    let mut rig = Rig::split((1..=100).map(|first| events(1, first)).chain([request(1, 1, SECOND)]));
    assert_eq!(rig.turns(50, |_| IN_ORDER)[48..], ["event 1.49", "call 1.1"]);

    // The order is lost for as long as the overtaken events are queued.
    rig.append([events(1, 101), call(1, 2)]);
    assert_eq!(rig.turns(2, |_| IN_ORDER), ["event 1.50", "call 1.2"]);
    rig.turns(50, |_| IN_ORDER);
    rig.append([events(1, 102), call(1, 3)]);
    assert_eq!(rig.drain(IN_ORDER), ["event 1.101", "event 1.102", "call 1.3"]);
}

#[test]
fn only_an_awaited_request_becomes_urgent() {
    let mut rig =
        Rig::new([call(1, 1), call(1, 2), request(1, 3, SECOND), request(1, 4, SECOND), call(1, 5)]);
    rig.interests.set(Some(life(1)), RequestId(4), Interest::Straggler);
    let urgent = [(); 5].map(|()| {
        rig.turn(|name| if name == "call 1.1" { SECOND / 2 } else { IN_ORDER });
        rig.backlog.urgent_request()
    });
    assert_eq!(urgent, [None, Some(RequestId(3)), Some(RequestId(3)), None, None]);
}

#[test]
fn departure_holds_up_only_the_items_of_its_node() {
    let items = [events(1, 1), events(1, 2), end(3), types(3, 0), call(3, 1), types(4, 0), call(4, 1)];
    let expected = ["event 1.1", "types 4.0", "call 4.1", "event 1.2", "end 3", "types 3.0", "call 3.1"];
    assert_eq!(Rig::split(items).drain(IN_ORDER), expected);
}

#[test]
fn departure_behind_many_calls_holds_up_no_other_peer() {
    let items = (1..=100).map(|id| call(1, id)).chain([end(1), events(2, 1), call(2, 1)]);
    assert_eq!(Rig::split(items).turns(3, |_| IN_ORDER), ["call 1.1", "event 2.1", "call 2.1"]);
}

#[test]
fn requeued_remainder_is_not_overtaken() {
    let mut rig = Rig::split([events(1, 1), call(1, 1)]);
    rig.turn(|_| SECOND);
    rig.backlog.push_front(events(1, 2));
    assert_eq!(rig.drain(IN_ORDER), ["event 1.2", "call 1.1"]);
}

#[test]
fn put_back_items_are_popped_first() {
    let mut rig = Rig::split([call(2, 1), events(1, 3), job(), types(4, 0)]);
    rig.turn(|_| Duration::ZERO);
    rig.backlog.put_back(&mut VecDeque::from([events(1, 2), end(4)]));
    rig.backlog.push_front(events(1, 1));
    assert_eq!(rig.backlog.bytes(), 27);
    let expected = ["event 1.1", "event 1.2", "end 4", "event 1.3", "job", "types 4.0"];
    assert_eq!(rig.drain(Duration::ZERO), expected);
}

/// Returns whether the item called `later` has to stay behind the item called `earlier`.
fn stays_behind(later: &str, earlier: &str) -> bool {
    fn parse(name: &str) -> (&str, &str) {
        let mut words = name.split([' ', '.']);
        (words.next().unwrap(), words.next().unwrap_or_default())
    }
    let (later_kind, later_node) = parse(later);
    let (earlier_kind, earlier_node) = parse(earlier);
    match (later_kind, earlier_kind) {
        ("stop", _) => true,
        ("event", "event") => later_node != "0" || earlier_node == "0",
        ("event", "call") | ("types", "call" | "event") => false,
        _ => later_node == earlier_node,
    }
}

proptest! {
    #[test]
    fn every_item_is_popped_and_none_overtakes_what_it_depends_on(
        steps in vec((0..6_u8, 1..4_u64, 0..30_u64), 1..80),
    ) {
        let mut rig = Rig::default();
        let mut arrived: Vec<String> = Vec::new();
        let mut popped = Vec::new();
        for (number, &(kind, node, millis)) in (1..).zip(&steps) {
            let item = match kind {
                0 => events(node, number.into()),
                1 => own_events(number.into()),
                2 => types(node, number),
                3 if !arrived.contains(&name(&end(node))) => end(node),
                _ => call(node, number.into()),
            };
            arrived.push(name(&item));
            rig.append([item]);
            if millis % 3 == 0 {
                popped.extend(rig.turn(|_| Duration::from_millis(millis)));
            }
        }
        arrived.push(name(&Item::Stop));
        rig.append([Item::Stop]);
        popped.extend(rig.drain(IN_ORDER));
        prop_assert_eq!(popped.len(), arrived.len());
        let turn = |name| popped.iter().position(|other| other == name);
        for (index, later) in arrived.iter().enumerate() {
            for earlier in arrived[..index].iter().filter(|earlier| stays_behind(later, earlier)) {
                prop_assert!(turn(earlier) < turn(later), "{later} has overtaken {earlier}: {popped:?}");
            }
        }
    }
}
