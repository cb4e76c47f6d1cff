//! Tests nodes that join while no reachable member has a state of their kind, although a stopped or
//! partitioned node does. Runs in virtual time.

use crate::common::bookkeeping::{Booked, Ledger, SEEDS, assert_lines, book, lines, stop};
use crate::common::with_day;
use crate::common::workers::{later_worker, worker, worker_with};
use devts::handlers::Gap;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Context, Node};
use devts_fixtures::{Operate, SECOND, with_world};
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn empty_node_does_not_overwrite_the_state_of_stopped_nodes() {
    for expected in [0, 3] {
        with_world(1, async |world| {
            let cluster = SimCluster::new(world, 3, move |_| {
                devts::join("worker:4000", Ledger::default()).expect(expected).data("ledger").bootstrap(true)
            });
            let _worker = worker(world).await;
            cluster.start_together(0..2, 20 * SECOND).await;
            book(&cluster, 0, 0..10).await;
            world.sleep(SECOND).await;
            stop(&cluster, 0).await;
            stop(&cluster, 1).await;
            cluster.start_and_wait(2, 20 * SECOND).await;
            book(&cluster, 2, 10..11).await;
            cluster.start_in_turn(0..2, 20 * SECOND).await;
            for node in 0..3 {
                assert_eq!(lines(&cluster, node).await, (0..11).collect(), "n{}, {expected}", node + 1);
            }
        });
    }
}

/// A worker that joined after the ledger node left knows that its events exist, but does not know the node.
#[test]
fn empty_node_does_not_overwrite_the_state_of_a_node_unknown_to_the_members() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, move |_| {
            devts::join("worker:4000,later:4000", Ledger::default()).data("ledger").bootstrap(true)
        });
        let worker = worker(world).await;
        cluster.start_and_wait(0, 10 * SECOND).await;
        book(&cluster, 0, 0..10).await;
        world.sleep(SECOND).await;
        stop(&cluster, 0).await;
        let _later = later_worker(world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start_and_wait(1, 10 * SECOND).await;
        book(&cluster, 1, 10..11).await;
        cluster.start_and_wait(0, 20 * SECOND).await;
        assert_lines(&cluster, 0..2, 0..11).await;
    });
}

/// The members have forgotten the node, but still know that it emitted events.
#[test]
fn empty_node_does_not_overwrite_the_state_of_a_long_stopped_node() {
    with_world(1, async |world| {
        let config = with_day(20 * SECOND);
        let worker_config = config.clone();
        let cluster = SimCluster::new(world, 2, move |_| {
            devts::join("worker:4000", Ledger::default())
                .config(config.clone())
                .data("ledger")
                .bootstrap(true)
        });
        let _worker = worker_with(world, worker_config).await;
        cluster.start_and_wait(0, 10 * SECOND).await;
        book(&cluster, 0, 0..10).await;
        world.sleep(SECOND).await;
        stop(&cluster, 0).await;
        world.sleep(25 * SECOND).await;
        cluster.start_and_wait(1, 5 * SECOND).await;
        book(&cluster, 1, 10..11).await;
        cluster.start_and_wait(0, 20 * SECOND).await;
        assert_lines(&cluster, 0..2, 0..11).await;
    });
}

#[test]
fn founder_with_an_empty_disk_starts_with_the_state_of_its_peers() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let cluster = SimCluster::new(world, 3, |place| {
                let disk = if (place.node(), place.start()) == (0, 2) { "new" } else { "ledger" };
                devts::join(SEEDS, Ledger::default()).expect(3).data(disk)
            });
            cluster.start_together(0..3, 10 * SECOND).await;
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
    }
}

/// A ledger without a `merge` hook that records its gaps.
#[derive(Default)]
struct Notes {
    lines: BTreeSet<u64>,
    gaps: Vec<(u64, u64, u64)>,
    /// If set, the `joined` hook sleeps for 30 s on this world's clock.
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

/// Returns a node's number of lines and its gaps.
async fn seen(cluster: &SimCluster<Notes>, node: usize) -> (usize, Vec<(u64, u64, u64)>) {
    cluster.handle(node).with(|notes, _| (notes.lines.len(), notes.gaps.clone())).await.unwrap()
}

#[test]
fn node_that_joins_while_its_donors_are_partitioned_reports_earlier_events_as_a_gap() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |_| devts::join("worker:4000", Notes::default()));
        let worker = worker(world).await;
        let first = cluster.joined_after(0, 10 * SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (0, vec![]), "no state has existed before");
        for line in 0..10 {
            first.emit(Booked(line)).include_self().await.unwrap();
        }
        world.sleep(SECOND).await;
        let cut = Fault::partition(MachineId(0), [MachineId(1), MachineId(2)]);
        cluster.apply(&cut).unwrap();
        world.sleep(10 * SECOND).await;
        cluster.start_and_wait(1, 10 * SECOND).await;
        assert_eq!(seen(&cluster, 1).await, (0, vec![(first.id().get(), 1, 10)]));
        cluster.apply(&Fault::Heal).unwrap();
        world.sleep(90 * SECOND).await;
        first.emit(Booked(10)).include_self().await.unwrap();
        worker.emit(Booked(11)).await.unwrap();
        world.sleep(SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (12, vec![]));
        assert_eq!(seen(&cluster, 1).await, (12, vec![(first.id().get(), 1, 10)]), "the gap has closed");
    });
}

/// The second node founds its cluster without knowing that the first node exists.
#[test]
fn empty_founder_gets_the_state_from_a_returning_node() {
    for stops in [true, false] {
        with_world(1, async |world| {
            let cluster =
                SimCluster::new(world, 2, |_| devts::join(&SEEDS[..2], Notes::default()).data("notes"));
            let first = cluster.joined_after(0, 10 * SECOND).await;
            for line in 0..10 {
                first.emit(Booked(line)).include_self().await.unwrap();
            }
            match stops {
                true => first.stop().await.unwrap(),
                false => cluster.apply(&Fault::kill(MachineId(0))).unwrap(),
            }
            cluster.start_and_wait(1, 10 * SECOND).await;
            cluster.start_and_wait(0, 10 * SECOND).await;
            assert_eq!([seen(&cluster, 0).await, seen(&cluster, 1).await], [(10, vec![]), (10, vec![])]);
        });
    }
}

/// The founder also has a state, but it stopped earlier than the other node.
#[test]
fn outdated_founder_gets_the_newer_state_from_a_returning_node() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let cluster =
                SimCluster::new(world, 2, |_| devts::join(&SEEDS[..2], Notes::default()).data("notes"));
            let node = |node| cluster.handle(node);
            cluster.start_in_turn(0..2, 5 * SECOND).await;
            for line in 0..20 {
                if line == 10 {
                    world.sleep(SECOND).await;
                    node(1).stop().await.unwrap();
                }
                node(0).emit(Booked(line)).include_self().await.unwrap();
            }
            node(0).stop().await.unwrap();
            for other in [1, 0] {
                cluster.start_and_wait(other, 10 * SECOND).await;
            }
            assert_eq!([seen(&cluster, 0).await, seen(&cluster, 1).await], [(20, vec![]), (20, vec![])]);
        });
    }
}

/// Restarts a persistent node that has missed events from a worker, which keeps emitting. No donor is
/// available: `other`, if given, is a node of the same kind that is not ready yet. Returns the numbers of
/// lines and missed events.
async fn returns_without_donor(
    world: &World,
    cluster: &SimCluster<Notes>,
    other: Option<usize>,
) -> (usize, u64) {
    let worker = worker(world).await;
    cluster.start_and_wait(0, 20 * SECOND).await;
    for line in 0..50 {
        worker.emit(Booked(line)).await.unwrap();
    }
    world.sleep(SECOND).await;
    cluster.handle(0).stop().await.unwrap();
    for line in 50..100 {
        worker.emit(Booked(line)).await.unwrap();
    }
    for node in other.into_iter().chain([0]) {
        cluster.start_and_wait(node, SECOND).await;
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
fn missed_events_are_reported_if_the_only_donor_is_not_ready() {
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
fn missed_events_arrive_while_waiting_for_expected_nodes() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 1, |_| devts::join("worker:4000", Notes::default()).expect(3).data("notes"));
    assert_eq!(world.block_on(returns_without_donor(&world, &cluster, None)).unwrap(), (160, 0));
}

#[test]
fn the_first_node_of_its_kind_has_all_later_events_after_a_crash() {
    with_world(1, async |world| {
        let cluster =
            SimCluster::new(world, 1, |_| devts::join("worker:4000", Notes::default()).data("notes"));
        let worker = worker(world).await;
        for line in 0..20 {
            if line == 10 {
                cluster.start_and_wait(0, 10 * SECOND).await;
            }
            worker.emit(Booked(line)).await.unwrap();
        }
        world.sleep(SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (10, vec![]));
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.start_and_wait(0, 10 * SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (10, vec![]));
    });
}

/// The only node of its kind restarts after a crash or a graceful stop. Some of the missed events come from a
/// worker that it has never met.
#[test]
fn restarted_node_gets_missed_events_from_the_histories_of_peers() {
    for stops in [false, true] {
        with_world(1, async |world| {
            let cluster =
                SimCluster::new(world, 1, |_| devts::join("worker:4000", Notes::default()).data("notes"));
            let worker = worker(world).await;
            cluster.start_and_wait(0, 10 * SECOND).await;
            for line in 0..20 {
                if line == 10 {
                    world.sleep(SECOND).await;
                    match stops {
                        true => cluster.handle(0).stop().await.unwrap(),
                        false => cluster.apply(&Fault::kill(MachineId(0))).unwrap(),
                    }
                }
                worker.emit(Booked(line)).await.unwrap();
            }
            let later = later_worker(world, &worker).await;
            later.emit(Booked(20)).await.unwrap();
            later.stop().await.unwrap();
            cluster.start_and_wait(0, 10 * SECOND).await;
            assert_eq!(seen(&cluster, 0).await, (21, vec![]), "stops: {stops}");
        });
    }
}

/// The only remaining worker joined after the missed event, so it cannot resend it.
#[test]
fn restarted_node_reports_events_that_no_peer_can_resend() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| {
            devts::join("worker:4000,later:4000", Notes::default()).data("notes")
        });
        let worker = worker(world).await;
        cluster.start_and_wait(0, 10 * SECOND).await;
        worker.emit(Booked(0)).await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        worker.emit(Booked(1)).await.unwrap();
        let later = later_worker(world, &worker).await;
        worker.stop().await.unwrap();
        later.emit(Booked(2)).await.unwrap();
        cluster.start_and_wait(0, 30 * SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (2, vec![(worker.id().get(), 2, 2)]));
    });
}

/// Another version of the same kind of node, with an incompatible state type.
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

/// The node's persisted state is complete except for one event, which no member has either.
#[test]
fn node_with_an_old_gap_restarts_next_to_an_incompatible_donor() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| {
            devts::join("worker:4000,later:4000", Notes::default()).data("notes")
        });
        let worker = worker(world).await;
        cluster.start_and_wait(0, 10 * SECOND).await;
        worker.emit(Booked(0)).await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        worker.emit(Booked(1)).await.unwrap();
        let later = later_worker(world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start_and_wait(0, 30 * SECOND).await;
        let gaps = vec![(worker.id().get(), 2, 2)];
        assert_eq!(seen(&cluster, 0).await, (1, gaps.clone()));
        cluster.handle(0).stop().await.unwrap();
        let machine = world.machine("other");
        let address = format!("{}:4000", machine.ip());
        let other = devts::join(later.address(), OtherNotes).must_join().runtime(machine).bind(address);
        let _other = other.await.unwrap();
        world.sleep(SECOND).await;
        cluster.start_and_wait(0, 30 * SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (1, gaps));
    });
}
