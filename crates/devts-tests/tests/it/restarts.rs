//! Nodes with data that start one by one after all were down, or return after others have given up their events. In virtual time.

use crate::data::{Book, Ledger};
use devts::sim::{Fault, MachineId, Nodes, SimCluster, World};
use devts::{Config, Context, Event, Node, NodeHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
pub(crate) const SEEDS: [&str; 3] = ["n1:4000", "n2:4000", "n3:4000"];

/// Three nodes that found a cluster together.
fn ledgers(world: &World) -> SimCluster<Ledger> {
    SimCluster::new(world, 3, |_| devts::join(SEEDS, Ledger::default()).expect(3).data("ledger"))
}

fn running(cluster: &SimCluster<Ledger>, node: usize) -> NodeHandle<Ledger> {
    cluster.node(node).unwrap_or_else(|| panic!("n{} does not run", node + 1))
}

pub(crate) async fn book(cluster: &SimCluster<Ledger>, node: usize, lines: Range<u64>) {
    let node = running(cluster, node);
    for line in lines {
        node.request(node.id(), Book(line)).await.unwrap();
    }
}

pub(crate) async fn lines(cluster: &SimCluster<Ledger>, node: usize) -> BTreeSet<u64> {
    running(cluster, node).with(|ledger, _| ledger.0.clone()).await.unwrap()
}

/// Stops a node in order.
pub(crate) async fn stop(cluster: &SimCluster<Ledger>, node: usize) {
    running(cluster, node).stop().await.unwrap();
}

pub(crate) struct Worker;

#[devts::node("worker")]
impl Node for Worker {}

/// A node of another kind, and the address to which its own machine is bound.
pub(crate) async fn worker(world: &World) -> NodeHandle<Worker> {
    worker_with(world, Config::lan()).await
}

pub(crate) async fn worker_with(world: &World, config: Config) -> NodeHandle<Worker> {
    let machine = world.machine("worker");
    let address = format!("{}:4000", machine.ip());
    devts::join((), Worker).config(config).runtime(machine).bind(address).await.unwrap()
}

/// A worker that joins through another one, and holds none of the events before.
pub(crate) async fn later_worker(world: &World, worker: &NodeHandle<Worker>) -> NodeHandle<Worker> {
    next_worker(world, "later", worker).await
}

/// The same on a machine with this name.
pub(crate) async fn next_worker(
    world: &World,
    name: &str,
    worker: &NodeHandle<Worker>,
) -> NodeHandle<Worker> {
    let machine = world.machine(name);
    let address = format!("{}:4000", machine.ip());
    devts::join(worker.address(), Worker).must_join().runtime(machine).bind(address).await.unwrap()
}

/// As in a rolling restart. The end wakes this test and the simulator in any order.
#[test]
fn a_node_starts_again_right_after_its_end() {
    for seed in crate::common::seeds() {
        let world = World::new(seed);
        let cluster = SimCluster::new(&world, 1, |_| devts::join((), Worker));
        let ended = world.block_on(async {
            cluster.start(0).unwrap();
            for _ in 0..3 {
                world.sleep(SECOND).await;
                let node = cluster.node(0).unwrap_or_else(|| panic!("random seed {seed}: it is down"));
                node.stop().await.unwrap();
                assert!(cluster.node(0).is_none() && cluster.running().is_empty());
                cluster.start(0).unwrap();
            }
        });
        ended.unwrap();
    }
}

#[test]
fn a_node_with_data_joins_through_a_node_of_another_kind() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 3, |_| {
        devts::join("worker:4000", Ledger::default()).expect(3).data("ledger")
    });
    let ended = world.block_on(async {
        let _worker = worker(&world).await;
        (0..3).for_each(|node| cluster.start(node).unwrap());
        world.sleep(20 * SECOND).await;
        book(&cluster, 0, 0..3).await;
        world.sleep(SECOND).await;
        stop(&cluster, 1).await;
        book(&cluster, 0, 3..6).await;
        world.sleep(SECOND).await;
        stop(&cluster, 2).await;
        stop(&cluster, 0).await;
        cluster.start(1).unwrap();
        world.sleep(15 * SECOND).await;
        assert_eq!(lines(&cluster, 1).await, (0..6).collect(), "the other node holds the later events");
        stop(&cluster, 1).await;
        cluster.start(1).unwrap();
        world.sleep(SECOND).await;
        cluster.start(0).unwrap();
        world.sleep(15 * SECOND).await;
        for node in 0..2 {
            assert_eq!(lines(&cluster, node).await, (0..6).collect(), "n{}", node + 1);
        }
    });
    ended.unwrap();
}

#[test]
fn a_snapshot_replaces_no_event_that_came_during_the_exchange() {
    // The third one joins while the first one waits for the snapshot of the second.
    for delay in (5000..5700).step_by(50) {
        let world = World::new(delay);
        let cluster = ledgers(&world);
        let ended = world.block_on(async {
            (0..3).for_each(|node| cluster.start(node).unwrap());
            world.sleep(5 * SECOND).await;
            stop(&cluster, 0).await;
            book(&cluster, 1, 0..10).await;
            world.sleep(SECOND).await;
            stop(&cluster, 2).await;
            cluster.start(2).unwrap();
            world.sleep(5 * SECOND).await;
            stop(&cluster, 1).await;
            // No log has the events of the second node any more, and only the disk of the third has its own.
            book(&cluster, 2, 10..20).await;
            cluster.apply(&Fault::power_off(MachineId(2))).unwrap();
            let slow = Fault::Slow {
                from: MachineId(1).into(),
                to: Nodes::from(MachineId(1)).others(3),
                both: true,
                latency: Duration::from_millis(300),
                jitter: Duration::ZERO,
                rate: None,
            };
            cluster.apply(&slow).unwrap();
            cluster.start(0).unwrap();
            cluster.start(1).unwrap();
            world.sleep(Duration::from_millis(delay)).await;
            cluster.start(2).unwrap();
            world.sleep(30 * SECOND).await;
            for node in 0..3 {
                assert_eq!(lines(&cluster, node).await, (0..20).collect(), "n{}, {delay} ms", node + 1);
            }
        });
        ended.unwrap();
    }
}

/// A turn that takes a minute.
#[derive(Serialize, Deserialize, Event)]
#[event("diary.think")]
struct Think;

#[derive(Serialize, Deserialize, Event)]
#[event("diary.noted")]
struct Noted(u64);

/// Where a diary notes what goes on beside it.
#[derive(Clone)]
struct Beside {
    world: World,
    /// Whether a node begins a long turn as soon as it has joined.
    thinks: Arc<AtomicBool>,
    /// How often another task ran since the first event that was repeated.
    steps: Arc<AtomicU64>,
    /// What that was at the last event.
    at_last: Arc<AtomicU64>,
}

struct Diary {
    notes: BTreeSet<u64>,
    beside: Beside,
}

#[devts::node("diary")]
impl Node for Diary {
    #[on]
    fn noted(&mut self, Noted(line): Noted, cx: &mut Context<Self>) {
        if cx.is_replay() && self.notes.is_empty() {
            let steps = self.beside.steps.clone();
            self.beside.world.spawn(async move {
                for _ in 0..1000 {
                    steps.fetch_add(1, Relaxed);
                    let mut paused = false;
                    let pause = poll_fn(|cx| {
                        cx.waker().wake_by_ref();
                        if std::mem::replace(&mut paused, true) { Poll::Ready(()) } else { Poll::Pending }
                    });
                    pause.await;
                }
            });
        }
        self.beside.at_last.store(self.beside.steps.load(Relaxed), Relaxed);
        self.notes.insert(line);
    }
    #[on]
    async fn think(&mut self, _: Think) {
        self.beside.world.sleep(60 * SECOND).await;
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.notes.clone()
    }
    #[restore]
    fn restore(&mut self, notes: BTreeSet<u64>) {
        self.notes = notes;
    }
    #[merge]
    fn merge(&mut self, notes: BTreeSet<u64>) {
        self.notes.extend(notes);
    }
    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        if self.beside.thinks.load(Relaxed) {
            cx.send(cx.id(), Think)?;
        }
        Ok(())
    }
}

fn diaries(world: &World, nodes: usize) -> (SimCluster<Diary>, Beside) {
    let (thinks, steps, at_last) = (Arc::default(), Arc::default(), Arc::default());
    let beside = Beside { world: world.clone(), thinks, steps, at_last };
    let known = beside.clone();
    let cluster = SimCluster::new(world, nodes, move |_| {
        let diary = Diary { notes: BTreeSet::new(), beside: known.clone() };
        devts::join("worker:4000,later:4000", diary).data("diary")
    });
    (cluster, beside)
}

/// Notes so many lines, each in a record of its own.
async fn note(node: &NodeHandle<Diary>, lines: Range<u64>) {
    for line in lines {
        let noted =
            node.with(move |diary, cx| cx.emit(Noted(line)).map(|()| diary.notes.insert(line)).is_ok());
        assert!(noted.await.unwrap());
    }
}

#[test]
fn other_tasks_run_while_a_node_repeats_its_events() {
    let world = World::new(1);
    let (cluster, beside) = diaries(&world, 1);
    let ended = world.block_on(async {
        let _worker = worker(&world).await;
        cluster.start(0).unwrap();
        world.sleep(3 * SECOND).await; // its first state is stored, and has none of the notes
        note(&cluster.node(0).expect("it has started"), 0..500).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.start(0).unwrap();
        world.sleep(SECOND).await;
        let node = cluster.node(0).expect("it has started");
        assert_eq!(node.with(|diary, _| diary.notes.len()).await.unwrap(), 500);
    });
    ended.unwrap();
    let steps = beside.at_last.load(Relaxed);
    assert!(steps > 0, "no other task ran"); // how often depends on the random order of ready tasks
}

#[test]
fn a_returned_node_with_a_long_turn_does_not_delay_the_turns_of_others() {
    let world = World::new(1);
    let (cluster, beside) = diaries(&world, 2);
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        let node = |node| cluster.node(node).expect("it has started");
        let notes = async |other| node(other).with(|diary, _| diary.notes.len()).await.unwrap();
        (0..2).for_each(|node| cluster.start(node).unwrap());
        world.sleep(5 * SECOND).await;
        node(0).stop().await.unwrap();
        note(&node(1), 0..50).await;
        node(1).stop().await.unwrap();
        // The later worker knows of the events, but no node holds them or has a state with them.
        let _later = later_worker(&world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start(0).unwrap();
        world.sleep(20 * SECOND).await;
        assert_eq!(notes(0).await, 0);
        beside.thinks.store(true, Relaxed);
        cluster.start(1).unwrap();
        for second in 0..50 {
            let began = world.now();
            assert_eq!(notes(0).await, 0, "the other one has not given its state yet");
            let took = world.now() - began;
            assert!(took < SECOND, "after {second} s a turn has waited for {took:?}");
            world.sleep(SECOND).await;
        }
        world.sleep(30 * SECOND).await;
        assert_eq!([notes(0).await, notes(1).await], [50; 2]);
    });
    ended.unwrap();
}

/// Both return with events that only their disks hold. One of them has a long turn, so its state comes later.
#[test]
fn a_merged_state_survives_a_crash_while_another_returned_member_is_busy() {
    let world = World::new(1);
    let (cluster, beside) = diaries(&world, 3);
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        let node = |node| cluster.node(node).expect("it has started");
        let notes = async || node(0).with(|diary, _| diary.notes.clone()).await.unwrap();
        (0..3).for_each(|node| cluster.start(node).unwrap());
        world.sleep(5 * SECOND).await;
        node(0).stop().await.unwrap();
        for (writer, lines) in [(1, 0..50), (2, 50..60)] {
            note(&node(writer), lines).await;
            node(writer).stop().await.unwrap();
        }
        let later = later_worker(&world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start(0).unwrap();
        world.sleep(20 * SECOND).await;
        assert_eq!(notes().await, BTreeSet::new());
        for (returned, thinks) in [(2, true), (1, false)] {
            beside.thinks.store(thinks, Relaxed);
            cluster.start(returned).unwrap();
            world.sleep(3 * SECOND).await;
        }
        world.sleep(30 * SECOND).await;
        later.emit(Noted(100)).await.unwrap();
        world.sleep(SECOND).await;
        let all = (0..50).chain([100]).collect();
        assert_eq!(notes().await, all, "one of them has given its state");
        (0..3).for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).unwrap());
        cluster.start(0).unwrap();
        world.sleep(20 * SECOND).await;
        assert_eq!(notes().await, all);
    });
    ended.unwrap();
}

/// The emitter does not return.
#[test]
fn a_gap_closes_at_the_next_start_once_another_member_has_returned_with_the_events() {
    let world = World::new(1);
    let (cluster, _) = diaries(&world, 3);
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        let node = |node| cluster.node(node).expect("it has started");
        let notes = async |other| node(other).with(|diary, _| diary.notes.len()).await.unwrap();
        (0..3).for_each(|node| cluster.start(node).unwrap());
        world.sleep(5 * SECOND).await;
        node(0).stop().await.unwrap();
        note(&node(1), 0..50).await;
        world.sleep(SECOND).await;
        node(1).stop().await.unwrap();
        node(2).stop().await.unwrap();
        let _later = later_worker(&world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start(0).unwrap();
        world.sleep(20 * SECOND).await;
        assert_eq!(notes(0).await, 0);
        cluster.start(2).unwrap();
        world.sleep(5 * SECOND).await;
        node(0).stop().await.unwrap();
        cluster.start(0).unwrap();
        world.sleep(5 * SECOND).await;
        assert_eq!([notes(0).await, notes(2).await], [50; 2]);
    });
    ended.unwrap();
}
