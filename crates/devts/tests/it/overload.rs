//! Tests that a node which gets more requests than it can serve refuses only the excess, and only to the
//! senders that cause it. Runs in virtual time.

use devts::errors::RequestError;
use devts::sim::World;
use devts::{Context, Event, Node, NodeHandle, NodeId};
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::{SECOND, with_world};
use futures_util::future::{Either, join_all, select};
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

const CAPACITY: u32 = 50;

/// Keeps the node busy for this long.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("worker.work", reply = ())]
struct Work(Duration);

#[derive(Serialize, Deserialize, Event)]
#[event("worker.ping", reply = (), background)]
struct Ping;

/// Takes a node as long as its capacity allows.
#[derive(Serialize, Deserialize, Event)]
#[event("worker.upload", reply = ())]
struct Upload(String);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("worker.noted")]
struct Noted;

#[derive(Serialize, Deserialize, Event)]
#[event("worker.count_notes", reply = u32)]
struct CountNotes;

#[derive(Default)]
struct Worker {
    notes: u32,
}

#[devts::node("worker")]
impl Node for Worker {
    #[on]
    async fn work(&mut self, Work(time): Work, cx: &mut Context<Self>) {
        cx.sleep(time).await;
    }
    #[on]
    async fn upload(&mut self, _: Upload, cx: &mut Context<Self>) {
        cx.sleep(SECOND / CAPACITY).await;
    }
    #[on]
    fn ping(&mut self, _: Ping) {}
    #[on]
    async fn noted(&mut self, _: Noted, cx: &mut Context<Self>) {
        cx.sleep(SECOND / CAPACITY).await;
        self.notes += 1;
    }
    #[on]
    fn count_notes(&mut self, _: CountNotes) -> u32 {
        self.notes
    }
}

fn with_workers(test: impl AsyncFnOnce(&World, &[NodeHandle<Worker>])) {
    with_world(1, async |world| {
        let mut nodes = Vec::new();
        for name in ["n0", "n1", "n2"] {
            nodes.push(
                devts::join("n0:4000", Worker::default())
                    .runtime(world.machine(name))
                    .bind(4000)
                    .await
                    .unwrap(),
            );
        }
        world.sleep(SECOND).await;
        test(world, &nodes).await;
    });
}

fn outcome(result: Result<(), RequestError>) -> Outcome {
    match result {
        Ok(()) => Outcome::Served,
        Err(RequestError::Busy { .. }) => Outcome::Busy,
        Err(error) if error.may_have_run() => Outcome::Unknown,
        Err(_) => Outcome::OtherError,
    }
}

/// Offers `factor` times the capacity for 30 s, and then a light load.
async fn assert_survives_rush(world: &World, factor: u32, request: impl AsyncFn(usize) -> Outcome) {
    let calls = offer(world, &[(factor * CAPACITY, 30), (CAPACITY / 2, 15)], request).await;
    let served = calls.served_in(0..30);
    let [busy, unknown, other] =
        [Outcome::Busy, Outcome::Unknown, Outcome::OtherError].map(|outcome| calls.count(outcome));
    let summary =
        format!("at {factor} times: {served} served, {busy} busy, {unknown} unknown, {other} other");
    assert!(served >= 30 * CAPACITY as usize * 9 / 10, "{summary}");
    assert!(unknown < calls.0.len() / 100 && other == 0, "{summary}");
    assert!(calls.slowest_from(40) < SECOND / 10, "{summary}");
    for call in calls.0.iter().filter(|call| call.outcome == Outcome::Busy) {
        assert!(call.during.end - call.during.start >= SECOND / 100, "{call:?} had no pause");
    }
}

#[test]
fn overloaded_node_serves_what_it_can_and_refuses_the_rest() {
    // The first node is the one that is overloaded, so it also sends requests to itself.
    for (factor, callers) in [(2, 1..3), (10, 1..3), (2, 0..1), (10, 0..3)] {
        with_workers(async |world, nodes| {
            let senders = &nodes[callers.clone()];
            let request = async |number: usize| {
                outcome(senders[number % senders.len()].request(nodes[0].id(), Work(SECOND / CAPACITY)).await)
            };
            assert_survives_rush(world, factor, request).await;
            assert!(
                nodes[0].stats().await.unwrap().counted.overloaded > 0,
                "{factor} times from {callers:?}"
            );
        });
    }
}

#[test]
fn overloaded_owner_serves_what_it_can_despite_the_retries() {
    for factor in [2, 10] {
        with_workers(async |world, nodes| {
            let request = async |number: usize| {
                outcome(nodes[number % 3].request_owner("worker", "key", Work(SECOND / CAPACITY)).await)
            };
            assert_survives_rush(world, factor, request).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn large_requests_that_queue_at_their_sender_are_refused_too() {
    for (factor, len) in [(2, 30_000), (2, 100_000), (10, 100_000)] {
        with_workers(async |world, nodes| {
            let request = async |_| outcome(nodes[1].request(nodes[0].id(), Upload("x".repeat(len))).await);
            assert_survives_rush(world, factor, request).await;
        });
    }
}

#[test]
fn burst_and_the_requests_behind_a_slow_one_are_served() {
    with_workers(async |world, nodes| {
        let burst = (0..120).map(|_| nodes[1].request(nodes[0].id(), Work(SECOND / CAPACITY)));
        assert!(join_all(burst).await.iter().all(Result::is_ok));

        let request = async |number| {
            let time = if number == 0 { 9 * SECOND / 2 } else { SECOND / 1000 };
            outcome(nodes[1].request(nodes[0].id(), Work(time)).await)
        };
        assert!(offer(world, &[(CAPACITY, 10)], request).await.slowest_from(0) < 5 * SECOND);
    });
}

#[test]
fn overload_refuses_no_background_request() {
    with_workers(async |world, nodes| {
        let request = async |number: usize| match number % 10 {
            0 => outcome(nodes[1].request(nodes[0].id(), Ping).await),
            _ => {
                _ = nodes[2].request(nodes[0].id(), Work(SECOND / 20)).await;
                Outcome::Served
            }
        };
        assert!(offer(world, &[(CAPACITY, 20)], request).await.slowest_from(10) < 5 * SECOND);
        assert!(nodes[0].stats().await.unwrap().counted.overloaded > 0);
    });
}

/// Keeps `at_once` requests with a long timeout in flight, until it is dropped.
async fn import(from: &NodeHandle<Worker>, to: NodeId, at_once: usize) {
    let request = async |_| from.request(to, Work(SECOND / 25)).timeout(600 * SECOND).await.unwrap();
    stream::iter(0..).for_each_concurrent(at_once, request).await;
}

/// Runs `quiet` while `noise` lasts, which must be longer.
async fn beside<T>(noise: impl Future, quiet: impl Future<Output = T>) -> T {
    match select(pin!(noise), pin!(quiet)).await {
        Either::Left(_) => panic!("the noise has ended too early"),
        Either::Right((result, _)) => result,
    }
}

#[test]
fn import_or_flood_delays_only_its_own_sender() {
    // The first node is the one that is overloaded, so it takes both roles too.
    for (noisy, quiet, is_import) in [(1, 2, true), (1, 2, false), (0, 2, true), (1, 0, true), (0, 2, false)]
    {
        with_workers(async |world, nodes| {
            let to = nodes[0].id();
            let request = async |from: usize| outcome(nodes[from].request(to, Work(SECOND / 25)).await);
            let noise = async {
                match is_import {
                    true => import(&nodes[noisy], to, 200).await,
                    false => _ = offer(world, &[(50, 60)], async |_| request(noisy).await).await,
                }
            };
            let calls = beside(noise, offer(world, &[(2, 30)], async |_| request(quiet).await)).await;
            assert!(calls.slowest_from(0) < SECOND / 4, "{noisy}, {quiet}, {is_import}");
        });
    }
}

#[test]
fn burst_of_a_quiet_sender_waits_for_its_turn_during_an_overload() {
    with_workers(async |world, nodes| {
        let request = |from: usize| nodes[from].request(nodes[0].id(), Work(SECOND / CAPACITY));
        let flood = offer(world, &[(3 * CAPACITY, 30)], async |_| outcome(request(1).await));
        let burst = async {
            world.sleep(15 * SECOND).await;
            assert!(nodes[0].counted().overloaded > 0);
            join_all((0..CAPACITY).map(|_| request(2))).await
        };
        assert!(beside(flood, burst).await.iter().all(Result::is_ok));
    });
}

#[test]
fn many_rare_callers_are_an_overload_too() {
    with_world(1, async |world| {
        let mut nodes = Vec::new();
        for number in 0..20 {
            let machine = world.machine(&format!("n{number}"));
            nodes.push(devts::join("n0:4000", Worker::default()).runtime(machine).bind(4000).await.unwrap());
        }
        world.sleep(SECOND).await;
        // Each sender calls every four seconds, and the node can serve half of the calls.
        let request = async |number: usize| {
            outcome(nodes[number % nodes.len()].request(nodes[0].id(), Work(2 * SECOND / 5)).await)
        };
        let served = offer(world, &[(5, 100)], request).await.served_in(0..100);
        assert!(served >= 225, "{served}");
    });
}

#[test]
fn events_pass_an_import_and_precede_the_later_calls_of_their_emitter() {
    with_workers(async |world, nodes| {
        let rounds = async {
            world.sleep(SECOND).await;
            for round in 1..=10 {
                let start = world.now();
                for _ in 0..3 {
                    nodes[2].emit(Noted).await.unwrap();
                }
                // A call can overtake events on the wire, so let them arrive.
                world.sleep(SECOND / 200).await;
                assert_eq!(nodes[2].request(nodes[0].id(), CountNotes).await, Ok(3 * round));
                assert!(world.now() - start < SECOND / 2);
            }
        };
        beside(import(&nodes[1], nodes[0].id(), 200), rounds).await;
    });
}

#[test]
fn event_does_not_wait_for_a_burst_of_requests() {
    with_workers(async |world, nodes| {
        let work = || nodes[1].request(nodes[0].id(), Work(SECOND / 25)).timeout(60 * SECOND);
        let event = async {
            world.sleep(SECOND).await;
            let mut notes = nodes[0].follow::<Noted>();
            let start = world.now();
            nodes[2].emit(Noted).await.unwrap();
            notes.next().await.unwrap();
            world.now() - start
        };
        assert!(beside(join_all((0..200).map(|_| work())), event).await < SECOND / 4);
    });
}
