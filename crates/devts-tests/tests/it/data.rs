//! Nodes that keep their state on disk, in virtual time.

use crate::restarts::worker;
use devts::sim::{Fault, Faults, MachineId, Run, Sim, SimCluster, World};
use devts::{Bytes, Context, EmitError, Event, Node, NodeHandle, NodeId, Result, StopError, TurnError};
use futures_util::future::join3;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("ledger.booked")]
pub(crate) struct Booked(pub(crate) u64);

#[derive(Serialize, Deserialize, Event)]
#[event("ledger.book", reply = bool)]
pub(crate) struct Book(pub(crate) u64);

/// Emits, and then waits for another node.
#[derive(Serialize, Deserialize, Event)]
#[event("ledger.copy", reply = bool)]
struct Copy(u64, NodeId);

/// A line with a scan of its receipt.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("ledger.scanned")]
pub(crate) struct Scanned(pub(crate) u64, pub(crate) Bytes);

#[derive(Default)]
pub(crate) struct Ledger(pub(crate) BTreeSet<u64>);

#[devts::node("ledger")]
impl Node for Ledger {
    #[on]
    fn book(&mut self, Book(line): Book, cx: &mut Context<Self>) -> Result<bool> {
        cx.emit(Booked(line))?;
        Ok(self.0.insert(line))
    }
    #[on]
    async fn copy(&mut self, Copy(line, to): Copy, cx: &mut Context<Self>) -> Result<bool> {
        cx.emit(Booked(line))?;
        self.0.insert(line);
        Ok(cx.request(to, Book(line + 1)).await?)
    }
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.0.insert(line);
    }
    #[on]
    fn scanned(&mut self, Scanned(line, _): Scanned) {
        self.0.insert(line);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, lines: BTreeSet<u64>) {
        self.0 = lines;
    }
    #[merge]
    fn merge(&mut self, lines: BTreeSet<u64>) {
        self.0.extend(lines);
    }
}

impl Ledger {
    /// Books a line with so many scans of this length.
    fn scan(&mut self, line: u64, (scans, len): (u32, usize), cx: &mut Context<Self>) -> Result {
        for _ in 0..scans {
            cx.emit(Scanned(line, vec![7; len].into()))?;
        }
        self.0.insert(line);
        Ok(())
    }
}

/// More events in one turn than a frame between nodes holds, and an event that is longer than one.
const SCANS: [(u32, usize); 2] = [(1000, 100), (1, 70_000)];

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_node_alone_has_its_state_after_a_power_loss() {
    for seed in crate::common::seeds() {
        let world = World::new(seed);
        let cluster = SimCluster::new(&world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
        let ended = world.block_on(async {
            let mut lines = BTreeSet::new();
            for line in 0..10 {
                cluster.start(0).unwrap();
                world.sleep(SECOND).await;
                let node = cluster.node(0).expect("it has started");
                assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), lines, "seed {seed}");
                node.request(node.id(), Book(line)).await.unwrap();
                lines.insert(line);
                if line % 3 == 0 {
                    node.with(move |ledger, _| ledger.0.insert(1000 + line)).await.unwrap(); // without an event
                    lines.insert(1000 + line);
                    world.sleep(2 * SECOND).await;
                }
                cluster.apply(&Fault::power_off(MachineId(0))).unwrap();
            }
        });
        ended.unwrap();
    }
}

fn ledger(sim: &mut Sim<Ledger>) {
    let acknowledged = Arc::new(Mutex::new(BTreeSet::new()));
    let run = sim.joining(3, |place| devts::join(place.seeds(), Ledger::default()).expect(3).data("ledger"));
    let ledgers = sim.observe(|ledger: &Ledger| ledger.0.clone());
    sim.faults(Faults::all());
    let known = acknowledged.clone();
    sim.workload(async move |run: Run<Ledger>| {
        let mut line = 0;
        while !run.is_over() {
            line += 1;
            if let Some(node) = run.pick() {
                let scans = SCANS.get(run.below(10) as usize).copied();
                let booked = node.with(move |ledger, cx| match scans {
                    Some(scans) => ledger.scan(line, scans, cx),
                    None => {
                        cx.emit(Booked(line))?;
                        ledger.0.insert(line);
                        Ok(())
                    }
                });
                if let Ok(Ok(())) = booked.await {
                    known.lock().unwrap().insert(line);
                }
            }
            run.sleep(Duration::from_millis(run.below(300))).await;
        }
        Ok(())
    });
    let _ = run;
    sim.eventually("all have what was acknowledged", 5 * SECOND, move || {
        let acknowledged = acknowledged.lock().unwrap().clone();
        for (node, ledger) in ledgers.values() {
            let missing: Vec<_> = acknowledged.difference(&ledger).collect();
            if !missing.is_empty() {
                return Err(format!("n{} lacks {missing:?}", node + 1));
            }
        }
        ledgers.all_equal()
    });
}

#[test]
fn what_was_acknowledged_survives_power_losses_of_all() {
    devts::sim::seeds(5).check(ledger);
}

#[test]
fn what_a_killed_node_had_emitted_alone_reaches_the_others() {
    for scans in SCANS {
        let world = World::new(1);
        let cluster =
            SimCluster::new(&world, 2, |place| devts::join(place.seeds(), Ledger::default()).data("ledger"));
        let ended = world.block_on(async {
            (0..2).for_each(|node| cluster.start(node).unwrap());
            world.sleep(5 * SECOND).await;
            cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
            let node = cluster.node(0).expect("it has started");
            for (line, scans) in [(1, scans), (2, (1, 1))] {
                node.with(move |ledger, cx| ledger.scan(line, scans, cx)).await.unwrap().unwrap();
            }
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
            cluster.heal();
            cluster.start(0).unwrap();
            world.sleep(10 * SECOND).await;
            let other = cluster.node(1).expect("it runs");
            assert_eq!(other.with(|ledger, _| ledger.0.clone()).await.unwrap(), [1, 2].into(), "{scans:?}");
        });
        ended.unwrap();
    }
}

/// The state contains the first of them, and the log has the others after it.
#[test]
fn events_of_others_around_a_stored_state_survive_a_crash() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 1, |_| devts::join("worker:4000", Ledger::default()).data("ledger"));
    let ended = world.block_on(async {
        let worker = worker(&world).await;
        cluster.start(0).unwrap();
        world.sleep(10 * SECOND).await;
        for line in 0..5 {
            worker.emit(Booked(line)).await.unwrap();
            world.sleep(SECOND).await;
            let node = cluster.node(0).expect("it runs");
            node.with(move |ledger, _| ledger.0.insert(100 + line)).await.unwrap();
            world.sleep(3 * SECOND).await;
        }
        worker.emit(Booked(5)).await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.start(0).unwrap();
        world.sleep(10 * SECOND).await;
        let node = cluster.node(0).expect("it runs");
        let lines = node.with(|ledger, _| ledger.0.clone()).await.unwrap();
        assert_eq!(lines, (0..6).chain(100..105).collect());
    });
    ended.unwrap();
}

#[test]
fn a_turn_may_wait_for_a_node_that_hears_of_its_event() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 2, |place| devts::join(place.seeds(), Ledger::default()).data("ledger"));
    let ended = world.block_on(async {
        (0..2).for_each(|node| cluster.start(node).unwrap());
        world.sleep(5 * SECOND).await;
        let [a, b] = [0, 1].map(|node| cluster.node(node).expect("it has started"));
        assert!(a.request(a.id(), Copy(1, b.id())).await.unwrap());
        assert_eq!(a.with(|ledger, _| ledger.0.len()).await.unwrap(), 2);
    });
    ended.unwrap();
}

/// Books a line at a random node. Returns whether it was acknowledged.
async fn book(cluster: &SimCluster<Ledger>, line: u64) -> bool {
    let running = cluster.running();
    let Some(node) = running.get(line as usize % running.len().max(1)) else { return false };
    node.request(node.id(), Book(line)).await.is_ok()
}

#[test]
fn after_a_power_cut_of_all_each_node_joins_with_everything() {
    for seed in crate::common::seeds() {
        let world = World::new(seed);
        let seeds = ["n1:4000", "n2:4000", "n3:4000"];
        let cluster = SimCluster::new(&world, 3, move |_| {
            devts::join(seeds, Ledger::default()).expect(3).data("ledger")
        });
        let ended = world.block_on(async {
            let mut lines = BTreeSet::new();
            for round in 0..4 {
                // In each order, some seconds apart. In odd rounds one node is missing.
                let order = [0, 1, 2].map(|node| (node + seed as usize + round) % 3);
                for node in &order[..3 - round % 2] {
                    cluster.start(*node).unwrap();
                    world.sleep(Duration::from_millis(700 * (seed % 5))).await;
                }
                let mut checked = BTreeSet::new();
                while checked.len() < 3 - round % 2 {
                    world.sleep(Duration::from_millis(10)).await;
                    for node in (0..3).filter(|node| !checked.contains(node)).collect::<Vec<_>>() {
                        let Some(joined) = cluster.node(node) else { continue };
                        let has = joined.with(|ledger, _| ledger.0.clone()).await.unwrap();
                        let lacks: Vec<_> = lines.difference(&has).collect();
                        assert!(
                            lacks.is_empty(),
                            "seed {seed}, round {round}: n{} lacks {lacks:?}",
                            node + 1
                        );
                        checked.insert(node);
                    }
                }
                for line in round as u64 * 100..round as u64 * 100 + 30 {
                    if book(&cluster, line).await {
                        lines.insert(line);
                    }
                }
                world.sleep(SECOND).await; // the others have written it, too
                let all = (0..3).map(|node| Fault::power_off(MachineId(node)));
                all.for_each(|fault| _ = cluster.apply(&fault));
                world.sleep(SECOND).await;
            }
            assert!(lines.len() > 100);
        });
        ended.unwrap();
    }
}

#[test]
fn a_returned_disk_completes_the_nodes_that_had_given_up_its_events() {
    let mut given_up = 0;
    for pause in 0..20 {
        let world = World::new(pause);
        let seeds = ["n1:4000", "n2:4000", "n3:4000"];
        let cluster = SimCluster::new(&world, 3, move |_| {
            devts::join(seeds, Ledger::default()).expect(3).data("ledger")
        });
        let ended = world.block_on(async {
            let lines = async |node| {
                let node = cluster.node(node).expect("it has started");
                node.with(|ledger: &mut Ledger, _| ledger.0.len()).await.unwrap()
            };
            (0..3).for_each(|node| cluster.start(node).unwrap());
            world.sleep(5 * SECOND).await;
            (0..2).for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).unwrap());
            let last = cluster.node(2).expect("it has started");
            for line in 0..50 {
                last.request(last.id(), Book(line)).await.unwrap();
            }
            // Only the disk of the last node has the lines. It ends while the first one joins it.
            cluster.start(0).unwrap();
            world.sleep(Duration::from_millis(pause)).await;
            cluster.apply(&Fault::kill(MachineId(2))).unwrap();
            cluster.start(1).unwrap();
            world.sleep(20 * SECOND).await;
            given_up += u32::from(cluster.node(0).is_some() && lines(0).await == 0);
            cluster.start(2).unwrap();
            world.sleep(20 * SECOND).await;
            for node in 0..3 {
                assert_eq!(lines(node).await, 50, "n{} after a pause of {pause} ms", node + 1);
            }
        });
        ended.unwrap();
    }
    assert!(given_up > 0);
}

/// Starts the first node.
async fn first(cluster: &SimCluster<Ledger>) -> NodeHandle<Ledger> {
    cluster.start(0).unwrap();
    cluster.world().sleep(SECOND).await;
    cluster.node(0).expect("it has started")
}

#[test]
fn a_failed_sync_stops_the_node_and_acknowledges_nothing() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
    let ended = world.block_on(async {
        let node = first(&cluster).await;
        cluster.machine(0).expect("it is one of the machines").disk().fail_next_sync();
        let booked = node.with(|_, cx| cx.emit(Booked(2)).is_ok());
        let asked = node.request(node.id(), Book(3));
        let (emitted, booked, asked) = join3(node.emit(Booked(1)), booked, asked).await;
        // The disk may have them.
        assert!(matches!(emitted, Err(EmitError::Unacknowledged(_))), "{emitted:?}");
        assert_eq!(booked, Err(TurnError::Unacknowledged));
        assert!(asked.is_err());
        assert!(matches!(node.stopped().await, Err(StopError::Data { .. })));
    });
    ended.unwrap();
}

/// A segment of the log and a state need new files.
#[test]
fn a_process_without_descriptors_keeps_its_events() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
    let ended = world.block_on(async {
        let node = first(&cluster).await;
        let disk = cluster.machine(0).expect("it is one of the machines").disk();
        disk.set_exhausted(true);
        for line in 0..40 {
            node.emit(Scanned(line, vec![7; 1 << 20].into())).include_self().await.unwrap();
        }
        world.sleep(SECOND).await;
        disk.set_exhausted(false);
        node.emit(Scanned(40, vec![].into())).include_self().await.unwrap();
        assert!(disk.used() > 40 << 20, "the state is not stored");
        world.sleep(61 * SECOND).await;
        assert!(disk.used() < 5 << 20, "the state has replaced the log");
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        let node = first(&cluster).await;
        assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), (0..=40).collect());
    });
    ended.unwrap();
}

#[test]
fn a_full_disk_refuses_events_until_there_is_room() {
    for (is_quota, is_late) in [(false, false), (true, false), (false, true)] {
        let world = World::new(1);
        let cluster = SimCluster::new(&world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
        let ended = world.block_on(async {
            let node = first(&cluster).await;
            let disk = cluster.machine(0).expect("it is one of the machines").disk();
            disk.set_quota(is_quota);
            disk.set_late(is_late);
            disk.set_full(true);
            node.emit(Booked(1)).await.expect("there is a reserve for what was accepted");
            world.sleep(SECOND).await;
            assert!(matches!(node.emit(Booked(2)).await, Err(EmitError::StorageFull(_))));
            assert_eq!(node.with(|ledger, _| ledger.0.len()).await.unwrap(), 0, "it still answers");
            disk.set_full(false);
            world.sleep(3 * SECOND).await;
            node.emit(Booked(3)).await.expect("there is room again");
        });
        ended.unwrap();
    }
}

#[test]
fn a_node_starts_on_a_full_disk_with_all_that_it_had() {
    for is_quota in [false, true] {
        let world = World::new(1);
        let cluster = SimCluster::new(&world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
        let ended = world.block_on(async {
            let node = first(&cluster).await;
            node.request(node.id(), Book(0)).await.unwrap();
            let (mut lines, mut refused) = (BTreeSet::from([0]), 0);
            let disk = cluster.machine(0).expect("it is one of the machines").disk();
            disk.set_quota(is_quota);
            disk.set_full(true);
            for line in 1..5 {
                cluster.apply(&Fault::kill(MachineId(0))).unwrap();
                cluster.start(0).unwrap();
                world.sleep(SECOND).await;
                let node = cluster.node(0).expect("it starts from the reserve");
                assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), lines);
                match node.request(node.id(), Book(line)).await {
                    Ok(_) => _ = lines.insert(line),
                    Err(_) => refused += 1,
                }
            }
            assert!(refused > 0, "the reserve is used up");
            disk.set_full(false);
            world.sleep(3 * SECOND).await;
            cluster.node(0).expect("it runs").emit(Booked(6)).await.expect("there is room again");
        });
        ended.unwrap();
    }
}

/// What each format looks like on disk: `tests/data/format-N`. A new one is written with `DEVTS_WRITE=format-N`.
#[test]
fn data_of_every_format_opens_whole() {
    let formats = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
    if let Ok(new) = std::env::var("DEVTS_WRITE") {
        write_format(&formats.join(new));
    }
    let mut opened = 0;
    for format in fs::read_dir(formats).unwrap().map(|entry| entry.unwrap().path()) {
        let world = World::new(1);
        let cluster = SimCluster::new(&world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
        let disk = cluster.machine(0).expect("it is one of the machines").disk();
        for file in fs::read_dir(&format).unwrap().map(|entry| entry.unwrap()) {
            let name = format!("ledger/{}", file.file_name().to_string_lossy());
            disk.open(&name).unwrap().append(&fs::read(file.path()).unwrap()).unwrap();
        }
        let ended = world.block_on(async {
            cluster.start(0).unwrap();
            world.sleep(SECOND).await;
            let node = cluster.node(0).expect("it has started");
            assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), (0..10).collect());
        });
        ended.unwrap();
        opened += 1;
    }
    assert!(opened >= 1);
}

/// Five lines in a checkpoint, and five in the log after it.
fn write_format(directory: &Path) {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
    let ended = world.block_on(async {
        for lines in [0..5, 5..10] {
            cluster.start(0).unwrap();
            world.sleep(SECOND).await;
            let node = cluster.node(0).expect("it has started");
            for line in lines.clone() {
                node.request(node.id(), Book(line)).await.unwrap();
            }
            if lines.start == 0 {
                node.stop().await.unwrap();
            }
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        }
    });
    ended.unwrap();
    let disk = cluster.machine(0).expect("it is one of the machines").disk();
    fs::create_dir_all(directory).unwrap();
    for name in disk.list().iter().filter(|name| name.contains('-')) {
        let file = disk.open(name).unwrap();
        let mut content = vec![0; file.len().unwrap() as usize];
        file.read_exact_at(0, &mut content).unwrap();
        fs::write(directory.join(name.trim_start_matches("ledger/")), content).unwrap();
    }
}
