//! Tests crash recovery of a persistent node: every event is applied exactly once, and every change survives.

use crate::common::with_day;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Bytes, Context, Event, Node, NodeHandle};
use devts_fixtures::nodes::Gateway;
use devts_fixtures::{Operate, SECOND, with_world};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Event)]
#[event("total.add")]
struct Add(u64);

/// Like `Add`, but the handler takes 100 ms.
#[derive(Serialize, Deserialize, Event)]
#[event("total.add-slowly")]
struct AddSlowly(u64);

#[derive(Serialize, Deserialize, Event)]
#[event("total.set")]
struct Set(u64);

/// A node whose handlers are not idempotent, so applying an event twice is detectable.
struct Total {
    sum: u64,
    /// A value that is changed directly, without an event.
    note: u64,
    world: World,
}

#[devts::node("total")]
impl Node for Total {
    #[on]
    fn add(&mut self, Add(more): Add) {
        self.sum += more;
    }
    #[on]
    async fn add_slowly(&mut self, AddSlowly(more): AddSlowly) {
        self.world.sleep(SECOND / 10).await;
        self.sum += more;
    }
    #[on]
    fn set(&mut self, Set(sum): Set) {
        self.sum = sum;
    }
    #[snapshot]
    fn snapshot(&self) -> (u64, u64) {
        (self.sum, self.note)
    }
    #[restore]
    fn restore(&mut self, (sum, note): (u64, u64)) {
        (self.sum, self.note) = (sum, note);
    }
}

impl Total {
    fn new(world: &World) -> Total {
        Total { sum: 0, note: 0, world: world.clone() }
    }
}

fn alone(world: &World) -> SimCluster<Total> {
    let clock = world.clone();
    SimCluster::new(world, 1, move |_| devts::join((), Total::new(&clock)).data("total"))
}

/// Starts a node that is down.
async fn start(cluster: &SimCluster<Total>, node: usize) -> NodeHandle<Total> {
    cluster.joined_after(node, 5 * SECOND).await
}

/// Kills a node and restarts it.
async fn restart(cluster: &SimCluster<Total>, node: usize) -> NodeHandle<Total> {
    cluster.apply(&Fault::kill(MachineId(node))).unwrap();
    start(cluster, node).await
}

async fn state(node: &NodeHandle<Total>) -> (u64, u64) {
    node.with(|total, _| (total.sum, total.note)).await.unwrap()
}

#[test]
fn the_events_of_a_forgotten_node_are_applied_once() {
    with_world(1, async |world| {
        let config = with_day(10 * SECOND);
        let clock = world.clone();
        let cluster = SimCluster::new(world, 2, move |place| {
            devts::join(place.seeds(), Total::new(&clock)).config(config.clone()).data("total")
        });
        let [emitter, node] = [start(&cluster, 0).await, start(&cluster, 1).await];
        for _ in 0..50 {
            emitter.emit(Add(1)).await.unwrap();
        }
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        world.sleep(120 * SECOND).await;
        node.with(|total, _| total.note = 1).await.unwrap();
        world.sleep(2 * SECOND).await;
        assert_eq!(state(&node).await, (50, 1));
        assert_eq!(state(&restart(&cluster, 1).await).await, (50, 1));
    });
}

#[test]
fn the_first_node_of_a_kind_has_all_events_since_it_joined() {
    with_world(1, async |world| {
        let clock = world.clone();
        let cluster = SimCluster::new(world, 1, move |_| {
            devts::join("gateway:4000", Total::new(&clock)).must_join().data("total")
        });
        let machine = world.machine("gateway");
        let address = format!("{}:4000", machine.ip());
        let gateway = devts::join((), Gateway).runtime(machine).bind(address).await.unwrap();
        for _ in 0..500 {
            gateway.emit(Add(1)).await.unwrap();
        }
        let node = start(&cluster, 0).await;
        for _ in 0..200 {
            gateway.emit(Add(1)).await.unwrap();
        }
        world.sleep(SECOND).await;
        assert_eq!(state(&node).await, (200, 0));
        assert_eq!(state(&restart(&cluster, 0).await).await, (200, 0));
    });
}

#[test]
fn direct_change_in_an_emitting_turn_is_persisted_within_a_second() {
    with_world(1, async |world| {
        let cluster = alone(world);
        let node = start(&cluster, 0).await;
        let changed = node.with(|total, cx: &mut Context<Total>| {
            total.note = 7;
            total.sum += 1;
            cx.emit(Add(1))
        });
        changed.await.unwrap().unwrap();
        world.sleep(SECOND * 3 / 2).await;
        assert_eq!(state(&restart(&cluster, 0).await).await, (1, 7));
    });
}

#[test]
fn change_that_reverts_to_the_checkpointed_state_is_persisted() {
    with_world(1, async |world| {
        let cluster = alone(world);
        let node = start(&cluster, 0).await;
        node.with(|total, _| total.sum = 5).await.unwrap();
        world.sleep(2 * SECOND).await;
        let changed = node.with(|total, cx: &mut Context<Total>| {
            total.sum = 6;
            cx.emit(Set(6))
        });
        changed.await.unwrap().unwrap();
        node.with(|total, _| total.sum = 5).await.unwrap();
        world.sleep(2 * SECOND).await;
        assert_eq!(state(&restart(&cluster, 0).await).await, (5, 0));
    });
}

#[test]
fn slow_log_replay_does_not_time_out_the_join() {
    with_world(1, async |world| {
        let cluster = alone(world);
        let node = start(&cluster, 0).await;
        let emitted = node.with(|total, cx: &mut Context<Total>| {
            total.sum += 1000;
            (0..1000).try_for_each(|_| cx.emit(AddSlowly(1)))
        });
        emitted.await.unwrap().unwrap();
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        let node = cluster.joined_after(0, 110 * SECOND).await; // the replay takes 100 s
        assert_eq!(state(&node).await, (1000, 0));
    });
}

#[test]
fn slow_opening_of_the_data_directory_does_not_time_out_the_join() {
    with_world(1, async |world| {
        let cluster = alone(world);
        let node = start(&cluster, 0).await;
        node.emit(Padding(vec![7; 50_000].into())).await.unwrap();
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        // Recovery rewrites the tail of the log, which takes 50 s at this speed.
        let disk = cluster.machine(0).expect("the machine exists").disk();
        disk.set_speed(Some(1000));
        cluster.start_and_wait(0, 10 * SECOND).await;
        disk.set_speed(None);
        world.sleep(50 * SECOND).await;
        assert!(cluster.node(0).is_some());
    });
}

/// An event without a handler, used to fill the log.
#[derive(Serialize, Deserialize, Event)]
#[event("total.padding")]
struct Padding(Bytes);

#[test]
fn repeated_crashes_do_not_grow_the_log() {
    with_world(1, async |world| {
        let cluster = alone(world);
        let disk = cluster.machine(0).expect("the machine exists").disk();
        let mut node = start(&cluster, 0).await;
        for round in 1..=6 {
            for _ in 0..100 {
                node.emit(Padding(vec![7; 60_000].into())).await.unwrap();
            }
            node = restart(&cluster, 0).await;
            let used = disk.used() >> 20;
            assert!(used < 16 + 6 + 4 + 1, "{used} MiB after {round} crashes");
        }
    });
}
