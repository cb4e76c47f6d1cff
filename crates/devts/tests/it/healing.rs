//! Tests that a gap is filled once a member with the missing events appears, and that it costs no snapshots
//! until then.

use crate::bad_data::path;
use crate::common::bookkeeping::{Booked, SEEDS};
use crate::common::workers::worker_with;
use crate::common::{ArcRuntime, until, with_day};
use devts::handlers::Gap;
use devts::sim::{SimCluster, World};
use devts::{Config, Context, Node, NodeHandle};
use devts_fixtures::{Operate, SECOND, with_world};
use std::cell::Cell;
use std::collections::BTreeSet;

on_every_runtime!(empty_founder_adopts_the_persisted_state_of_a_joiner);

#[derive(Default)]
struct Notes {
    lines: BTreeSet<u64>,
    missed: u64,
    merges: u64,
    snapshots: Cell<u64>,
}

#[devts::node("notes")]
impl Node for Notes {
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.lines.insert(line);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.snapshots.set(self.snapshots.get() + 1);
        self.lines.clone()
    }
    #[restore]
    fn restore(&mut self, lines: BTreeSet<u64>) {
        self.lines = lines;
    }
    #[merge]
    fn merge(&mut self, lines: BTreeSet<u64>) {
        self.lines.extend(lines);
        self.merges += 1;
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

/// Returns a config in which members are forgotten after 100 s.
fn config() -> Config {
    with_day(100 * SECOND)
}

/// Creates three nodes. The first loses its disk after its first start, and then `starts_empty` or waits.
fn nodes(world: &World, seeds: &'static [&str], starts_empty: bool) -> SimCluster<Notes> {
    SimCluster::new(world, 3, move |place| {
        let disk = if place.node() == 0 && place.start() > 1 { "new" } else { "notes" };
        let node = devts::join(seeds, Notes::default()).config(config()).data(disk);
        if starts_empty && disk == "new" { node.bootstrap(true) } else { node }
    })
}

/// Starts all nodes, emits one line from the first node, and stops all nodes.
async fn book_and_stop(cluster: &SimCluster<Notes>) {
    cluster.heal();
    cluster.world().sleep(5 * SECOND).await;
    cluster.handle(0).emit(Booked(7)).include_self().await.unwrap();
    for node in cluster.running() {
        cluster.world().sleep(SECOND).await;
        node.stop().await.unwrap();
    }
}

async fn start(cluster: &SimCluster<Notes>, node: usize) {
    cluster.start_and_wait(node, 20 * SECOND).await;
}

/// Returns the numbers of lines, missed events and merges of a node.
async fn seen(cluster: &SimCluster<Notes>, node: usize) -> (usize, u64, u64) {
    cluster.handle(node).with(|notes, _| (notes.lines.len(), notes.missed, notes.merges)).await.unwrap()
}

/// The joiner received the event as part of a snapshot, so it is not in any event history.
async fn empty_founder_adopts_the_persisted_state_of_a_joiner(runtime: ArcRuntime) {
    let path = path();
    let found = async || devts::join((), Notes::default()).runtime(runtime.clone()).await.unwrap();
    let join = async |seed| {
        devts::join(seed, Notes::default()).runtime(runtime.clone()).must_join().data(&path).await.unwrap()
    };
    let has_line =
        async |node: &NodeHandle<Notes>| node.with(|notes, _| notes.lines.contains(&7)).await.unwrap();
    let emitter = found().await;
    emitter.emit(Booked(7)).include_self().await.unwrap();
    until(&runtime, || has_line(&emitter)).await;
    join(emitter.address()).await.stop().await.unwrap();
    emitter.stop().await.unwrap();
    let founder = found().await;
    let joiner = join(founder.address()).await;
    until(&runtime, || has_line(&founder)).await;
    joiner.stop().await.unwrap();
    _ = std::fs::remove_dir_all(path);
}

/// The joiner announces its position for the event before it is ready to serve a snapshot.
#[test]
#[ignore = "slow"]
fn founder_that_lost_its_disk_restores_the_state_of_a_joiner() {
    for seed in 0..10 {
        with_world(seed, async |world| {
            let cluster = nodes(world, &SEEDS, false);
            book_and_stop(&cluster).await;
            start(&cluster, 0).await;
            start(&cluster, 1).await;
            assert_eq!(seen(&cluster, 0).await, (1, 0, 0), "seed {seed}");
        });
    }
}

/// The emitter loses its disk. In some cases the members forget the emitter's node, or even its incarnation,
/// before a node with the event returns.
#[test]
fn a_gap_closes_when_any_member_has_the_events() {
    for (before, after) in [(0, 0), (150, 0), (0, 400)] {
        with_world(1, async |world| {
            let cluster = nodes(world, &["worker:4000"], true);
            let _worker = worker_with(world, config()).await;
            book_and_stop(&cluster).await;
            world.sleep(before * SECOND).await;
            start(&cluster, 0).await;
            assert_eq!(seen(&cluster, 0).await, (0, 1, 0), "after {before} s");
            world.sleep(after * SECOND).await;
            start(&cluster, 1).await;
            assert_eq!(seen(&cluster, 0).await, (1, 1, 1), "after {before} s and {after} s");
        });
    }
}

/// The event is lost for good. Only the two joins may cause a snapshot.
#[test]
fn no_snapshot_is_taken_for_a_gap_that_all_members_have() {
    with_world(1, async |world| {
        let cluster =
            SimCluster::new(world, 3, |_| devts::join("worker:4000", Notes::default()).config(config()));
        let _worker = worker_with(world, config()).await;
        book_and_stop(&cluster).await;
        for node in 0..3 {
            start(&cluster, node).await;
            assert_eq!(seen(&cluster, node).await, (0, 1, 0));
        }
        let mut snapshots = 0;
        for node in cluster.running() {
            snapshots += node.with(|notes, _| notes.snapshots.get()).await.unwrap();
        }
        assert_eq!(snapshots, 2);
    });
}
