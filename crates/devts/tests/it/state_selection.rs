//! Tests which state a node continues with after an absence, and which missed events it still receives. Runs
//! in virtual time with a shortened `forget_after`.

use crate::common::bookkeeping::{Booked, SEEDS, Scanned};
use crate::common::with_day;
use crate::common::workers::{next_worker, worker, worker_with};
use devts::handlers::Gap;
use devts::sim::{Fault, MachineId, SimCluster};
use devts::{Config, Context, Node, NodeHandle};
use devts_fixtures::{Operate, SECOND, with_world};

/// Records every event in a list, so duplicates are visible. It has no `merge` hook.
#[derive(Default)]
struct Notes {
    lines: Vec<u64>,
    missed: u64,
}

#[devts::node("notes")]
impl Node for Notes {
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.lines.push(line);
    }
    #[on]
    fn scanned(&mut self, Scanned(line, _): Scanned) {
        self.lines.push(line);
    }
    #[snapshot]
    fn snapshot(&self) -> Vec<u64> {
        self.lines.clone()
    }
    #[restore]
    fn restore(&mut self, lines: Vec<u64>) {
        self.lines = lines;
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

/// A node without snapshots, so it cannot recover missed events by state transfer.
#[derive(Default)]
struct Reader {
    lines: Vec<u64>,
    missed: u64,
}

#[devts::node("reader")]
impl Node for Reader {
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.lines.push(line);
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

/// Returns a config in which an incarnation is forgotten 20 s after it stops.
fn config() -> Config {
    with_day(10 * SECOND)
}

async fn start(cluster: &SimCluster<Notes>, node: usize) -> NodeHandle<Notes> {
    cluster.joined_after(node, 5 * SECOND).await
}

async fn stop(cluster: &SimCluster<Notes>, node: usize) {
    cluster.handle(node).stop().await.unwrap();
}

async fn book(node: &NodeHandle<Notes>, lines: std::ops::Range<u64>) {
    for line in lines {
        node.emit(Booked(line)).include_self().await.unwrap();
    }
}

/// Returns the sorted lines of a node, and the number of events that were reported to it as gaps.
async fn seen(node: &NodeHandle<Notes>) -> (Vec<u64>, u64) {
    let (mut lines, missed) = node.with(|notes, _| (notes.lines.clone(), notes.missed)).await.unwrap();
    lines.sort_unstable();
    (lines, missed)
}

/// The origins of the node's events are forgotten before it stops, and the origins of the newer events are
/// forgotten before it returns.
#[test]
fn returning_node_gets_the_new_state_after_all_origins_were_forgotten() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |place| {
            devts::join(place.seeds(), Notes::default()).config(config()).data("notes")
        });
        for node in 0..3 {
            start(&cluster, node).await;
        }
        for lines in [0..1, 1..2] {
            book(&cluster.handle(0), lines.clone()).await;
            for node in 0..2 {
                stop(&cluster, node).await;
                start(&cluster, node).await;
            }
            world.sleep(120 * SECOND).await;
            if lines.start == 0 {
                stop(&cluster, 2).await;
            }
        }
        assert_eq!(seen(&start(&cluster, 2).await).await, (vec![0, 1], 0));
    });
}

/// The origin of the missed event is forgotten, while the origin of the event that the node has is still
/// running.
#[test]
fn returning_node_gets_the_new_state_while_its_known_origins_still_run() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |place| {
            devts::join(place.seeds(), Notes::default()).config(config()).data("notes")
        });
        for node in 0..3 {
            start(&cluster, node).await;
        }
        book(&cluster.handle(0), 0..1).await;
        world.sleep(SECOND).await;
        stop(&cluster, 2).await;
        book(&cluster.handle(1), 1..2).await;
        stop(&cluster, 1).await;
        start(&cluster, 1).await;
        world.sleep(120 * SECOND).await;
        assert_eq!(seen(&start(&cluster, 2).await).await, (vec![0, 1], 0));
    });
}

/// All members that saw the origin stop have left since. The remaining member only learned of the origin from
/// them.
#[test]
fn partitioned_node_gets_events_of_an_origin_that_no_current_member_met() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 5, |_| devts::join(SEEDS, Notes::default()));
        for node in 0..3 {
            start(&cluster, node).await;
        }
        let cut_off = cluster.handle(0);
        cluster.apply(&Fault::partition(MachineId(0), [1, 2, 3, 4].map(MachineId))).unwrap();
        world.sleep(10 * SECOND).await;
        book(&start(&cluster, 3).await, 0..1).await;
        world.sleep(SECOND).await;
        stop(&cluster, 3).await;
        let last = start(&cluster, 4).await;
        stop(&cluster, 1).await;
        stop(&cluster, 2).await;
        cluster.apply(&Fault::Heal).unwrap();
        world.sleep(120 * SECOND).await;
        assert_eq!([seen(&cut_off).await, seen(&last).await], [(vec![0], 0), (vec![0], 0)]);
    });
}

/// The origin has either expired (1.5 times `forget_after`) or been forgotten. A paused node may not even
/// notice its absence.
#[test]
fn running_node_gets_the_new_state_after_a_long_partition_or_pause() {
    for (away, is_paused) in [(15, false), (120, false), (15, true), (120, true)] {
        with_world(1, async |world| {
            let cluster =
                SimCluster::new(world, 3, |_| devts::join(SEEDS, Notes::default()).config(config()));
            let [first, emitter, last] =
                [start(&cluster, 0).await, start(&cluster, 1).await, start(&cluster, 2).await];
            let fault = match is_paused {
                true => Fault::pause(MachineId(2), (5 + away) * SECOND),
                false => Fault::isolate(MachineId(2), 3),
            };
            cluster.apply(&fault).unwrap();
            world.sleep(5 * SECOND).await;
            book(&emitter, 0..1).await;
            stop(&cluster, 1).await;
            world.sleep(away * SECOND).await;
            cluster.heal();
            world.sleep(120 * SECOND).await;
            let all = (vec![0], 0);
            assert_eq!([seen(&first).await, seen(&last).await], [all.clone(), all], "{away} s, {is_paused}");
        });
    }
}

/// The origin was forgotten before the node with the state stopped, so only that node's disk still mentions
/// it.
#[test]
fn founder_with_empty_disk_gets_a_state_whose_origins_were_forgotten() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |_| {
            devts::join(&SEEDS[..2], Notes::default()).config(config()).data("notes")
        });
        book(&start(&cluster, 0).await, 0..5).await;
        stop(&cluster, 0).await;
        start(&cluster, 0).await;
        world.sleep(120 * SECOND).await;
        stop(&cluster, 0).await;
        let founder = start(&cluster, 1).await;
        let first = start(&cluster, 0).await;
        world.sleep(60 * SECOND).await;
        let all = ((0..5).collect(), 0);
        assert_eq!([seen(&first).await, seen(&founder).await], [all.clone(), all]);
    });
}

/// Each node has events from incarnations that the other node has never heard of.
#[test]
fn long_diverged_nodes_without_merge_keep_their_states_and_report_gaps() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |_| {
            let config = with_day(100 * SECOND);
            devts::join(&SEEDS[..2], Notes::default()).config(config).data("notes")
        });
        for node in 0..2 {
            start(&cluster, node).await;
        }
        cluster.apply(&Fault::isolate(MachineId(0), 2)).unwrap();
        for (line, node) in (0..).zip([0, 1, 1, 1, 1]) {
            book(&cluster.handle(node), line..line + 1).await;
            stop(&cluster, node).await;
            start(&cluster, node).await;
            world.sleep(30 * SECOND).await;
        }
        world.sleep(300 * SECOND).await;
        cluster.heal();
        world.sleep(300 * SECOND).await;
        let [first, second] = [0, 1].map(|node| cluster.handle(node));
        assert_eq!([seen(&first).await, seen(&second).await], [(vec![0], 4), (vec![1, 2, 3, 4], 1)]);
    });
}

/// The members reported the node's event as a gap and have since forgotten its origin. Nodes that start later
/// do not learn of that gap.
#[test]
fn returning_node_keeps_events_that_the_members_are_missing() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |_| {
            devts::join("worker:4000", Notes::default()).config(config()).data("notes").bootstrap(true)
        });
        let worker = worker_with(world, config()).await;
        book(&start(&cluster, 0).await, 0..1).await;
        stop(&cluster, 0).await;
        assert_eq!(seen(&start(&cluster, 1).await).await, (vec![], 1));
        worker.emit(Booked(1)).await.unwrap();
        world.sleep(120 * SECOND).await;
        stop(&cluster, 1).await;
        assert_eq!(seen(&start(&cluster, 1).await).await, (vec![1], 0));
        assert_eq!(seen(&start(&cluster, 2).await).await, (vec![1], 0));
        stop(&cluster, 1).await;
        assert_eq!(seen(&start(&cluster, 0).await).await, (vec![0], 1));
    });
}

/// Events that were emitted before a node joined are never reported as a gap, regardless of their age.
#[test]
fn stateless_node_gets_a_gap_after_a_long_partition() {
    with_world(1, async |world| {
        let cluster =
            SimCluster::new(world, 2, |_| devts::join(&SEEDS[..2], Notes::default()).config(config()));
        let reader = async |name| {
            let machine = world.machine(name);
            let address = format!("{}:4000", machine.ip());
            devts::join(&SEEDS[..2], Reader::default())
                .config(config())
                .runtime(machine)
                .bind(address)
                .await
                .unwrap()
        };
        let [_, emitter] = [start(&cluster, 0).await, start(&cluster, 1).await];
        let early = reader("early").await;
        book(&emitter, 0..2).await;
        world.sleep(SECOND).await;
        cluster.apply(&Fault::isolate(MachineId(2), 3)).unwrap();
        world.sleep(5 * SECOND).await;
        book(&emitter, 2..5).await;
        stop(&cluster, 1).await;
        world.sleep(120 * SECOND).await;
        cluster.heal();
        let late = reader("late").await;
        world.sleep(120 * SECOND).await;
        for (reader, expected) in [(early, (vec![0, 1], 3)), (late, (vec![], 0))] {
            assert_eq!(
                reader.with(|reader, _| (reader.lines.clone(), reader.missed)).await.unwrap(),
                expected
            );
        }
    });
}

/// The writer emits its last events while it is partitioned from the reader, which is stateless and cannot
/// use a snapshot.
#[test]
fn unsent_events_are_delivered_after_restart_from_stop_or_crash() {
    for stops in [false, true] {
        with_world(1, async |world| {
            let cluster =
                SimCluster::new(world, 1, |_| devts::join("reader:4000", Notes::default()).data("notes"));
            let machine = world.machine("reader");
            let address = format!("{}:4000", machine.ip());
            let reader = devts::join((), Reader::default()).runtime(machine).bind(address).await.unwrap();
            let writer = start(&cluster, 0).await;
            book(&writer, 0..5).await;
            world.sleep(SECOND).await;
            cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
            world.sleep(10 * SECOND).await;
            book(&writer, 5..10).await;
            match stops {
                true => stop(&cluster, 0).await,
                false => cluster.apply(&Fault::kill(MachineId(0))).unwrap(),
            }
            cluster.apply(&Fault::Heal).unwrap();
            book(&start(&cluster, 0).await, 10..11).await;
            world.sleep(30 * SECOND).await;
            let lines = reader.with(|reader, _| reader.lines.clone()).await.unwrap();
            assert_eq!(lines, (0..11).collect::<Vec<_>>(), "stops: {stops}");
        });
    }
}

/// The founder's disk is either empty or outdated. The other node returns either immediately or after it was
/// forgotten.
#[test]
fn a_founder_gets_the_newer_state_of_a_node_that_returns() {
    for (is_new, days) in [(false, false), (false, true), (true, false), (true, true)] {
        with_world(1, async |world| {
            let cluster = SimCluster::new(world, 2, move |place| {
                let disk = if is_new && (place.node(), place.start()) == (1, 2) { "new" } else { "notes" };
                devts::join(&SEEDS[..2], Notes::default()).config(config()).data(disk)
            });
            let [first, _] = [start(&cluster, 0).await, start(&cluster, 1).await];
            book(&first, 0..5).await;
            world.sleep(SECOND).await;
            stop(&cluster, 1).await;
            book(&first, 5..10).await;
            stop(&cluster, 0).await;
            let founder = start(&cluster, 1).await;
            world.sleep(if days { 120 * SECOND } else { SECOND }).await;
            let first = start(&cluster, 0).await;
            world.sleep(60 * SECOND).await;
            let all = ((0..10).collect(), 0);
            assert_eq!([seen(&first).await, seen(&founder).await], [all.clone(), all], "{is_new}, {days}");
        });
    }
}

/// The node is the only one of its kind. While it is down, two workers emit more than the event history
/// normally holds, and one of them joins only after the node went down.
#[test]
fn persistent_node_gets_missed_events_after_stop_or_crash() {
    for stops in [false, true] {
        with_world(1, async |world| {
            let cluster =
                SimCluster::new(world, 1, |_| devts::join("worker:4000", Notes::default()).data("notes"));
            let worker = worker(world).await;
            start(&cluster, 0).await;
            match stops {
                true => stop(&cluster, 0).await,
                false => cluster.apply(&Fault::kill(MachineId(0))).unwrap(),
            }
            world.sleep(10 * SECOND).await;
            let later = next_worker(world, "later", &worker).await;
            for line in 0..60 {
                let worker = if line < 30 { &worker } else { &later };
                worker.emit(Scanned(line, vec![7; 100_000].into())).await.unwrap();
                world.sleep(SECOND / 10).await;
            }
            world.sleep(60 * SECOND).await;
            start(&cluster, 0).await;
            world.sleep(30 * SECOND).await;
            let node = cluster.handle(0);
            assert_eq!(seen(&node).await, ((0..60).collect(), 0), "stops: {stops}");
        });
    }
}
