//! Tests persistent nodes that start one by one after a full outage, or that return after their peers have
//! reported their events as gaps. Runs in virtual time.

use crate::common::bookkeeping::{Ledger, SEEDS, assert_lines, book, lines, stop};
use crate::common::workers::{Worker, later_worker, worker};
use devts::sim::{Fault, MachineId, Nodes, SimCluster, World};
use devts::{Context, Event, Node, NodeHandle};
use devts_fixtures::{Operate, SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

/// Creates three nodes that bootstrap a cluster together.
fn ledgers(world: &World) -> SimCluster<Ledger> {
    SimCluster::new(world, 3, |_| devts::join(SEEDS, Ledger::default()).expect(3).data("ledger"))
}

/// As in a rolling restart. When the node stops, this test and the simulator may be woken in either order.
#[test]
fn node_can_restart_immediately_after_it_stopped() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let cluster = SimCluster::new(world, 1, |_| devts::join((), Worker));
            cluster.start(0).unwrap();
            for _ in 0..3 {
                world.sleep(SECOND).await;
                let node = cluster.node(0).unwrap_or_else(|| panic!("random seed {seed}: the node is down"));
                node.stop().await.unwrap();
                assert!(cluster.node(0).is_none() && cluster.running().is_empty());
                cluster.start(0).unwrap();
            }
        });
    }
}

#[test]
fn a_node_with_data_joins_through_a_node_of_another_kind() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |_| {
            devts::join("worker:4000", Ledger::default()).expect(3).data("ledger")
        });
        let _worker = worker(world).await;
        cluster.start_together(0..3, 20 * SECOND).await;
        book(&cluster, 0, 0..3).await;
        world.sleep(SECOND).await;
        stop(&cluster, 1).await;
        book(&cluster, 0, 3..6).await;
        world.sleep(SECOND).await;
        stop(&cluster, 2).await;
        stop(&cluster, 0).await;
        cluster.start_and_wait(1, 15 * SECOND).await;
        assert_eq!(lines(&cluster, 1).await, (0..6).collect(), "the other node holds the later events");
        stop(&cluster, 1).await;
        cluster.start_and_wait(1, SECOND).await;
        cluster.start_and_wait(0, 15 * SECOND).await;
        assert_lines(&cluster, 0..2, 0..6).await;
    });
}

#[test]
#[ignore = "slow"]
fn snapshot_does_not_overwrite_events_received_during_the_transfer() {
    // The third node joins while the first is waiting for the second's snapshot.
    for delay in (5000..5700).step_by(50) {
        with_world(delay, async |world| {
            let cluster = ledgers(world);
            cluster.start_together(0..3, 5 * SECOND).await;
            stop(&cluster, 0).await;
            book(&cluster, 1, 0..10).await;
            world.sleep(SECOND).await;
            stop(&cluster, 2).await;
            cluster.start_and_wait(2, 5 * SECOND).await;
            stop(&cluster, 1).await;
            // The second node's events are no longer in any log, and the third node's events exist only on
            // its own disk.
            book(&cluster, 2, 10..20).await;
            cluster.apply(&Fault::power_off(MachineId(2))).unwrap();
            let slow =
                Fault::slow(MachineId(1), Nodes::from(MachineId(1)).others(3), Duration::from_millis(300));
            cluster.apply(&slow).unwrap();
            cluster.start(0).unwrap();
            cluster.start_and_wait(1, Duration::from_millis(delay)).await;
            cluster.start_and_wait(2, 30 * SECOND).await;
            for node in 0..3 {
                assert_eq!(lines(&cluster, node).await, (0..20).collect(), "n{}, {delay} ms", node + 1);
            }
        });
    }
}

/// An event whose handler takes a minute.
#[derive(Serialize, Deserialize, Event)]
#[event("diary.think")]
struct Think;

#[derive(Serialize, Deserialize, Event)]
#[event("diary.noted")]
struct Noted(u64);

/// State that the test shares with its `Diary` nodes.
#[derive(Clone)]
struct Probe {
    world: World,
    /// Whether a node starts a long turn as soon as it has joined.
    thinks: Arc<AtomicBool>,
    /// How often a background task has been polled since the replay started.
    steps: Arc<AtomicU64>,
    /// The value of `steps` when the last event was handled.
    at_last: Arc<AtomicU64>,
}

struct Diary {
    notes: BTreeSet<u64>,
    probe: Probe,
}

#[devts::node("diary")]
impl Node for Diary {
    #[on]
    fn noted(&mut self, Noted(line): Noted, cx: &mut Context<Self>) {
        if cx.is_replay() && self.notes.is_empty() {
            let steps = self.probe.steps.clone();
            self.probe.world.spawn(async move {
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
        self.probe.at_last.store(self.probe.steps.load(Relaxed), Relaxed);
        self.notes.insert(line);
    }
    #[on]
    async fn think(&mut self, _: Think) {
        self.probe.world.sleep(60 * SECOND).await;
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
        if self.probe.thinks.load(Relaxed) {
            cx.send(cx.id(), Think)?;
        }
        Ok(())
    }
}

fn diaries(world: &World, nodes: usize) -> (SimCluster<Diary>, Probe) {
    let thinks = Arc::default();
    let steps = Arc::default();
    let at_last = Arc::default();
    let probe = Probe { world: world.clone(), thinks, steps, at_last };
    let shared = probe.clone();
    let cluster = SimCluster::new(world, nodes, move |_| {
        let diary = Diary { notes: BTreeSet::new(), probe: shared.clone() };
        devts::join("worker:4000,later:4000", diary).data("diary")
    });
    (cluster, probe)
}

/// Emits each line in a separate turn, so that each gets its own log record.
async fn note(node: &NodeHandle<Diary>, lines: Range<u64>) {
    for line in lines {
        let noted =
            node.with(move |diary, cx| cx.emit(Noted(line)).map(|()| diary.notes.insert(line)).is_ok());
        assert!(noted.await.unwrap());
    }
}

#[test]
fn log_replay_does_not_starve_other_tasks() {
    let world = World::new(1);
    let (cluster, probe) = diaries(&world, 1);
    let outcome = world.block_on(async {
        let _worker = worker(&world).await;
        cluster.start(0).unwrap();
        world.sleep(3 * SECOND).await; // the initial checkpoint is written, without any notes
        note(&cluster.handle(0), 0..500).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        let node = cluster.joined_after(0, SECOND).await;
        assert_eq!(node.with(|diary, _| diary.notes.len()).await.unwrap(), 500);
    });
    outcome.unwrap();
    let steps = probe.at_last.load(Relaxed);
    assert!(steps > 0, "no other task ran"); // the exact count depends on the random scheduling order
}

#[test]
fn busy_returning_donor_does_not_delay_the_turns_of_its_peers() {
    with_world(1, async |world| {
        let (cluster, probe) = diaries(world, 2);
        let worker = worker(world).await;
        let node = |node| cluster.handle(node);
        let notes = async |other| node(other).with(|diary, _| diary.notes.len()).await.unwrap();
        cluster.start_together(0..2, 5 * SECOND).await;
        node(0).stop().await.unwrap();
        note(&node(1), 0..50).await;
        node(1).stop().await.unwrap();
        // The later worker knows that the events exist, but no running node has them in its history or state.
        let _later = later_worker(world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start_and_wait(0, 20 * SECOND).await;
        assert_eq!(notes(0).await, 0);
        probe.thinks.store(true, Relaxed);
        cluster.start(1).unwrap();
        for second in 0..50 {
            let started_at = world.now();
            assert_eq!(notes(0).await, 0, "the donor has not sent its snapshot yet");
            let took = world.now() - started_at;
            assert!(took < SECOND, "after {second} s a turn has waited for {took:?}");
            world.sleep(SECOND).await;
        }
        world.sleep(30 * SECOND).await;
        assert_eq!([notes(0).await, notes(1).await], [50; 2]);
    });
}

/// Two nodes return with events that exist only on their disks. One of them is busy in a long turn, so its
/// snapshot arrives later.
#[test]
fn a_merged_state_survives_a_crash_while_another_returned_member_is_busy() {
    with_world(1, async |world| {
        let (cluster, probe) = diaries(world, 3);
        let worker = worker(world).await;
        let node = |node| cluster.handle(node);
        let notes = async || node(0).with(|diary, _| diary.notes.clone()).await.unwrap();
        cluster.start_together(0..3, 5 * SECOND).await;
        node(0).stop().await.unwrap();
        for (writer, lines) in [(1, 0..50), (2, 50..60)] {
            note(&node(writer), lines).await;
            node(writer).stop().await.unwrap();
        }
        let later = later_worker(world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start_and_wait(0, 20 * SECOND).await;
        assert_eq!(notes().await, BTreeSet::new());
        for (returned, thinks) in [(2, true), (1, false)] {
            probe.thinks.store(thinks, Relaxed);
            cluster.start_and_wait(returned, 3 * SECOND).await;
        }
        world.sleep(30 * SECOND).await;
        later.emit(Noted(100)).await.unwrap();
        world.sleep(SECOND).await;
        let all = (0..50).chain([100]).collect();
        assert_eq!(notes().await, all, "one donor has sent its snapshot");
        (0..3).for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).unwrap());
        cluster.start_and_wait(0, 20 * SECOND).await;
        assert_eq!(notes().await, all);
    });
}

/// The emitter itself never returns.
#[test]
fn restart_closes_a_gap_once_a_member_with_the_events_has_returned() {
    with_world(1, async |world| {
        let (cluster, _) = diaries(world, 3);
        let worker = worker(world).await;
        let node = |node| cluster.handle(node);
        let notes = async |other| node(other).with(|diary, _| diary.notes.len()).await.unwrap();
        cluster.start_together(0..3, 5 * SECOND).await;
        node(0).stop().await.unwrap();
        note(&node(1), 0..50).await;
        world.sleep(SECOND).await;
        node(1).stop().await.unwrap();
        node(2).stop().await.unwrap();
        let _later = later_worker(world, &worker).await;
        worker.stop().await.unwrap();
        cluster.start_and_wait(0, 20 * SECOND).await;
        assert_eq!(notes(0).await, 0);
        cluster.start_and_wait(2, 5 * SECOND).await;
        node(0).stop().await.unwrap();
        cluster.start_and_wait(0, 5 * SECOND).await;
        assert_eq!([notes(0).await, notes(2).await], [50; 2]);
    });
}
