//! Nodes that join while no member has their state, although a disk or a node that is cut off has it. In virtual time.

use crate::common::with_day;
use crate::data::{Booked, Ledger};
use crate::restarts::{SEEDS, book, later_worker, lines, stop, worker, worker_with};
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Context, Gap, Node};
use std::collections::BTreeSet;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_node_without_a_state_replaces_none_on_other_disks() {
    for expected in [0, 3] {
        let world = World::new(1);
        let cluster = SimCluster::new(&world, 3, move |_| {
            devts::join("worker:4000", Ledger::default()).expect(expected).data("ledger")
        });
        let ended = world.block_on(async {
            let _worker = worker(&world).await;
            (0..2).for_each(|node| cluster.start(node).unwrap());
            world.sleep(20 * SECOND).await;
            book(&cluster, 0, 0..10).await;
            world.sleep(SECOND).await;
            stop(&cluster, 0).await;
            stop(&cluster, 1).await;
            cluster.start(2).unwrap();
            world.sleep(20 * SECOND).await;
            book(&cluster, 2, 10..11).await;
            for node in 0..2 {
                cluster.start(node).unwrap();
                world.sleep(20 * SECOND).await;
            }
            for node in 0..3 {
                assert_eq!(lines(&cluster, node).await, (0..11).collect(), "n{}, {expected}", node + 1);
            }
        });
        ended.unwrap();
    }
}

/// A worker that joined after the others had left knows of their events, but not of them.
#[test]
fn a_node_without_a_state_replaces_none_of_nodes_that_are_forgotten() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 2, move |_| {
        devts::join("worker:4000,later:4000", Ledger::default()).data("ledger")
    });
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        cluster.start(0).unwrap();
        world.sleep(10 * SECOND).await;
        book(&cluster, 0, 0..10).await;
        world.sleep(SECOND).await;
        stop(&cluster, 0).await;
        let _later = later_worker(&world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start(1).unwrap();
        world.sleep(10 * SECOND).await;
        book(&cluster, 1, 10..11).await;
        cluster.start(0).unwrap();
        world.sleep(20 * SECOND).await;
        for node in 0..2 {
            assert_eq!(lines(&cluster, node).await, (0..11).collect(), "n{}", node + 1);
        }
    });
    ended.unwrap();
}

/// The members have forgotten the node, but know that it had events.
#[test]
fn a_node_without_a_state_replaces_none_of_a_node_that_ended_long_ago() {
    let world = World::new(1);
    let config = with_day(20 * SECOND);
    let of_worker = config.clone();
    let cluster = SimCluster::new(&world, 2, move |_| {
        devts::join("worker:4000", Ledger::default()).config(config.clone()).data("ledger")
    });
    let ended = world.block_on(async {
        let _worker = worker_with(&world, of_worker).await;
        cluster.start(0).unwrap();
        world.sleep(10 * SECOND).await;
        book(&cluster, 0, 0..10).await;
        world.sleep(SECOND).await;
        stop(&cluster, 0).await;
        world.sleep(25 * SECOND).await;
        cluster.start(1).unwrap();
        world.sleep(5 * SECOND).await;
        book(&cluster, 1, 10..11).await;
        cluster.start(0).unwrap();
        world.sleep(20 * SECOND).await;
        for node in 0..2 {
            assert_eq!(lines(&cluster, node).await, (0..11).collect(), "n{}", node + 1);
        }
    });
    ended.unwrap();
}

#[test]
fn a_founder_with_a_new_disk_begins_with_the_state_of_the_others() {
    for seed in crate::common::seeds() {
        let world = World::new(seed);
        let cluster = SimCluster::new(&world, 3, |place| {
            let disk = if (place.node(), place.start()) == (0, 2) { "new" } else { "ledger" };
            devts::join(SEEDS, Ledger::default()).expect(3).data(disk)
        });
        let ended = world.block_on(async {
            (0..3).for_each(|node| cluster.start(node).unwrap());
            world.sleep(10 * SECOND).await;
            book(&cluster, 1, 0..10).await;
            world.sleep(SECOND).await;
            (0..3).for_each(|node| cluster.apply(&Fault::power_off(MachineId(node))).unwrap());
            (0..3).for_each(|node| cluster.start(node).unwrap());
            let mut checked = BTreeSet::new();
            while checked.len() < 3 {
                world.sleep(Duration::from_millis(10)).await;
                for node in (0..3).filter(|node| cluster.node(*node).is_some()) {
                    assert_eq!(lines(&cluster, node).await, (0..10).collect(), "n{}, seed {seed}", node + 1);
                    checked.insert(node);
                }
            }
        });
        ended.unwrap();
    }
}

/// A ledger that cannot merge. It notes the events that it has missed.
#[derive(Default)]
struct Notes {
    lines: BTreeSet<u64>,
    gaps: Vec<(u64, u64, u64)>,
    /// Its `joined` hook takes half a minute in this world.
    slow_in: Option<World>,
}

#[devts::node("notes")]
impl Node for Notes {
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.lines.insert(line);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.lines.clone()
    }
    #[restore]
    fn restore(&mut self, lines: BTreeSet<u64>) {
        self.lines = lines;
    }
    async fn joined(&mut self, _: &mut Context<Self>) -> devts::Result {
        if let Some(world) = &self.slow_in {
            world.sleep(30 * SECOND).await;
        }
        Ok(())
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.gaps.push((gap.origin.node.get(), gap.first, gap.last));
    }
}

/// The number of lines that a node has, and the events that it has missed.
async fn seen(cluster: &SimCluster<Notes>, node: usize) -> (usize, Vec<(u64, u64, u64)>) {
    let node = cluster.node(node).expect("it has joined");
    node.with(|notes, _| (notes.lines.len(), notes.gaps.clone())).await.unwrap()
}

#[test]
fn a_node_that_joins_while_its_kind_is_cut_off_reports_the_events_before() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 2, |_| devts::join("worker:4000", Notes::default()));
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        cluster.start(0).unwrap();
        world.sleep(10 * SECOND).await;
        let first = cluster.node(0).expect("it has joined");
        assert_eq!(seen(&cluster, 0).await, (0, vec![]), "no state has existed before");
        for line in 0..10 {
            first.emit(Booked(line)).include_self().await.unwrap();
        }
        world.sleep(SECOND).await;
        let cut = Fault::partition(MachineId(0), [MachineId(1), MachineId(2)]);
        cluster.apply(&cut).unwrap();
        world.sleep(10 * SECOND).await;
        cluster.start(1).unwrap();
        world.sleep(10 * SECOND).await;
        assert_eq!(seen(&cluster, 1).await, (0, vec![(first.id().get(), 1, 10)]));
        cluster.apply(&Fault::Heal).unwrap();
        world.sleep(90 * SECOND).await;
        first.emit(Booked(10)).include_self().await.unwrap();
        worker.emit(Booked(11)).await.unwrap();
        world.sleep(SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (12, vec![]));
        assert_eq!(seen(&cluster, 1).await, (12, vec![(first.id().get(), 1, 10)]), "the gap has closed");
    });
    ended.unwrap();
}

/// Nobody knew of the first node when the second one founded its cluster.
#[test]
fn a_founder_without_a_state_gets_it_from_a_node_that_returns() {
    for stops in [true, false] {
        let world = World::new(1);
        let cluster =
            SimCluster::new(&world, 2, |_| devts::join(&SEEDS[..2], Notes::default()).data("notes"));
        let ended = world.block_on(async {
            cluster.start(0).unwrap();
            world.sleep(10 * SECOND).await;
            let first = cluster.node(0).expect("it has joined");
            for line in 0..10 {
                first.emit(Booked(line)).include_self().await.unwrap();
            }
            match stops {
                true => first.stop().await.unwrap(),
                false => cluster.apply(&Fault::kill(MachineId(0))).unwrap(),
            }
            cluster.start(1).unwrap();
            world.sleep(10 * SECOND).await;
            cluster.start(0).unwrap();
            world.sleep(10 * SECOND).await;
            assert_eq!([seen(&cluster, 0).await, seen(&cluster, 1).await], [(10, vec![]), (10, vec![])]);
        });
        ended.unwrap();
    }
}

/// The founder has a state too, but stopped before the other one.
#[test]
fn a_founder_with_an_older_state_gets_that_of_a_node_that_returns() {
    for seed in crate::common::seeds() {
        let world = World::new(seed);
        let cluster =
            SimCluster::new(&world, 2, |_| devts::join(&SEEDS[..2], Notes::default()).data("notes"));
        let ended = world.block_on(async {
            let node = |node| cluster.node(node).expect("it has joined");
            for other in 0..2 {
                cluster.start(other).unwrap();
                world.sleep(5 * SECOND).await;
            }
            for line in 0..20 {
                if line == 10 {
                    world.sleep(SECOND).await;
                    node(1).stop().await.unwrap();
                }
                node(0).emit(Booked(line)).include_self().await.unwrap();
            }
            node(0).stop().await.unwrap();
            for other in [1, 0] {
                cluster.start(other).unwrap();
                world.sleep(10 * SECOND).await;
            }
            assert_eq!([seen(&cluster, 0).await, seen(&cluster, 1).await], [(20, vec![]), (20, vec![])]);
        });
        ended.unwrap();
    }
}

/// A node with data returns, and lacks the last events of a worker, which go on. Nobody can give it a state: `other` says why.
async fn returns_without_donor(
    world: &World,
    cluster: &SimCluster<Notes>,
    other: Option<usize>,
) -> (usize, u64) {
    let worker = worker(world).await;
    cluster.start(0).unwrap();
    world.sleep(20 * SECOND).await;
    for line in 0..50 {
        worker.emit(Booked(line)).await.unwrap();
    }
    world.sleep(SECOND).await;
    cluster.node(0).expect("it has joined").stop().await.unwrap();
    for line in 50..100 {
        worker.emit(Booked(line)).await.unwrap();
    }
    for node in other.into_iter().chain([0]) {
        cluster.start(node).unwrap();
        world.sleep(SECOND).await;
    }
    for line in 100..160 {
        worker.emit(Booked(line)).await.unwrap();
        world.sleep(SECOND / 2).await;
    }
    world.sleep(10 * SECOND).await;
    let (lines, gaps) = seen(cluster, 0).await;
    (lines, gaps.into_iter().map(|(_, first, last)| last + 1 - first).sum())
}

#[test]
fn missed_events_are_reported_if_the_only_donor_does_not_get_ready() {
    let world = World::new(1);
    let slow_in = world.clone();
    let cluster = SimCluster::new(&world, 2, move |place| {
        let slow_in = (place.node() == 1).then(|| slow_in.clone());
        let notes = devts::join("worker:4000", Notes { slow_in, ..Notes::default() });
        if place.node() == 0 { notes.data("notes") } else { notes }
    });
    assert_eq!(world.block_on(returns_without_donor(&world, &cluster, Some(1))).unwrap(), (110, 50));
}

#[test]
fn missed_events_arrive_during_the_exchange() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 1, |_| devts::join("worker:4000", Notes::default()).expect(3).data("notes"));
    assert_eq!(world.block_on(returns_without_donor(&world, &cluster, None)).unwrap(), (160, 0));
}

#[test]
fn the_first_node_of_its_kind_has_all_later_events_after_a_crash() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 1, |_| devts::join("worker:4000", Notes::default()).data("notes"));
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        for line in 0..20 {
            if line == 10 {
                cluster.start(0).unwrap();
                world.sleep(10 * SECOND).await;
            }
            worker.emit(Booked(line)).await.unwrap();
        }
        world.sleep(SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (10, vec![]));
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.start(0).unwrap();
        world.sleep(10 * SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (10, vec![]));
    });
    ended.unwrap();
}

/// The only node of its kind, which keeps its state on disk, restarts after it was killed or stopped. Some of the events came from a worker that
/// it never met.
#[test]
fn a_restarted_node_gets_the_events_that_the_others_hold() {
    for stops in [false, true] {
        let world = World::new(1);
        let cluster =
            SimCluster::new(&world, 1, |_| devts::join("worker:4000", Notes::default()).data("notes"));
        let ended = world.block_on(async {
            let worker = worker(&world).await;
            cluster.start(0).unwrap();
            world.sleep(10 * SECOND).await;
            for line in 0..20 {
                if line == 10 {
                    world.sleep(SECOND).await;
                    match stops {
                        true => cluster.node(0).expect("it has joined").stop().await.unwrap(),
                        false => cluster.apply(&Fault::kill(MachineId(0))).unwrap(),
                    }
                }
                worker.emit(Booked(line)).await.unwrap();
            }
            let later = later_worker(&world, &worker).await;
            later.emit(Booked(20)).await.unwrap();
            later.stop().await.unwrap();
            cluster.start(0).unwrap();
            world.sleep(10 * SECOND).await;
            assert_eq!(seen(&cluster, 0).await, (21, vec![]), "stops: {stops}");
        });
        ended.unwrap();
    }
}

/// The later worker has joined after these events.
#[test]
fn a_restarted_node_reports_the_events_that_nobody_holds() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 1, |_| devts::join("worker:4000,later:4000", Notes::default()).data("notes"));
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        cluster.start(0).unwrap();
        world.sleep(10 * SECOND).await;
        worker.emit(Booked(0)).await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        worker.emit(Booked(1)).await.unwrap();
        let later = later_worker(&world, &worker).await;
        worker.stop().await.unwrap();
        later.emit(Booked(2)).await.unwrap();
        cluster.start(0).unwrap();
        world.sleep(30 * SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (2, vec![(worker.id().get(), 2, 2)]));
    });
    ended.unwrap();
}

/// The same kind of node in another version, which has another state.
struct OtherNotes;

#[devts::node("notes")]
impl Node for OtherNotes {
    #[snapshot]
    fn snapshot(&self) -> String {
        String::new()
    }
    #[restore]
    fn restore(&mut self, _: String) {}
}

/// Its disk lacks an event, which no member has, and else nothing.
#[test]
fn a_node_with_an_old_gap_restarts_among_nodes_with_another_state() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 1, |_| devts::join("worker:4000,later:4000", Notes::default()).data("notes"));
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        cluster.start(0).unwrap();
        world.sleep(10 * SECOND).await;
        worker.emit(Booked(0)).await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        worker.emit(Booked(1)).await.unwrap();
        let later = later_worker(&world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start(0).unwrap();
        world.sleep(30 * SECOND).await;
        let gaps = vec![(worker.id().get(), 2, 2)];
        assert_eq!(seen(&cluster, 0).await, (1, gaps.clone()));
        cluster.node(0).expect("it has joined").stop().await.unwrap();
        let machine = world.machine("other");
        let address = format!("{}:4000", machine.ip());
        let other = devts::join(later.address(), OtherNotes).must_join().runtime(machine).bind(address);
        let _other = other.await.unwrap();
        world.sleep(SECOND).await;
        cluster.start(0).unwrap();
        world.sleep(30 * SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (1, gaps));
    });
    ended.unwrap();
}
