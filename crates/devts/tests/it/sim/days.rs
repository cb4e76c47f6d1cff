//! Randomized scenarios in which nodes write, stop, crash, lose their disks and are partitioned. An outage
//! lasts from milliseconds to longer than peers remember an incarnation. A "day" is a shortened
//! `forget_after`.

use crate::common::bookkeeping::SEEDS;
use crate::common::workers::Worker;
use crate::common::{seeds, with_day};
use devts::handlers::{Answer, Events, Gap, Handler};
use devts::sim::{Fault, Machine, MachineId, SimCluster, World};
use devts::{Config, Context, Event, Node, NodeHandle};
use devts_fixtures::SECOND;
use devts_proto::rng::Rng;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(60);
/// The possible delays between two steps, in milliseconds: from 5 ms to three days.
const DELAYS: [u64; 7] = [5, 50, 1_000, 5_000, 20_000, 90_000, 180_000];
const NODES: usize = 3;

#[derive(Serialize, Deserialize, Event)]
#[event("days.wrote")]
struct Wrote(u64);

/// A node that appends a line each time it is applied, so duplicates are visible.
struct Diary<const MERGES: bool> {
    lines: Vec<u64>,
    /// Whether any incarnation of any node has reported a gap.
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

/// For each node, the id of its current disk and the lines that it has written to that disk.
type Disks = [(u64, Vec<u64>); NODES];

/// A scenario with three diaries. Half of the scenarios add a worker of another kind, which keeps the cluster
/// alive and also writes.
struct Scenario<const MERGES: bool> {
    cluster: SimCluster<Diary<MERGES>>,
    worker: Option<NodeHandle<Worker>>,
    rng: Rng,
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

impl<const MERGES: bool> Scenario<MERGES> {
    fn new(world: &World, seed: u64) -> Self {
        let had_gap = Arc::<AtomicBool>::default();
        let disks = Arc::<Mutex<Disks>>::default();
        let flag = had_gap.clone();
        let used = disks.clone();
        let cluster = SimCluster::new(world, NODES, move |place| {
            let disk = format!("disk-{}", used.lock().unwrap()[place.node()].0);
            let diary = Diary { lines: Vec::new(), had_gap: flag.clone() };
            devts::join([&SEEDS[..], &["worker:4000"]].concat(), diary).config(config()).data(disk)
        });
        Scenario { cluster, worker: None, rng: Rng::new(seed), disks, had_gap, steps: Vec::new() }
    }

    /// Applies a random action to a node or the worker, and returns its description.
    async fn step(&mut self, node: usize, line: u64, workers: &Machine) -> &'static str {
        let machine = MachineId(node);
        let (what, faults) = match (self.rng.below(14), self.cluster.node(node), &self.worker) {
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

    /// Runs the scenario and then heals all faults. Returns the sorted lines of each node.
    async fn play(&mut self) -> Vec<Vec<u64>> {
        let world = self.cluster.world().clone();
        let workers = world.machine("worker");
        self.cluster.heal();
        if self.rng.below(2) == 0 {
            self.worker = Some(worker(workers.clone()).await);
        }
        world.sleep(20 * SECOND).await;
        for line in 0..20 {
            let node = self.rng.below(NODES as u64) as usize;
            let step = self.step(node, line, &workers).await;
            let delay = Duration::from_millis(DELAYS[self.rng.below(DELAYS.len() as u64) as usize]);
            self.steps.push(format!("{line}: n{} {step}, {delay:?}", node + 1));
            world.sleep(delay).await;
        }
        self.cluster.heal();
        world.sleep(10 * DAY).await;
        let mut all = Vec::new();
        for node in 0..NODES {
            let node = self.cluster.node(node).expect("the node has joined");
            all.push(node.with(|diary, _| diary.lines.clone()).await.unwrap());
        }
        all.iter_mut().for_each(|lines| lines.sort_unstable());
        all
    }
}

/// Asserts that no node has a duplicate line or has lost a line that it persisted. Each node must also have
/// all lines of its peers, unless the nodes cannot merge and a gap was reported.
fn check<const MERGES: bool>(seed: u64) {
    let world = World::new(seed);
    let mut scenario = Scenario::<MERGES>::new(&world, seed);
    let all = world.block_on(scenario.play()).expect("the simulation finishes");
    let report = format!("seed {seed}: the nodes have {all:?} after\n{}", scenario.steps.join("\n"));
    let broken = scenario.cluster.broken().filter(|_| scenario.worker.is_none()); // the checker ignores the worker
    assert_eq!(broken, None, "{report}");
    let written = scenario.disks.lock().unwrap().clone().map(|(_, lines)| lines);
    for (node, lines) in all.iter().enumerate() {
        let has = |others: &Vec<u64>| others.iter().all(|line| lines.contains(line));
        let may_be_incomplete = !MERGES && scenario.had_gap.load(Relaxed);
        assert!(lines.is_sorted_by(|one, next| one < next), "n{} has a line twice, {report}", node + 1);
        assert!(has(&written[node]), "n{} has lost a line, {report}", node + 1);
        assert!(may_be_incomplete || all.iter().all(has), "n{} is missing a line, {report}", node + 1);
    }
}

#[test]
#[ignore = "slow"]
fn nodes_with_merge_converge_on_all_lines() {
    seeds().for_each(check::<true>);
}

#[test]
#[ignore = "slow"]
fn nodes_without_merge_converge_or_report_a_gap() {
    seeds().for_each(check::<false>);
}
