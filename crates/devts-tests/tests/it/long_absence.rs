//! Nodes with data that were away for longer than lives are remembered, and nodes that restart every day. In virtual time, with short
//! days.

use crate::common::with_day;
use crate::restarts::worker;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Context, Event, Gap, Node, NodeHandle};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize, Event)]
#[event("sum.add")]
struct Add(u64);

/// Applying an event twice changes its state, and nobody can merge two.
struct Sum {
    total: u64,
    /// The events that it was told to have missed.
    missed: u64,
    /// All its changes follow from events, so its state is rarely stored.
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

/// Nodes that forget a life when it has been over for two days.
fn nodes(world: &World, count: usize, day: Duration, is_event_sourced: bool) -> SimCluster<Sum> {
    let config = with_day(day);
    SimCluster::new(world, count, move |place| {
        let sum = Sum { total: 0, missed: 0, is_event_sourced };
        devts::join(place.seeds(), sum).config(config.clone()).data("sum")
    })
}

async fn start(cluster: &SimCluster<Sum>, node: usize) -> NodeHandle<Sum> {
    cluster.start(node).unwrap();
    cluster.world().sleep(5 * SECOND).await;
    cluster.node(node).expect("it has started")
}

/// Stops a node in order, and starts it again.
async fn restart(cluster: &SimCluster<Sum>, node: usize) -> NodeHandle<Sum> {
    cluster.node(node).expect("it runs").stop().await.unwrap();
    cluster.apply(&Fault::kill(MachineId(node))).unwrap();
    start(cluster, node).await
}

async fn all(cluster: &SimCluster<Sum>, count: usize) -> Vec<u64> {
    let mut sums = Vec::new();
    for node in 0..count {
        let node = cluster.node(node).expect("it runs");
        sums.push(node.with(|sum, _| sum.total).await.unwrap());
    }
    sums
}

/// The sum of a node, and the number of events that it has missed.
async fn seen(cluster: &SimCluster<Sum>, node: usize) -> (u64, u64) {
    let node = cluster.node(node).expect("it runs");
    node.with(|sum, _| (sum.total, sum.missed)).await.unwrap()
}

/// The others have forgotten the lives of which it has events, and have restarted since then. They know its own events, and do not apply them again.
#[test]
fn a_node_that_was_away_for_days_gets_the_new_state() {
    let world = World::new(1);
    let cluster = sums(&world, 3, 10 * SECOND);
    let ended = world.block_on(async {
        for node in 0..3 {
            start(&cluster, node).await;
        }
        for node in 0..3 {
            cluster.node(node).expect("it runs").emit(Add(1)).include_self().await.unwrap();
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
        cluster.node(0).expect("it runs").emit(Add(10)).include_self().await.unwrap();
        start(&cluster, 2).await;
        world.sleep(60 * SECOND).await;
        assert_eq!(all(&cluster, 3).await, [13, 13, 13]);
    });
    ended.unwrap();
}

/// The others have changed their state and restarted, so nobody lists the process that emitted the change. The one that was away may never have heard of
/// it.
#[test]
fn a_node_that_was_away_for_days_gets_the_new_state_from_silent_nodes() {
    for (restarts, is_unknown) in [(1, false), (2, false), (1, true), (2, true)] {
        let world = World::new(1);
        let cluster = sums(&world, 3, 10 * SECOND);
        let ended = world.block_on(async {
            for node in 0..3 {
                start(&cluster, node).await.emit(Add(1)).include_self().await.unwrap();
            }
            world.sleep(SECOND).await;
            cluster.node(2).expect("it runs").stop().await.unwrap();
            if is_unknown {
                restart(&cluster, 0).await;
            }
            cluster.node(0).expect("it runs").emit(Add(10)).include_self().await.unwrap();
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
        ended.unwrap();
    }
}

/// All that saw the end of the emitter have been replaced since. The last one knows of its events from them.
#[test]
fn a_node_that_was_cut_off_gets_the_state_from_a_later_one() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 4, |_| {
        let sum = Sum { total: 0, missed: 0, is_event_sourced: false };
        devts::join("n1:4000,n2:4000", sum).data("sum")
    });
    let ended = world.block_on(async {
        for node in 0..3 {
            start(&cluster, node).await.emit(Add(1)).include_self().await.unwrap();
        }
        world.sleep(SECOND).await;
        let others = [0, 1, 3].map(MachineId);
        cluster.apply(&Fault::partition(MachineId(2), others)).unwrap();
        world.sleep(10 * SECOND).await;
        cluster.node(0).expect("it runs").emit(Add(10)).include_self().await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        world.sleep(20 * SECOND).await;
        start(&cluster, 3).await;
        cluster.node(1).expect("it runs").stop().await.unwrap();
        world.sleep(20 * SECOND).await;
        cluster.apply(&Fault::Heal).unwrap();
        world.sleep(120 * SECOND).await;
        assert_eq!([seen(&cluster, 2).await, seen(&cluster, 3).await], [(13, 0), (13, 0)]);
    });
    ended.unwrap();
}

/// A node with a new disk has got its state from the others, and gives it to one that was away.
#[test]
fn a_new_node_can_give_its_state_to_one_that_was_away_for_days() {
    let world = World::new(1);
    let cluster = sums(&world, 3, 10 * SECOND);
    let ended = world.block_on(async {
        for node in 0..2 {
            start(&cluster, node).await.emit(Add(1)).include_self().await.unwrap();
        }
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(1))).unwrap();
        restart(&cluster, 0).await;
        world.sleep(120 * SECOND).await;
        start(&cluster, 2).await;
        cluster.node(0).expect("it runs").stop().await.unwrap();
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.node(2).expect("it runs").emit(Add(10)).include_self().await.unwrap();
        start(&cluster, 1).await;
        world.sleep(60 * SECOND).await;
        start(&cluster, 0).await;
        world.sleep(60 * SECOND).await;
        assert_eq!(all(&cluster, 3).await, [12, 12, 12]);
    });
    ended.unwrap();
}

/// How often the last stored state names a process of this node.
fn lives_on_disk(cluster: &SimCluster<Sum>, node: &NodeHandle<Sum>) -> usize {
    let disk = cluster.machine(0).expect("it is one of the machines").disk();
    let states = disk.list().into_iter().filter(|name| name.starts_with("sum/state-"));
    let file =
        disk.open(&states.max_by_key(|name| (name.len(), name.clone())).expect("there is one")).unwrap();
    let mut content = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(0, &mut content).unwrap();
    let id = node.id().get().to_le_bytes();
    content.windows(8).filter(|bytes| *bytes == id).count()
}

#[test]
fn a_node_that_restarts_every_day_forgets_its_earlier_processes() {
    let world = World::new(1);
    let cluster = sums(&world, 1, 60 * SECOND);
    let ended = world.block_on(async {
        let mut node = start(&cluster, 0).await;
        let mut lives = Vec::new();
        for _ in 0..12 {
            node.emit(Add(1)).include_self().await.unwrap();
            world.sleep(45 * SECOND).await;
            node = restart(&cluster, 0).await;
            lives.push(lives_on_disk(&cluster, &node));
        }
        assert!(lives[11] <= lives[5], "{lives:?}");
        assert_eq!(all(&cluster, 1).await, [12]);
    });
    ended.unwrap();
}

/// A founder that has restarted since, and never met the node that was away, has a newer state. Nobody can merge the two.
#[test]
fn an_old_state_replaces_no_newer_one() {
    let world = World::new(1);
    let config = with_day(10 * SECOND);
    let cluster = SimCluster::new(&world, 2, move |_| {
        let sum = Sum { total: 0, missed: 0, is_event_sourced: false };
        devts::join("n1:4000,n2:4000", sum).config(config.clone()).data("sum")
    });
    let ended = world.block_on(async {
        start(&cluster, 0).await.emit(Add(1)).include_self().await.unwrap();
        cluster.node(0).expect("it runs").stop().await.unwrap();
        start(&cluster, 1).await.emit(Add(20)).include_self().await.unwrap();
        restart(&cluster, 1).await;
        world.sleep(120 * SECOND).await;
        start(&cluster, 0).await;
        world.sleep(60 * SECOND).await;
        assert_eq!(seen(&cluster, 1).await, (21, 0), "it gets the event of the other one");
    });
    ended.unwrap();
}

/// The earlier process is forgotten, but its event is only on the disk.
#[test]
fn events_of_a_forgotten_process_are_repeated() {
    let world = World::new(1);
    let cluster = nodes(&world, 1, 10 * SECOND, true);
    let ended = world.block_on(async {
        for start in 0..3 {
            cluster.start(0).unwrap();
            world.sleep(5 * SECOND).await;
            let node = cluster.node(0).expect("it has started");
            if start == 0 {
                node.emit(Add(1)).include_self().await.unwrap();
            }
            world.sleep(60 * SECOND).await;
            assert_eq!(seen(&cluster, 0).await, (1, 0), "after start {start}");
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        }
    });
    ended.unwrap();
}

/// Two nodes. The first one has forgotten the other, which was cut off, and then handled its next event.
async fn returned(cluster: &SimCluster<Sum>) -> NodeHandle<Sum> {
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
fn events_of_a_process_that_returned_after_days_are_repeated() {
    let world = World::new(1);
    let cluster = nodes(&world, 2, 10 * SECOND, true);
    let ended = world.block_on(async {
        let other = returned(&cluster).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        start(&cluster, 0).await;
        assert_eq!(seen(&cluster, 0).await, (11, 0));
        other.emit(Add(100)).include_self().await.unwrap();
        world.sleep(SECOND).await;
        assert_eq!(all(&cluster, 2).await, [111, 111]);
    });
    ended.unwrap();
}

/// The node has restarted since it forgot the emitter, so only its disk tells which events it has.
#[test]
fn the_simulator_misses_no_event_of_a_process_that_returns_after_days() {
    let world = World::new(1);
    let cluster = sums(&world, 2, 10 * SECOND);
    let ended = world.block_on(async {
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
    ended.unwrap();
}

/// Its join takes so long that it forgets the other one again, which emits while the first one waits for its state.
#[test]
fn events_of_a_process_that_returns_during_a_long_join_are_handled() {
    let world = World::new(1);
    let config = with_day(10 * SECOND);
    let cluster = SimCluster::new(&world, 2, move |place| {
        let sum = Sum { total: 0, missed: 0, is_event_sourced: true };
        let sum = devts::join(place.seeds(), sum).config(config.clone()).data("sum");
        if place.start() > 1 { sum.must_join().timeout(600 * SECOND) } else { sum }
    });
    let ended = world.block_on(async {
        let other = returned(&cluster).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
        other.emit(Add(100)).include_self().await.unwrap();
        cluster.start(0).unwrap();
        world.sleep(30 * SECOND).await;
        cluster.heal();
        cluster.apply(&Fault::slow(MachineId(0), MachineId(1), SECOND / 5)).unwrap();
        for _ in 0..1000 {
            other.emit(Add(1)).include_self().await.unwrap();
            world.sleep(SECOND / 20).await;
        }
        world.sleep(5 * SECOND).await;
        assert_eq!(all(&cluster, 2).await, [1111, 1111]);
    });
    ended.unwrap();
}

/// It joins through a worker, so no member has its state, and it waits for that of the other one.
#[test]
fn events_of_a_process_that_returns_during_an_exchange_are_handled() {
    let world = World::new(1);
    let config = with_day(10 * SECOND);
    let cluster = SimCluster::new(&world, 2, move |place| {
        let sum = Sum { total: 0, missed: 0, is_event_sourced: true };
        let seeds = if place.start() > 1 { vec!["worker:4000".to_owned()] } else { place.seeds() };
        let sum = devts::join(seeds, sum).config(config.clone()).data("sum");
        if place.start() > 1 { sum.expect(2).must_join().timeout(600 * SECOND) } else { sum }
    });
    let ended = world.block_on(async {
        let other = returned(&cluster).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
        other.emit(Add(100)).include_self().await.unwrap();
        cluster.start(0).unwrap();
        world.sleep(60 * SECOND).await;
        let _worker = worker(&world).await;
        world.sleep(2 * SECOND).await;
        cluster.heal();
        for _ in 0..1000 {
            other.emit(Add(1)).include_self().await.unwrap();
            world.sleep(SECOND / 20).await;
        }
        world.sleep(5 * SECOND).await;
        assert_eq!(all(&cluster, 2).await, [1111, 1111]);
    });
    ended.unwrap();
}

/// A node forgets another one, and then restores a state that has later events of it.
#[test]
fn a_state_may_contain_events_of_a_life_that_was_forgotten() {
    let world = World::new(1);
    let cluster = nodes(&world, 3, 10 * SECOND, true);
    let ended = world.block_on(async {
        for node in 0..3 {
            start(&cluster, node).await;
        }
        let emitter = cluster.node(2).expect("it runs");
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
    ended.unwrap();
}
