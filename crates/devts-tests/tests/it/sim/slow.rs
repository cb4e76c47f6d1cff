//! One node has slower handlers than the others, while another node emits at full speed.

use devts::sim::{SimCluster, World};
use devts::{Bytes, Config, Context, Event, Gap, Node};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize, Event)]
#[event("test.work")]
struct Work(u64, Bytes);

/// Each event takes it some time. Its state is the number of the last one.
struct Worker {
    takes: Duration,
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
        cx.handle().sleep(self.takes).await;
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

/// What the emitter and the last node have seen.
#[derive(Debug)]
struct Seen {
    emitted: u64,
    excluded: Vec<usize>,
    /// The last event, restored snapshots and missed events of the last node.
    last: (u64, u64, u64),
}

/// The first of four nodes emits at full speed for half a minute. The handlers of the last one take this many milliseconds, those
/// of the others one.
fn emit_with_handlers_of(millis: u64) -> Seen {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 4, move |place| {
        let mut config = Config::lan();
        // The history takes several of the driver's batches, or there is no time for a trial.
        (config.engine.history, config.engine.receive_window) = (8 << 20, 128 << 10);
        let takes = Duration::from_millis([0, 1, 1, millis][place.node()]);
        devts::join(place.seeds(), Worker { takes, last: 0, restored: 0, missed: 0 }).config(config)
    });
    let run = async {
        for node in 0..4 {
            cluster.start(node).expect("there are four machines");
            world.sleep(SECOND).await;
        }
        let emitter = cluster.node(0).expect("it runs");
        let (mut emitted, end) = (0, world.now() + 30 * SECOND);
        while world.now() < end {
            emitted += 1;
            emitter.emit(Work(emitted, vec![0; 4000].into())).include_self().await.expect("it runs");
        }
        let stats = emitter.stats().await.expect("it runs");
        let is_slow = |node: &usize| {
            let id = cluster.node(*node).expect("it runs").id();
            stats.peers.iter().any(|peer| peer.node == id && peer.is_slow)
        };
        let excluded = (1..4).filter(is_slow).collect();
        world.sleep(30 * SECOND).await;
        let seen = |worker: &mut Worker, _: &mut _| (worker.last, worker.restored, worker.missed);
        let last = cluster.node(3).expect("it runs").with(seen).await.expect("it runs");
        Seen { emitted, excluded, last }
    };
    world.block_on(run).expect("time goes on")
}

#[test]
fn one_slow_handler_does_not_delay_the_emitter() {
    let (all_fast, one_slow) = (emit_with_handlers_of(1), emit_with_handlers_of(4));
    assert!(one_slow.emitted * 10 >= all_fast.emitted * 8, "{one_slow:?} instead of {all_fast:?}");
    assert_eq!((&all_fast.excluded[..], &one_slow.excluded[..]), (&[][..], &[3][..]));
    let (last, restored, missed) = one_slow.last;
    assert_eq!((last, missed), (one_slow.emitted, 0), "it has everything in the end: {restored} snapshots");
}
