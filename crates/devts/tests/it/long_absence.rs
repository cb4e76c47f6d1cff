//! Tests persistent nodes that are away for longer than their peers remember incarnations, and nodes that
//! restart daily. Runs in virtual time, where a "day" is a shortened `forget_after`.

use crate::common::record::share_cluster_id;
use crate::common::with_day;
use crate::common::workers::worker;
use devts::handlers::Gap;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Context, Event, Node, NodeHandle};
use devts_fixtures::{Operate, SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("sum.add")]
struct Add(u64);

/// A node whose handler is not idempotent and which has no `merge` hook.
struct Sum {
    total: u64,
    /// The number of events that were reported as gaps.
    missed: u64,
    /// Whether the node declares that all changes come from events, which makes checkpoints rare.
    is_event_sourced: bool,
}

#[devts::node("sum")]
impl Node for Sum {
    #[on]
    fn add(&mut self, Add(more): Add) {
        self.total += more;
    }
    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.total
    }
    #[restore]
    fn restore(&mut self, sum: u64) {
        self.total = sum;
    }
    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        if self.is_event_sourced {
            cx.set_event_sourced();
        }
        Ok(())
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

fn sums(world: &World, count: usize, day: Duration) -> SimCluster<Sum> {
    nodes(world, count, day, false)
}

/// Creates nodes that forget an incarnation `2 * day` after it stops.
fn nodes(world: &World, count: usize, day: Duration, is_event_sourced: bool) -> SimCluster<Sum> {
    let config = with_day(day);
    SimCluster::new(world, count, move |place| {
        let sum = Sum { total: 0, missed: 0, is_event_sourced };
        devts::join(place.seeds(), sum).config(config.clone()).data("sum")
    })
}

async fn start(cluster: &SimCluster<Sum>, node: usize) -> NodeHandle<Sum> {
    cluster.joined_after(node, 5 * SECOND).await
}

/// Stops a node gracefully and restarts it.
async fn restart(cluster: &SimCluster<Sum>, node: usize) -> NodeHandle<Sum> {
    cluster.handle(node).stop().await.unwrap();
    cluster.apply(&Fault::kill(MachineId(node))).unwrap();
    start(cluster, node).await
}

async fn all(cluster: &SimCluster<Sum>, count: usize) -> Vec<u64> {
    let mut sums = Vec::new();
    for node in 0..count {
        let node = cluster.handle(node);
        sums.push(node.with(|sum, _| sum.total).await.unwrap());
    }
    sums
}

/// Returns a node's sum and the number of events that it missed.
async fn seen(cluster: &SimCluster<Sum>, node: usize) -> (u64, u64) {
    cluster.handle(node).with(|sum, _| (sum.total, sum.missed)).await.unwrap()
}

/// The peers have restarted and forgotten the origins of the returning node's events. They must not apply
/// those events a second time.
#[test]
fn a_node_that_was_away_for_days_gets_the_new_state() {
    with_world(1, async |world| {
        let cluster = sums(world, 3, 10 * SECOND);
        for node in 0..3 {
            start(&cluster, node).await;
        }
        for node in 0..3 {
            cluster.handle(node).emit(Add(1)).include_self().await.unwrap();
        }
        world.sleep(SECOND).await;
        assert_eq!(all(&cluster, 3).await, [3, 3, 3]);
        cluster.apply(&Fault::kill(MachineId(2))).unwrap();
        for _ in 0..2 {
            for node in 0..2 {
                restart(&cluster, node).await;
            }
            world.sleep(120 * SECOND).await;
        }
        cluster.handle(0).emit(Add(10)).include_self().await.unwrap();
        start(&cluster, 2).await;
        world.sleep(60 * SECOND).await;
        assert_eq!(all(&cluster, 3).await, [13, 13, 13]);
    });
}

/// The peers changed their state and then restarted, so no member lists the origin of the change any more.
/// With `is_unknown`, the absent node has never heard of that origin.
#[test]
#[ignore = "slow"]
fn long_absent_node_gets_the_new_state_from_idle_peers() {
    for (restarts, is_unknown) in [(1, false), (2, false), (1, true), (2, true)] {
        with_world(1, async |world| {
            let cluster = sums(world, 3, 10 * SECOND);
            for node in 0..3 {
                start(&cluster, node).await.emit(Add(1)).include_self().await.unwrap();
            }
            world.sleep(SECOND).await;
            cluster.handle(2).stop().await.unwrap();
            if is_unknown {
                restart(&cluster, 0).await;
            }
            cluster.handle(0).emit(Add(10)).include_self().await.unwrap();
            for _ in 0..restarts {
                for node in 0..2 {
                    restart(&cluster, node).await;
                }
                world.sleep(120 * SECOND).await;
            }
            start(&cluster, 2).await;
            world.sleep(10 * SECOND).await;
            assert_eq!(all(&cluster, 3).await, [13, 13, 13], "{restarts} restarts, {is_unknown}");
            assert_eq!(seen(&cluster, 2).await, (13, 0));
        });
    }
}

/// All members that saw the emitter fail have since been replaced. The remaining member only got the
/// emitter's events from them.
#[test]
fn partitioned_node_gets_the_state_from_a_member_that_joined_later() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 4, |_| {
            let sum = Sum { total: 0, missed: 0, is_event_sourced: false };
            devts::join("n1:4000,n2:4000", sum).data("sum")
        });
        for node in 0..3 {
            start(&cluster, node).await.emit(Add(1)).include_self().await.unwrap();
        }
        world.sleep(SECOND).await;
        let others = [0, 1, 3].map(MachineId);
        cluster.apply(&Fault::partition(MachineId(2), others)).unwrap();
        world.sleep(10 * SECOND).await;
        cluster.handle(0).emit(Add(10)).include_self().await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        world.sleep(20 * SECOND).await;
        start(&cluster, 3).await;
        cluster.handle(1).stop().await.unwrap();
        world.sleep(20 * SECOND).await;
        cluster.apply(&Fault::Heal).unwrap();
        world.sleep(120 * SECOND).await;
        assert_eq!([seen(&cluster, 2).await, seen(&cluster, 3).await], [(13, 0), (13, 0)]);
    });
}

/// A new node gets its state by state transfer, and later acts as the donor for a node that was away.
#[test]
fn new_node_can_be_the_donor_for_a_long_absent_node() {
    with_world(1, async |world| {
        let cluster = sums(world, 3, 10 * SECOND);
        for node in 0..2 {
            start(&cluster, node).await.emit(Add(1)).include_self().await.unwrap();
        }
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(1))).unwrap();
        restart(&cluster, 0).await;
        world.sleep(120 * SECOND).await;
        start(&cluster, 2).await;
        cluster.handle(0).stop().await.unwrap();
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.handle(2).emit(Add(10)).include_self().await.unwrap();
        start(&cluster, 1).await;
        world.sleep(60 * SECOND).await;
        start(&cluster, 0).await;
        world.sleep(60 * SECOND).await;
        assert_eq!(all(&cluster, 3).await, [12, 12, 12]);
    });
}

/// Counts how many incarnations of `node` the latest checkpoint mentions.
fn incarnations_on_disk(cluster: &SimCluster<Sum>, node: &NodeHandle<Sum>) -> usize {
    let disk = cluster.machine(0).expect("the machine exists").disk();
    let states = disk.list().into_iter().filter(|name| name.starts_with("sum/state-"));
    let file = disk
        .open(&states.max_by_key(|name| (name.len(), name.clone())).expect("a checkpoint exists"))
        .unwrap();
    let mut content = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(0, &mut content).unwrap();
    let id = node.id().get().to_le_bytes();
    content.windows(8).filter(|bytes| *bytes == id).count()
}

#[test]
fn daily_restarts_do_not_accumulate_incarnations_in_the_checkpoint() {
    with_world(1, async |world| {
        let cluster = sums(world, 1, 60 * SECOND);
        let mut node = start(&cluster, 0).await;
        let mut incarnations = Vec::new();
        for _ in 0..12 {
            node.emit(Add(1)).include_self().await.unwrap();
            world.sleep(45 * SECOND).await;
            node = restart(&cluster, 0).await;
            incarnations.push(incarnations_on_disk(&cluster, &node));
        }
        assert!(incarnations[11] <= incarnations[5], "{incarnations:?}");
        assert_eq!(all(&cluster, 1).await, [12]);
    });
}

/// A founder that never met the absent node, and has restarted since, has a newer state. There is no `merge`
/// hook.
#[test]
fn old_state_does_not_overwrite_a_newer_one() {
    with_world(1, async |world| {
        let config = with_day(10 * SECOND);
        let cluster = SimCluster::new(world, 2, move |_| {
            let sum = Sum { total: 0, missed: 0, is_event_sourced: false };
            devts::join("n1:4000,n2:4000", sum).config(config.clone()).data("sum")
        });
        (0..2).for_each(|node| share_cluster_id(&cluster.machine(node).unwrap(), "sum"));
        start(&cluster, 0).await.emit(Add(1)).include_self().await.unwrap();
        cluster.handle(0).stop().await.unwrap();
        start(&cluster, 1).await.emit(Add(20)).include_self().await.unwrap();
        restart(&cluster, 1).await;
        world.sleep(120 * SECOND).await;
        start(&cluster, 0).await;
        world.sleep(60 * SECOND).await;
        assert_eq!(seen(&cluster, 1).await, (21, 0), "n2 also gets the event from n1");
    });
}

/// The previous incarnation is forgotten, but its event exists only in the log and must still be replayed.
#[test]
fn events_of_a_forgotten_incarnation_are_replayed() {
    with_world(1, async |world| {
        let cluster = nodes(world, 1, 10 * SECOND, true);
        for start in 0..3 {
            let node = cluster.joined_after(0, 5 * SECOND).await;
            if start == 0 {
                node.emit(Add(1)).include_self().await.unwrap();
            }
            world.sleep(60 * SECOND).await;
            assert_eq!(seen(&cluster, 0).await, (1, 0), "after start {start}");
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        }
    });
}

/// Partitions two nodes until the first has forgotten the second, heals the partition, and lets the second
/// emit again. Returns the second node.
async fn forget_and_rejoin(cluster: &SimCluster<Sum>) -> NodeHandle<Sum> {
    start(cluster, 0).await;
    let other = start(cluster, 1).await;
    other.emit(Add(1)).include_self().await.unwrap();
    cluster.world().sleep(SECOND).await;
    cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
    cluster.world().sleep(60 * SECOND).await;
    cluster.heal();
    cluster.world().sleep(60 * SECOND).await;
    other.emit(Add(10)).include_self().await.unwrap();
    cluster.world().sleep(SECOND).await;
    assert_eq!(all(cluster, 2).await, [11, 11]);
    other
}

#[test]
fn events_of_a_forgotten_and_returned_origin_are_replayed() {
    with_world(1, async |world| {
        let cluster = nodes(world, 2, 10 * SECOND, true);
        let other = forget_and_rejoin(&cluster).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        start(&cluster, 0).await;
        assert_eq!(seen(&cluster, 0).await, (11, 0));
        other.emit(Add(100)).include_self().await.unwrap();
        world.sleep(SECOND).await;
        assert_eq!(all(&cluster, 2).await, [111, 111]);
    });
}

/// The node restarted after it forgot the emitter, so only its disk records which of the emitter's events it
/// has.
#[test]
fn delivery_checker_accepts_an_origin_that_returns_after_being_forgotten() {
    with_world(1, async |world| {
        let cluster = sums(world, 2, 10 * SECOND);
        start(&cluster, 0).await;
        let other = start(&cluster, 1).await;
        other.emit(Add(1)).include_self().await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
        world.sleep(60 * SECOND).await;
        restart(&cluster, 0).await;
        cluster.heal();
        world.sleep(70 * SECOND).await;
        other.emit(Add(10)).include_self().await.unwrap();
        world.sleep(SECOND).await;
        assert_eq!((all(&cluster, 2).await, cluster.broken()), (vec![11, 11], None));
    });
}

/// The join takes so long that the joiner forgets its peer again. The peer keeps emitting while the joiner
/// waits for the snapshot.
#[test]
fn events_of_an_origin_that_returns_during_a_long_join_are_handled() {
    with_world(1, async |world| {
        let config = with_day(10 * SECOND);
        let cluster = SimCluster::new(world, 2, move |place| {
            let sum = Sum { total: 0, missed: 0, is_event_sourced: true };
            let sum = devts::join(place.seeds(), sum).config(config.clone()).data("sum");
            if place.start() > 1 { sum.must_join().timeout(600 * SECOND) } else { sum }
        });
        let other = forget_and_rejoin(&cluster).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
        other.emit(Add(100)).include_self().await.unwrap();
        cluster.start_and_wait(0, 30 * SECOND).await;
        cluster.heal();
        cluster.apply(&Fault::slow(MachineId(0), MachineId(1), SECOND / 5)).unwrap();
        for _ in 0..1000 {
            other.emit(Add(1)).include_self().await.unwrap();
            world.sleep(SECOND / 20).await;
        }
        world.sleep(5 * SECOND).await;
        assert_eq!(all(&cluster, 2).await, [1111, 1111]);
    });
}

/// The node joins through a worker, so no member has a state of its kind, and it waits for the other expected
/// node.
#[test]
fn events_of_an_origin_that_returns_during_the_initial_state_exchange_are_handled() {
    with_world(1, async |world| {
        let config = with_day(10 * SECOND);
        let cluster = SimCluster::new(world, 2, move |place| {
            let sum = Sum { total: 0, missed: 0, is_event_sourced: true };
            let seeds = if place.start() > 1 { vec!["worker:4000".to_owned()] } else { place.seeds() };
            let sum = devts::join(seeds, sum).config(config.clone()).data("sum");
            if place.start() > 1 { sum.expect(2).must_join().timeout(600 * SECOND) } else { sum }
        });
        let other = forget_and_rejoin(&cluster).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
        other.emit(Add(100)).include_self().await.unwrap();
        cluster.start_and_wait(0, 60 * SECOND).await;
        let _worker = worker(world).await;
        world.sleep(2 * SECOND).await;
        cluster.heal();
        for _ in 0..1000 {
            other.emit(Add(1)).include_self().await.unwrap();
            world.sleep(SECOND / 20).await;
        }
        world.sleep(5 * SECOND).await;
        assert_eq!(all(&cluster, 2).await, [1111, 1111]);
    });
}

/// A node forgets an origin and then restores a snapshot that contains newer events from that origin.
#[test]
fn snapshot_can_contain_events_of_a_forgotten_origin() {
    with_world(1, async |world| {
        let cluster = nodes(world, 3, 10 * SECOND, true);
        for node in 0..3 {
            start(&cluster, node).await;
        }
        let emitter = cluster.handle(2);
        let emit = async |count| {
            for _ in 0..count {
                emitter.emit(Add(1)).include_self().await.unwrap();
            }
            world.sleep(SECOND).await;
        };
        emit(20).await;
        cluster.apply(&Fault::partition(MachineId(0), [MachineId(1), MachineId(2)])).unwrap();
        world.sleep(60 * SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        emit(5).await;
        cluster.heal();
        start(&cluster, 0).await;
        assert_eq!(seen(&cluster, 0).await, (25, 0));
        emit(3).await;
        (0..3).for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).unwrap());
        start(&cluster, 0).await;
        world.sleep(60 * SECOND).await;
        assert_eq!(seen(&cluster, 0).await, (28, 0));
    });
}
