//! Gaps that close again when a member with the events appears, and what it costs while none does.

use crate::bad_data::path;
use crate::common::{ArcRuntime, until, with_day};
use crate::data::Booked;
use crate::restarts::{SEEDS, worker_with};
use devts::sim::{SimCluster, World};
use devts::{Config, Context, Gap, Node, NodeHandle};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

on_every_runtime!(an_empty_founder_gets_the_state_on_the_disk_of_a_joiner);

const SECOND: Duration = Duration::from_secs(1);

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

/// Nodes that forget a member after 100 s.
fn config() -> Config {
    with_day(100 * SECOND)
}

/// Three nodes. The first one has a new disk from its second start on.
fn nodes(world: &World, seeds: &'static [&str]) -> SimCluster<Notes> {
    SimCluster::new(world, 3, move |place| {
        let disk = if place.node() == 0 && place.start() > 1 { "new" } else { "notes" };
        devts::join(seeds, Notes::default()).config(config()).data(disk)
    })
}

/// All start, the first one books a line, and all stop.
async fn book_and_stop(cluster: &SimCluster<Notes>) {
    cluster.heal();
    cluster.world().sleep(5 * SECOND).await;
    cluster.node(0).expect("it runs").emit(Booked(7)).include_self().await.unwrap();
    for node in cluster.running() {
        cluster.world().sleep(SECOND).await;
        node.stop().await.unwrap();
    }
}

async fn start(cluster: &SimCluster<Notes>, node: usize) {
    cluster.start(node).unwrap();
    cluster.world().sleep(20 * SECOND).await;
}

/// How many lines a node has, how many events it has missed, and how many states it has merged.
async fn seen(cluster: &SimCluster<Notes>, node: usize) -> (usize, u64, u64) {
    let node = cluster.node(node).expect("it runs");
    node.with(|notes, _| (notes.lines.len(), notes.missed, notes.merges)).await.unwrap()
}

/// The joiner has got the event with a snapshot, so no history holds it.
async fn an_empty_founder_gets_the_state_on_the_disk_of_a_joiner(runtime: ArcRuntime) {
    let path = path();
    let found = async || devts::join((), Notes::default()).runtime(runtime.clone()).await.unwrap();
    let join = async |seed| {
        devts::join(seed, Notes::default()).runtime(runtime.clone()).must_join().data(&path).await.unwrap()
    };
    let has_it =
        async |node: &NodeHandle<Notes>| node.with(|notes, _| notes.lines.contains(&7)).await.unwrap();
    let emitter = found().await;
    emitter.emit(Booked(7)).include_self().await.unwrap();
    until(&runtime, || has_it(&emitter)).await;
    join(emitter.address()).await.stop().await.unwrap();
    emitter.stop().await.unwrap();
    let founder = found().await;
    let joiner = join(founder.address()).await;
    until(&runtime, || has_it(&founder)).await;
    joiner.stop().await.unwrap();
    _ = std::fs::remove_dir_all(path);
}

/// The joiner announces the event before it is ready.
#[test]
fn a_founder_with_a_new_disk_takes_the_state_of_a_joiner() {
    for seed in 0..10 {
        let world = World::new(seed);
        let cluster = nodes(&world, &SEEDS);
        let ended = world.block_on(async {
            book_and_stop(&cluster).await;
            start(&cluster, 0).await;
            start(&cluster, 1).await;
            assert_eq!(seen(&cluster, 0).await, (1, 0, 0), "seed {seed}");
        });
        ended.unwrap();
    }
}

/// The emitter's own disk is lost. The members have forgotten its node, or even its process, before the other one returns.
#[test]
fn a_gap_closes_when_any_member_has_the_events() {
    for (before, after) in [(0, 0), (150, 0), (0, 400)] {
        let world = World::new(1);
        let cluster = nodes(&world, &["worker:4000"]);
        let ended = world.block_on(async {
            let _worker = worker_with(&world, config()).await;
            book_and_stop(&cluster).await;
            world.sleep(before * SECOND).await;
            start(&cluster, 0).await;
            assert_eq!(seen(&cluster, 0).await, (0, 1, 0), "after {before} s");
            world.sleep(after * SECOND).await;
            start(&cluster, 1).await;
            assert_eq!(seen(&cluster, 0).await, (1, 1, 1), "after {before} s and {after} s");
        });
        ended.unwrap();
    }
}

/// No disk has the event. Each joiner takes one snapshot.
#[test]
fn no_snapshot_is_taken_for_a_gap_that_all_members_have() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 3, |_| devts::join("worker:4000", Notes::default()).config(config()));
    let ended = world.block_on(async {
        let _worker = worker_with(&world, config()).await;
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
    ended.unwrap();
}
