//! Random stories with short days: nodes write, stop, crash, lose their disks and are cut off, for moments or for longer than lives are remembered.

use crate::common::{seeds, with_day};
use crate::restarts::{SEEDS, Worker};
use devts::sim::{Fault, Machine, MachineId, SimCluster, World};
use devts::{Answer, Config, Context, Event, Events, Gap, Handler, Node, NodeHandle};
use devts_proto::rng::Rng;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(60);
/// The times between two steps: 5 ms to three days.
const PAUSES: [u64; 7] = [5, 50, 1_000, 5_000, 20_000, 90_000, 180_000];
const NODES: usize = 3;

#[derive(Serialize, Deserialize, Event)]
#[event("days.wrote")]
struct Wrote(u64);

/// Has a line as often as it was applied.
struct Diary<const MERGES: bool> {
    lines: Vec<u64>,
    /// Whether any process has had a gap.
    had_gap: Arc<AtomicBool>,
}

impl<const MERGES: bool> Handler<Wrote> for Diary<MERGES> {
    async fn handle(&mut self, Wrote(line): Wrote, _: &mut Context<Self>) -> devts::Result<Answer<()>> {
        self.lines.push(line);
        Ok(().into())
    }
}

impl<const MERGES: bool> Node for Diary<MERGES> {
    fn kind() -> &'static str {
        "diary"
    }

    fn events(on: &mut Events<Self>) {
        on.event::<Wrote>();
        on.snapshot(|diary| Ok(diary.lines.clone()));
        on.restore(|diary, lines: Vec<u64>| {
            diary.lines = lines;
            Ok(())
        });
        if MERGES {
            on.merge(|diary, mut lines: Vec<u64>| {
                lines.retain(|line| !diary.lines.contains(line));
                diary.lines.extend(lines);
                Ok(())
            });
        }
    }

    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {
        self.had_gap.store(true, Relaxed);
    }
}

/// The number of the disk of each node, and the lines that the node has written there.
type Disks = [(u64, Vec<u64>); NODES];

/// Three diaries. In half of the stories a worker of another kind runs beside them, which keeps the cluster up and writes too.
struct Story<const MERGES: bool> {
    cluster: SimCluster<Diary<MERGES>>,
    worker: Option<NodeHandle<Worker>>,
    dice: Rng,
    disks: Arc<Mutex<Disks>>,
    had_gap: Arc<AtomicBool>,
    steps: Vec<String>,
}

fn config() -> Config {
    with_day(DAY)
}

async fn worker(machine: Machine) -> NodeHandle<Worker> {
    let address = format!("{}:4000", machine.ip());
    devts::join(SEEDS, Worker).config(config()).runtime(machine).bind(address).await.unwrap()
}

impl<const MERGES: bool> Story<MERGES> {
    fn new(world: &World, seed: u64) -> Self {
        let (had_gap, disks) = (Arc::<AtomicBool>::default(), Arc::<Mutex<Disks>>::default());
        let (flag, used) = (had_gap.clone(), disks.clone());
        let cluster = SimCluster::new(world, NODES, move |place| {
            let disk = format!("disk-{}", used.lock().unwrap()[place.node()].0);
            let diary = Diary { lines: Vec::new(), had_gap: flag.clone() };
            devts::join([&SEEDS[..], &["worker:4000"]].concat(), diary).config(config()).data(disk)
        });
        Story { cluster, worker: None, dice: Rng::new(seed), disks, had_gap, steps: Vec::new() }
    }

    /// Does something with a node or the worker, and says what.
    async fn step(&mut self, node: usize, line: u64, workers: &Machine) -> &'static str {
        let machine = MachineId(node);
        let (what, faults) = match (self.dice.below(14), self.cluster.node(node), &self.worker) {
            (0, ..) => ("is cut off", vec![Fault::isolate(machine, NODES + 1)]),
            (1, ..) => ("and all others are connected", vec![Fault::Heal]),
            (2, _, Some(worker)) => {
                worker.emit(Wrote(line)).await.unwrap();
                ("waits, and the worker writes", vec![])
            }
            (3, _, Some(old)) => {
                old.stop().await.unwrap();
                self.worker = Some(worker(workers.clone()).await);
                ("waits, and the worker restarts", vec![])
            }
            (4, Some(running), _) => {
                running.stop().await.unwrap();
                ("stops", vec![])
            }
            (4, None, _) => {
                self.disks.lock().unwrap()[node] = (1 + line, Vec::new());
                ("loses its disk", vec![Fault::kill(machine)])
            }
            (5, Some(_), _) => ("is killed", vec![Fault::kill(machine)]),
            (6, Some(_), _) => ("is paused", vec![Fault::pause(machine, 4 * DAY)]),
            (7, None, _) => {
                self.cluster.heal();
                ("and all others start, and are connected", vec![])
            }
            (_, None, _) => ("starts", vec![Fault::kill(machine), Fault::start(machine)]),
            (_, Some(running), _) => {
                let wrote = running.with(move |diary, cx| {
                    diary.lines.push(line);
                    cx.emit(Wrote(line))
                });
                wrote.await.unwrap().unwrap();
                self.disks.lock().unwrap()[node].1.push(line);
                ("writes", vec![])
            }
        };
        faults.iter().for_each(|fault| self.cluster.apply(fault).expect("its machines exist"));
        what
    }

    /// Plays the story, and ends all faults. Returns the lines of each node in ascending order.
    async fn play(&mut self) -> Vec<Vec<u64>> {
        let world = self.cluster.world().clone();
        let workers = world.machine("worker");
        self.cluster.heal();
        if self.dice.below(2) == 0 {
            self.worker = Some(worker(workers.clone()).await);
        }
        world.sleep(20 * SECOND).await;
        for line in 0..20 {
            let node = self.dice.below(NODES as u64) as usize;
            let step = self.step(node, line, &workers).await;
            let pause = Duration::from_millis(PAUSES[self.dice.below(PAUSES.len() as u64) as usize]);
            self.steps.push(format!("{line}: n{} {step}, {pause:?}", node + 1));
            world.sleep(pause).await;
        }
        self.cluster.heal();
        world.sleep(10 * DAY).await;
        let mut all = Vec::new();
        for node in 0..NODES {
            let node = self.cluster.node(node).expect("it has joined");
            all.push(node.with(|diary, _| diary.lines.clone()).await.unwrap());
        }
        all.iter_mut().for_each(|lines| lines.sort_unstable());
        all
    }
}

/// No node has a line twice, or has lost one that it has written on its disk. Each has those of the others too, unless they cannot merge and had a gap.
fn check<const MERGES: bool>(seed: u64) {
    let world = World::new(seed);
    let mut story = Story::<MERGES>::new(&world, seed);
    let all = world.block_on(story.play()).expect("time goes on");
    let report = format!("seed {seed}: the nodes have {all:?} after\n{}", story.steps.join("\n"));
    let broken = story.cluster.broken().filter(|_| story.worker.is_none()); // its checks do not know the worker
    assert_eq!(broken, None, "{report}");
    let written = story.disks.lock().unwrap().clone().map(|(_, lines)| lines);
    for (node, lines) in all.iter().enumerate() {
        let has = |others: &Vec<u64>| others.iter().all(|line| lines.contains(line));
        let may_lack = !MERGES && story.had_gap.load(Relaxed);
        assert!(lines.is_sorted_by(|one, next| one < next), "n{} has a line twice, {report}", node + 1);
        assert!(has(&written[node]), "n{} has lost a line, {report}", node + 1);
        assert!(may_lack || all.iter().all(has), "n{} lacks a line, {report}", node + 1);
    }
}

#[test]
fn nodes_that_merge_end_with_all_lines() {
    seeds().for_each(check::<true>);
}

#[test]
fn nodes_that_cannot_merge_end_with_all_lines_or_a_gap() {
    seeds().for_each(check::<false>);
}
