//! Unit tests of event delivery, without the rest of the engine.

use super::*;
use crate::claim::{RunMark, put_event_header};
use crate::engine::Room;
use crate::engine::env::linked::{life, link};
use core::time::Duration;

/// Encodes `count` events with bodies of `len` bytes.
fn run(count: u32, len: usize) -> Vec<u8> {
    let mut events = Vec::new();
    for _ in 0..count {
        put_event_header(&mut events, len as u32, 0);
        events.resize(events.len() + len, 0);
    }
    events
}

fn start(others: u64) -> (Env, EventDelivery) {
    let config = Config { history: 1 << 20, ..Config::default() };
    let env = Env::linked_to(others, config);
    let events = EventDelivery::new(env.now, &env.config, env.own_life());
    (env, events)
}

#[test]
fn events_are_delivered_once_and_in_order() {
    let (mut env, mut events) = start(1);
    let mut receive = |first, count| {
        events.on_run(&mut env, link(2), life(2), first, count, &run(count, 1).into());
        let delivered = env.out.drain(..).filter_map(|output| match output {
            Output::Events { first, count, .. } => Some((first, count)),
            _ => None,
        });
        (delivered.collect::<Vec<_>>(), env.take_sent(2))
    };
    assert_eq!(receive(1, 2).0, [(1, 2)]);
    assert_eq!(receive(1, 3).0, [(3, 1)], "only the new suffix of the run is delivered");
    let (delivered, sent) = receive(6, 1);
    assert_eq!((delivered, sent), (Vec::new(), alloc::vec![Frame::Want { origin: life(2), from: 4 }]));
}

#[test]
fn an_emitter_waits_for_the_slowest_member() {
    let (mut env, mut events) = start(2);
    let mut last = 0;
    while events.may_emit(&mut env) {
        let mut batch = run(1, 60_000);
        last = events.emit(&mut env, &[RunMark { start: 0, count: 1 }], &mut batch);
    }
    assert!((8..=10).contains(&last), "the window should be half of the history, but ended at event {last}");
    let room = |env: &mut Env| env.out.drain(..).any(|output| output == Output::Room(Room::Events));
    events.on_have(&mut env, link(2), alloc::vec![(life(1), last)]);
    assert!(!room(&mut env) && !events.may_emit(&mut env));
    events.on_have(&mut env, link(3), alloc::vec![(life(1), last)]);
    assert!(room(&mut env) && events.may_emit(&mut env));
}

/// Delivers the first fragment of a large event from member 2.
fn receive_fragment(env: &mut Env, events: &mut EventDelivery) {
    let event = Bytes::from(run(1, 400_000));
    events.on_fragment(env, link(2), life(2), 1, event.len() as u32, 0, &event.slice(..300_000));
    assert!(events.history.bytes() >= 300_000);
}

#[test]
fn fragments_of_a_dead_emitter_are_dropped_once_no_more_arrive() {
    let (mut env, mut events) = start(2);
    receive_fragment(&mut env, &mut events);
    env.members.fail(life(2).node, env.now);
    events.on_origin_departed(&mut env, life(2));
    events.forget_origins(&mut env);
    assert!(events.history.bytes() >= 300_000, "the rest may still arrive");
    events.forget_origins(&mut env);
    assert!(events.history.bytes() < 1000, "{}", events.history.bytes());
}

#[test]
fn forgetting_an_origin_clears_its_link_state() {
    let (mut env, mut events) = start(2);
    events.on_run(&mut env, link(2), life(2), 1, 1, &run(1, 10).into());
    events.on_want(&mut env, link(3), life(2), 1);
    assert!(env.links[&link(3)].flow.cursors.contains_key(&life(2)));
    env.members.fail(life(2).node, env.now);
    events.on_origin_departed(&mut env, life(2));
    env.now = env.now + env.config.forget_after * 2;
    events.forget_origins(&mut env);
    let flow = &env.links[&link(3)].flow;
    assert!(!flow.cursors.contains_key(&life(2)) && !flow.positions.contains_key(&life(2)));
}

#[test]
fn requesting_events_that_were_never_emitted_closes_the_link() {
    let (mut env, mut events) = start(1);
    events.on_want(&mut env, link(2), life(1), u64::MAX);
    assert!(env.links.contains_key(&link(2)), "u64::MAX unsubscribes and is not a violation");
    events.on_want(&mut env, link(2), life(1), 9);
    assert!(!env.links.contains_key(&link(2)));
}

/// The link on which the events after the gap were requested breaks before they arrive.
#[test]
fn ended_output_waits_for_the_events_after_a_gap() {
    let (mut env, mut events) = start(2);
    env.members.fail(life(2).node, env.now);
    events.on_origin_departed(&mut env, life(2));
    events.on_have(&mut env, link(3), alloc::vec![(life(2), 9)]);
    events.on_gap(&mut env, link(3), life(2), 6);
    assert!(env.out.contains(&Output::Gap { origin: life(2), first: 1, last: 5 }));
    for other in [2, 3] {
        env.peers.get_mut(&life(other).node).expect("a peer").link = None;
        env.links.remove(&link(other));
    }
    events.reassign_repairs(&mut env, link(3));
    assert!(!events.report_ends(&mut env));
    env.now = env.now + Duration::from_secs(10);
    assert!(events.report_ends(&mut env), "the wait for the events times out");
}

#[test]
fn type_tables_of_unknown_origins_are_bounded() {
    let (mut env, mut events) = start(2);
    let entry = TypeEntry { name: "n".into(), version: 1, shape: 0, codec: 0 };
    for made_up in (100..).take(2 * acks::MAX_ORIGINS) {
        events.on_types(&mut env, link(2), life(made_up), 0, alloc::vec![entry.clone()]);
    }
    assert_eq!(events.types.len(), acks::MAX_ORIGINS);
    events.on_types(&mut env, link(3), life(3), 0, alloc::vec![entry]);
    assert!(events.types.contains_key(&life(3)), "a member's own types are always accepted");
}

/// A peer can send the age of a process that this node has already removed from its event history. No
/// position ever follows such an age.
#[test]
fn buffered_ages_expire_when_no_position_follows() {
    let (mut env, mut events) = start(1);
    let hour = Duration::from_secs(3600);
    let age_of = |number, env: &Env, events: &mut EventDelivery| {
        events.learn_ages(env, alloc::vec![(life(number), 7200)]);
        events.record_departed(env, life(number));
        events.age(env, life(number))
    };
    events.learn_ages(&env, (100..100 + (1 << 16)).map(|number| (life(number), 0)).collect());
    assert_eq!(
        age_of(10, &env, &mut events),
        env.config.forget_after,
        "the age is dropped because the buffer is full"
    );
    env.now = env.now + hour;
    events.forget_origins(&mut env);
    assert_eq!(age_of(11, &env, &mut events), 2 * hour);
}
