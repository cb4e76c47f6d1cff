//! Tests that the members which send through one relay share it fairly. Runs in virtual time.

use devts::sim::Plan;
use devts::{Bytes, Event, Node, NodeHandle};
use devts_fixtures::{SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("relayed.put", reply = ())]
struct Put(Bytes);

struct Sink;

#[devts::node("sink")]
impl Node for Sink {
    #[on]
    fn put(&mut self, _: Put) {}
}

/// Returns how many of 100 small requests succeed, and the time of the slowest.
///
/// Only n2 can reach n1, over a link of `rate` bytes per second. n3 sends the requests, and `importers`
/// further nodes send as fast as they can.
fn requests_beside(importers: usize, rate: usize) -> (usize, Duration) {
    with_world(1, async |world| {
        let count = 3 + importers;
        let mut nodes: Vec<NodeHandle<Sink>> = Vec::new();
        for number in 1..=count {
            let machine = world.machine(&format!("n{number}"));
            nodes.push(devts::join("n1:4000", Sink).runtime(machine).bind(4000).await.unwrap());
        }
        world.sleep(SECOND).await;
        let plan = format!("at 0s cut n1 from n3..n{count}\nat 0s slow n1 from n2 latency 1ms rate {rate}");
        for step in Plan::parse(&plan, count).unwrap().steps {
            world.apply(&step.fault).unwrap();
        }
        world.sleep(10 * SECOND).await;
        let target = nodes[0].id();
        for node in &nodes[3..] {
            let importer = node.clone();
            let body = Bytes::from(vec![0; 256 << 10]);
            node.spawn(async move { while importer.send(target, Put(body.clone())).await.is_ok() {} });
        }
        let mut succeeded = 0;
        let mut slowest = Duration::ZERO;
        for _ in 0..100 {
            world.sleep(SECOND / 10).await;
            let start = nodes[2].now();
            succeeded += usize::from(nodes[2].request(target, Put(Bytes::default())).await.is_ok());
            slowest = slowest.max(nodes[2].now() - start);
        }
        (succeeded, slowest)
    })
}

#[test]
#[ignore = "slow"]
fn quiet_member_is_served_beside_members_that_fill_its_relay() {
    for (importers, rate) in [(6, 1_250_000), (12, 1_250_000), (20, 1_250_000)] {
        let (succeeded, slowest) = requests_beside(importers, rate);
        assert!(succeeded == 100 && slowest < SECOND / 2, "beside {importers}: {succeeded}, {slowest:?}");
    }
}
