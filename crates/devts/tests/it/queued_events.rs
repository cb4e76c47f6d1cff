//! Tests that events queued on a node are not lost when it restores a snapshot that is missing them. Runs in
//! virtual time.

use devts::handlers::Gap;
use devts::sim::{Fault, MachineId, World};
use devts::{Bytes, Context, Event, Node, NodeHandle};
use devts_fixtures::nodes::Gateway;
use devts_fixtures::{SECOND, with_history, with_world};
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

const RECEIVER: MachineId = MachineId(0);
const DONOR: MachineId = MachineId(1);
const EMITTERS: [MachineId; 2] = [MachineId(2), MachineId(3)];
/// Twenty lines of this length overflow the event history.
const SHORT: usize = 60_000;

#[derive(Serialize, Deserialize, Event)]
#[event("lines.line")]
struct Line(u64, Bytes);

#[derive(Default)]
struct Lines {
    lines: BTreeSet<u64>,
    handled: Vec<u64>,
    missed: u64,
}

#[devts::node("lines")]
impl Node for Lines {
    #[on]
    fn line(&mut self, Line(number, _): Line) {
        self.lines.insert(number);
        self.handled.push(number);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.lines.clone()
    }
    #[restore]
    fn restore(&mut self, lines: BTreeSet<u64>) {
        self.lines = lines;
    }
    #[merge]
    fn merge(&mut self, lines: BTreeSet<u64>) {
        self.lines.extend(lines);
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

async fn start<N: Node>(world: &World, name: &str, node: N) -> NodeHandle<N> {
    devts::join("receiver:4000", node)
        .config(with_history(1 << 20))
        .runtime(world.machine(name))
        .bind(4000)
        .await
        .unwrap()
}

/// Emits lines of `len` bytes while the machine `absent` is isolated.
async fn emit_without(
    world: &World,
    absent: MachineId,
    by: &NodeHandle<Gateway>,
    lines: Range<u64>,
    len: usize,
) {
    world.apply(&Fault::isolate(absent, 4)).unwrap();
    world.sleep(10 * SECOND).await;
    for number in lines {
        by.emit(Line(number, vec![0; len].into())).await.unwrap();
        world.sleep(SECOND / 10).await;
    }
    world.sleep(10 * SECOND).await;
    world.apply(&Fault::Heal).unwrap();
}

/// While a long turn blocks the receiver, it misses the lines `0..30` of emitter 0. Then the donor misses
/// `lines` of `emitter`, which the receiver queues behind its own gap. Checks that both end up with all
/// lines, and returns how many events the receiver has reported as missing.
fn missed_by_receiver(emitter: usize, lines: Range<u64>, len: usize) -> u64 {
    with_world(1, async |world| {
        let receiver = start(world, "receiver", Lines::default()).await;
        let donor = start(world, "donor", Lines::default()).await;
        let emitters = [start(world, "first", Gateway).await, start(world, "second", Gateway).await];
        let blocked = receiver.call(|_, cx| Box::pin(cx.sleep(400 * SECOND)));
        let partitions = async {
            emit_without(world, RECEIVER, &emitters[0], 0..30, SHORT).await;
            // The link to `emitter` returns first, so that it does not start as a relayed one. A link that
            // replaces another gets no credit while the receiver is blocked.
            world.apply(&Fault::partition(RECEIVER, [DONOR, EMITTERS[1 - emitter]])).unwrap();
            world.sleep(100 * SECOND).await;
            world.apply(&Fault::Heal).unwrap();
            world.sleep(100 * SECOND).await;
            emit_without(world, DONOR, &emitters[emitter], lines.clone(), len).await;
            world.sleep(100 * SECOND).await;
            assert!(donor.with(|node, _| node.missed).await.unwrap() > 0, "the donor has a gap");
        };
        join(blocked, partitions).await.0.unwrap();
        world.sleep(60 * SECOND).await;
        let all: BTreeSet<u64> = (0..30).chain(lines).collect();
        for node in [&receiver, &donor] {
            assert_eq!(node.with(|node, _| node.lines.clone()).await.unwrap(), all);
        }
        let (handled, missed) = receiver.with(|node, _| (node.handled.clone(), node.missed)).await.unwrap();
        for emitter in 0..2 {
            assert!(handled.iter().filter(|number| *number / 100 == emitter).is_sorted(), "{handled:?}");
        }
        missed
    })
}

#[test]
fn queued_events_of_another_emitter_survive_a_snapshot_that_is_missing_them() {
    assert_eq!(missed_by_receiver(1, 100..130, SHORT), 0);
}

/// The event is too large for any event history, so the donor's gap is at the very end of the emitter's
/// events.
#[test]
fn queued_events_survive_a_snapshot_with_a_trailing_gap() {
    assert_eq!(missed_by_receiver(0, 30..31, 2 << 20), 0);
}

/// The receiver's own gap has to be reported first, to keep the emitter's order. The merge then closes it.
#[test]
fn queued_events_behind_a_gap_of_their_emitter_are_not_lost() {
    assert!((1..30).contains(&missed_by_receiver(0, 30..60, SHORT)));
}

/// After the gap, the next events come from a member whose history reaches further back than the emitter's.
#[test]
#[ignore = "slow"]
fn the_last_events_of_an_idle_emitter_arrive_after_a_gap() {
    for seed in 0..6 {
        with_world(seed, async |world| {
            let _seed = start(world, "receiver", Gateway).await;
            let node = start(world, "node", Lines::default()).await;
            let emitters = [start(world, "first", Gateway).await, start(world, "second", Gateway).await];
            emit_without(world, RECEIVER, &emitters[0], 0..30, SHORT).await;
            world.sleep(100 * SECOND).await;
            emit_without(world, DONOR, &emitters[1], 100..130, SHORT).await;
            world.sleep(100 * SECOND).await;
            let accounted = node.with(|node, _| node.lines.len() as u64 + node.missed).await.unwrap();
            assert_eq!(accounted, 60, "seed {seed}");
        });
    }
}
