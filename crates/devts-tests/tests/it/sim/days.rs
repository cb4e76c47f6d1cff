//! Random stories with short days: nodes write, stop, crash, lose their disks and are cut off, for moments or for longer than lives are remembered.

use crate::common::seeds;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Answer, Config, Context, Event, Events, Gap, Handler, Node};
use devts_proto::rng::Rng;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(60);
const NODES: usize = 3;

#[derive(Serialize, Deserialize, Event)]
#[event("days.wrote")]
struct Wrote(u64);

/// Has a line as often as it was applied.
struct Diary<const MERGES: bool> {
    lines: Vec<u64>,
    /// The gaps of all processes.
    gaps: Arc<AtomicU64>,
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
        self.gaps.fetch_add(1, Relaxed);
    }
}

/// How a story has ended.
struct End {
    /// The lines of each node, in ascending order.
    lines: Vec<Vec<u64>>,
    /// The lines that were written on disks that are not lost.
    kept: BTreeSet<u64>,
    gaps: u64,
    steps: Vec<String>,
}

fn story<const MERGES: bool>(seed: u64) -> End {
    let (world, mut dice) = (World::new(seed), Rng::new(seed));
    let (gaps, disks) = (Arc::new(AtomicU64::new(0)), Arc::new(Mutex::new([0; NODES])));
    let (counted, used) = (gaps.clone(), disks.clone());
    let cluster = SimCluster::new(&world, NODES, move |place| {
        let mut config = Config::lan();
        config.engine.forget_after = DAY;
        let disk = format!("disk-{}", used.lock().unwrap()[place.node()]);
        let diary = Diary::<MERGES> { lines: Vec::new(), gaps: counted.clone() };
        devts::join("n1:4000,n2:4000,n3:4000", diary).config(config).data(disk)
    });
    let run = async {
        let (mut written, mut steps) = (<[Vec<u64>; NODES]>::default(), Vec::new());
        cluster.heal();
        world.sleep(20 * SECOND).await;
        for line in 0..20 {
            let node = dice.below(NODES as u64) as usize;
            let (machine, handle) = (MachineId(node), cluster.node(node));
            let step = match (dice.below(10), handle) {
                (0, _) => {
                    cluster.apply(&Fault::isolate(machine, NODES)).unwrap();
                    "is cut off"
                }
                (1, _) => {
                    cluster.apply(&Fault::Heal).unwrap();
                    "heal"
                }
                (2, Some(handle)) => {
                    handle.stop().await.unwrap();
                    "stops"
                }
                (3, Some(_)) => {
                    cluster.apply(&Fault::kill(machine)).unwrap();
                    "is killed"
                }
                (2, None) => {
                    cluster.apply(&Fault::kill(machine)).unwrap();
                    disks.lock().unwrap()[node] += 1;
                    written[node].clear();
                    "loses its disk"
                }
                (_, Some(handle)) => {
                    let wrote = handle.with(move |diary, cx| {
                        diary.lines.push(line);
                        cx.emit(Wrote(line))
                    });
                    wrote.await.unwrap().unwrap();
                    written[node].push(line);
                    "writes"
                }
                (_, None) => {
                    cluster.apply(&Fault::kill(machine)).unwrap();
                    cluster.start(node).unwrap();
                    "starts"
                }
            };
            let pause = [SECOND, 5 * SECOND, 20 * SECOND, DAY * 3 / 2, 3 * DAY][dice.below(5) as usize];
            steps.push(format!("{line}: n{} {step}, {pause:?}", node + 1));
            world.sleep(pause).await;
        }
        cluster.heal();
        world.sleep(10 * DAY).await;
        let mut lines = Vec::new();
        for node in 0..NODES {
            let node = cluster.node(node).expect("it has joined");
            lines.push(node.with(|diary, _| diary.lines.clone()).await.unwrap());
        }
        lines.iter_mut().for_each(|lines| lines.sort_unstable());
        End { lines, kept: written.into_iter().flatten().collect(), gaps: gaps.load(Relaxed), steps }
    };
    world.block_on(run).expect("time goes on")
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let End { lines, kept, gaps, steps } = self;
        write!(f, "the nodes have {lines:?} of {kept:?}, and had {gaps} gaps, after\n{}", steps.join("\n"))
    }
}

impl End {
    fn has_no_line_twice(&self) -> bool {
        self.lines.iter().all(|lines| lines.is_sorted_by(|one, next| one < next))
    }

    fn is_whole(&self) -> bool {
        let first = &self.lines[0];
        self.lines.iter().all(|lines| lines == first) && self.kept.iter().all(|line| first.contains(line))
    }
}

#[test]
fn nodes_that_merge_end_with_all_lines() {
    for seed in seeds() {
        let end = story::<true>(seed);
        assert!(end.has_no_line_twice() && end.is_whole(), "seed {seed}: {end}");
    }
}

#[test]
fn nodes_that_cannot_merge_end_with_all_lines_or_a_gap() {
    for seed in seeds() {
        let end = story::<false>(seed);
        assert!(end.has_no_line_twice() && (end.is_whole() || end.gaps > 0), "seed {seed}: {end}");
    }
}
