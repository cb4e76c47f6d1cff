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
#[derive(Serialize, Deserialize, Event)]
#[event("worker.work", reply = ())]
struct Work(Duration);

#[derive(Serialize, Deserialize, Event)]
#[event("worker.ping", reply = (), background)]
struct Ping;

struct Worker;

#[devts::node("worker")]
impl Node for Worker {
    #[on]
    async fn work(&mut self, Work(time): Work, cx: &mut Context<Self>) {
        cx.sleep(time).await;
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

#[test]
fn overloaded_node_serves_what_it_can_and_refuses_the_rest() {
    // The first node is the one that is overloaded, so it also sends requests to itself.
    for (factor, callers) in [(2, 1..3), (10, 1..3), (2, 0..1), (10, 0..3)] {
        with_workers(async |world, nodes| {
            let senders = &nodes[callers.clone()];
            let request = async |number: usize| {
                outcome(senders[number % senders.len()].request(nodes[0].id(), Work(SECOND / CAPACITY)).await)
            };
            let calls = offer(world, &[(factor * CAPACITY, 30), (CAPACITY / 2, 10)], request).await;
            let case = format!("{factor} times the capacity from {callers:?}");
            assert!(
                calls.served_in(0..30) >= 30 * CAPACITY as usize * 9 / 10,
                "{case}: {}",
                calls.served_in(0..30)
            );
            assert!(
                calls.count(Outcome::Unknown) < calls.0.len() / 100,
                "{case}: {}",
                calls.count(Outcome::Unknown)
            );
            assert_eq!(calls.count(Outcome::OtherError), 0, "{case}");
            assert!(calls.slowest_from(35) < SECOND / 10, "{case}");
            assert!(nodes[0].stats().await.unwrap().counted.overloaded > 0, "{case}");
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
