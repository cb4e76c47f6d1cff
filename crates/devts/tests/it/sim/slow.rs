//! Tests a receiver with slower handlers than its peers while another node emits at full speed.

use devts::handlers::Gap;
use devts::sim::SimCluster;
use devts::{Bytes, Config, Context, Event, Node};
use devts_fixtures::{Operate, SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("test.work")]
struct Work(u64, Bytes);

/// A node whose handler takes a fixed time. Its state is the number of the last event.
struct Worker {
    handler_time: Duration,
    last: u64,
    restored: u64,
    missed: u64,
}

#[devts::node("worker")]
impl Node for Worker {
    #[on]
    async fn work(&mut self, Work(number, _): Work, cx: &mut Context<Self>) -> devts::Result {
        self.missed += number - self.last - 1;
        self.last = number;
        cx.handle().sleep(self.handler_time).await;
        Ok(())
    }
    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.last
    }
    #[restore]
    fn restore(&mut self, last: u64) {
        self.last = last;
        self.restored += 1;
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

/// The results from the emitter and the last node.
#[derive(Debug)]
struct Seen {
    emitted: u64,
    excluded: Vec<usize>,
    /// The last node's last event number, number of restored snapshots, and number of missed events.
    last: (u64, u64, u64),
}

/// Lets the first of four nodes emit at full speed for 30 s. The last node's handler takes `millis`
/// milliseconds, and those of the other receivers take 1 ms.
fn emit_with_handlers_of(millis: u64) -> Seen {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 4, move |place| {
            let mut config = Config::lan();
            // The history must hold several of the driver's batches, or the emitter cannot run ahead to
            // measure the receivers.
            (config.engine.history, config.engine.receive_window) = (8 << 20, 128 << 10);
            let handler_time = Duration::from_millis([0, 1, 1, millis][place.node()]);
            devts::join(place.seeds(), Worker { handler_time, last: 0, restored: 0, missed: 0 })
                .config(config)
        });
        cluster.start_in_turn(0..4, SECOND).await;
        let emitter = cluster.handle(0);
        let mut emitted = 0;
        let end = world.now() + 30 * SECOND;
        while world.now() < end {
            emitted += 1;
            emitter
                .emit(Work(emitted, vec![0; 4000].into()))
                .include_self()
                .await
                .expect("the node is running");
        }
        let stats = emitter.stats().await.expect("the node is running");
        let is_slow = |node: &usize| {
            let id = cluster.handle(*node).id();
            stats.peers.iter().any(|peer| peer.node == id && peer.is_slow)
        };
        let excluded = (1..4).filter(is_slow).collect();
        world.sleep(30 * SECOND).await;
        let seen = |worker: &mut Worker, _: &mut _| (worker.last, worker.restored, worker.missed);
        let last = cluster.handle(3).with(seen).await.expect("the node is running");
        Seen { emitted, excluded, last }
    })
}

#[test]
#[ignore = "slow"]
fn one_slow_handler_does_not_delay_the_emitter() {
    let all_fast = emit_with_handlers_of(1);
    let one_slow = emit_with_handlers_of(4);
    assert!(one_slow.emitted * 10 >= all_fast.emitted * 8, "{one_slow:?} instead of {all_fast:?}");
    assert_eq!((&all_fast.excluded[..], &one_slow.excluded[..]), (&[][..], &[3][..]));
    let (last, restored, missed) = one_slow.last;
    assert_eq!((last, missed), (one_slow.emitted, 0), "the slow node must catch up; {restored} snapshots");
}
