//! Tests that a node which gets more requests than it can serve refuses only the excess. Runs in virtual
//! time.

use crate::common::load::{Outcome, offer};
use devts::errors::RequestError;
use devts::sim::World;
use devts::{Context, Event, Node, NodeHandle};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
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

struct Worker;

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
}

fn with_workers(test: impl AsyncFnOnce(&World, &[NodeHandle<Worker>])) {
    let world = World::new(1);
    let scenario = async {
        let mut nodes = Vec::new();
        for name in ["n0", "n1", "n2"] {
            nodes.push(devts::join("n0:4000", Worker).runtime(world.machine(name)).bind(4000).await.unwrap());
        }
        world.sleep(SECOND).await;
        test(&world, &nodes).await;
    };
    world.block_on(scenario).unwrap();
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
