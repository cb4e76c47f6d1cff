//! Tests nodes that persist their state with `.data(..)`. Runs in virtual time.

use crate::common::bookkeeping::{Book, Booked, Copy, Ledger, Scanned};
use crate::common::workers::worker;
use devts::errors::{EmitError, StopError, TurnError};
use devts::sim::{Fault, Faults, MachineId, Run, Sim, SimCluster, World};
use devts::{Context, NodeHandle, Result};
use devts_fixtures::disks::image_of;
use devts_fixtures::{Operate, SECOND, with_world};
use futures_util::future::join3;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

impl Ledger {
    /// Books a line by emitting `scans` events of `len` bytes each.
    fn scan(&mut self, line: u64, (scans, len): (u32, usize), cx: &mut Context<Self>) -> Result {
        for _ in 0..scans {
            cx.emit(Scanned(line, vec![7; len].into()))?;
        }
        self.0.insert(line);
        Ok(())
    }
}

/// Two ways to exceed a wire frame: many small events in one turn, and a single large event.
const SCANS: [(u32, usize); 2] = [(1000, 100), (1, 70_000)];

#[test]
fn single_node_recovers_its_state_after_a_power_loss() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let cluster = SimCluster::new(world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
            let mut lines = BTreeSet::new();
            for line in 0..10 {
                let node = cluster.joined_after(0, SECOND).await;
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
    sim.eventually("all nodes have all acknowledged writes", 5 * SECOND, move || {
        let acknowledged = acknowledged.lock().unwrap().clone();
        for (node, ledger) in ledgers.values() {
            let missing: Vec<_> = acknowledged.difference(&ledger).collect();
            if !missing.is_empty() {
                return Err(format!("n{} is missing {missing:?}", node + 1));
            }
        }
        ledgers.all_equal()
    });
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_power_loss_of_all_nodes() {
    devts::sim::seeds(5).check(ledger);
}

#[test]
fn events_persisted_but_unsent_before_a_crash_reach_peers_after_restart() {
    for scans in SCANS {
        with_world(1, async |world| {
            let cluster = SimCluster::new(world, 2, |place| {
                devts::join(place.seeds(), Ledger::default()).data("ledger")
            });
            cluster.start_together(0..2, 5 * SECOND).await;
            cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
            let node = cluster.handle(0);
            for (line, scans) in [(1, scans), (2, (1, 1))] {
                node.with(move |ledger, cx| ledger.scan(line, scans, cx)).await.unwrap().unwrap();
            }
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
            cluster.heal();
            cluster.start_and_wait(0, 10 * SECOND).await;
            let other = cluster.handle(1);
            assert_eq!(other.with(|ledger, _| ledger.0.clone()).await.unwrap(), [1, 2].into(), "{scans:?}");
        });
    }
}

/// The checkpoint contains the earlier events, and the log has the later ones.
#[test]
fn received_events_before_and_after_a_checkpoint_survive_a_crash() {
    with_world(1, async |world| {
        let cluster =
            SimCluster::new(world, 1, |_| devts::join("worker:4000", Ledger::default()).data("ledger"));
        let worker = worker(world).await;
        cluster.start_and_wait(0, 10 * SECOND).await;
        for line in 0..5 {
            worker.emit(Booked(line)).await.unwrap();
            world.sleep(SECOND).await;
            let node = cluster.handle(0);
            node.with(move |ledger, _| ledger.0.insert(100 + line)).await.unwrap();
            world.sleep(3 * SECOND).await;
        }
        worker.emit(Booked(5)).await.unwrap();
        world.sleep(SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        let node = cluster.joined_after(0, 10 * SECOND).await;
        let lines = node.with(|ledger, _| ledger.0.clone()).await.unwrap();
        assert_eq!(lines, (0..6).chain(100..105).collect());
    });
}

#[test]
fn turn_can_await_a_request_after_emitting_a_persisted_event() {
    with_world(1, async |world| {
        let cluster =
            SimCluster::new(world, 2, |place| devts::join(place.seeds(), Ledger::default()).data("ledger"));
        cluster.start_together(0..2, 5 * SECOND).await;
        let [a, b] = [0, 1].map(|node| cluster.handle(node));
        assert!(a.request(a.id(), Copy(1, b.id())).await.unwrap());
        assert_eq!(a.with(|ledger, _| ledger.0.len()).await.unwrap(), 2);
    });
}

/// Books a line on one of the running nodes. Returns whether the write was acknowledged.
async fn book(cluster: &SimCluster<Ledger>, line: u64) -> bool {
    let running = cluster.running();
    let Some(node) = running.get(line as usize % running.len().max(1)) else { return false };
    node.request(node.id(), Book(line)).await.is_ok()
}

#[test]
fn every_node_recovers_all_writes_after_a_cluster_wide_power_loss() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let seeds = ["n1:4000", "n2:4000", "n3:4000"];
            let cluster = SimCluster::new(world, 3, move |_| {
                devts::join(seeds, Ledger::default()).expect(3).data("ledger")
            });
            let mut lines = BTreeSet::new();
            for round in 0..4 {
                // Start the nodes in varying order and with varying delays. In odd rounds, one node stays
                // down.
                let order = [0, 1, 2].map(|node| (node + seed as usize + round) % 3);
                for node in &order[..3 - round % 2] {
                    cluster.start_and_wait(*node, Duration::from_millis(700 * (seed % 5))).await;
                }
                let mut checked = BTreeSet::new();
                while checked.len() < 3 - round % 2 {
                    world.sleep(Duration::from_millis(10)).await;
                    for node in (0..3).filter(|node| !checked.contains(node)).collect::<Vec<_>>() {
                        let Some(joined) = cluster.node(node) else { continue };
                        let has = joined.with(|ledger, _| ledger.0.clone()).await.unwrap();
                        let missing: Vec<_> = lines.difference(&has).collect();
                        assert!(
                            missing.is_empty(),
                            "seed {seed}, round {round}: n{} is missing {missing:?}",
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
                world.sleep(SECOND).await; // let the other nodes persist the events too
                let all = (0..3).map(|node| Fault::power_off(MachineId(node)));
                all.for_each(|fault| _ = cluster.apply(&fault));
                world.sleep(SECOND).await;
            }
            assert!(lines.len() > 100);
        });
    }
}

#[test]
#[ignore = "slow"]
fn returning_node_fills_gaps_that_its_peers_had_reported() {
    let mut given_up = 0;
    for pause in 0..20 {
        with_world(pause, async |world| {
            let seeds = ["n1:4000", "n2:4000", "n3:4000"];
            let cluster = SimCluster::new(world, 3, move |_| {
                devts::join(seeds, Ledger::default()).expect(3).data("ledger")
            });
            let lines = async |node| {
                let node = cluster.handle(node);
                node.with(|ledger: &mut Ledger, _| ledger.0.len()).await.unwrap()
            };
            cluster.start_together(0..3, 5 * SECOND).await;
            (0..2).for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).unwrap());
            let last = cluster.handle(2);
            for line in 0..50 {
                last.request(last.id(), Book(line)).await.unwrap();
            }
            // Only the last node's disk has the lines. Kill that node while the first node is joining it.
            cluster.start_and_wait(0, Duration::from_millis(pause)).await;
            cluster.apply(&Fault::kill(MachineId(2))).unwrap();
            cluster.start_and_wait(1, 20 * SECOND).await;
            given_up += u32::from(cluster.node(0).is_some() && lines(0).await == 0);
            cluster.start_and_wait(2, 20 * SECOND).await;
            for node in 0..3 {
                assert_eq!(lines(node).await, 50, "n{} after a pause of {pause} ms", node + 1);
            }
        });
    }
    assert!(given_up > 0);
}

/// Starts the first node.
async fn first(cluster: &SimCluster<Ledger>) -> NodeHandle<Ledger> {
    cluster.joined_after(0, SECOND).await
}

#[test]
fn failed_fsync_stops_the_node_and_acknowledges_nothing() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
        let node = first(&cluster).await;
        cluster.machine(0).expect("the machine exists").disk().fail_next_sync();
        let booked = node.with(|_, cx| cx.emit(Booked(2)).is_ok());
        let requested = node.request(node.id(), Book(3));
        let (emitted, booked, requested) = join3(node.emit(Booked(1)), booked, requested).await;
        // The outcome is unknown: the writes may have reached the disk.
        assert!(matches!(emitted, Err(EmitError::Unacknowledged(_))), "{emitted:?}");
        assert_eq!(booked, Err(TurnError::Unacknowledged));
        assert!(requested.is_err());
        assert!(matches!(node.stopped().await, Err(StopError::Data { .. })));
    });
}

/// Both a new log segment and a checkpoint need a new file descriptor.
#[test]
fn file_descriptor_exhaustion_loses_no_events() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
        let node = first(&cluster).await;
        let disk = cluster.machine(0).expect("the machine exists").disk();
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
}

#[test]
fn full_disk_refuses_events_until_space_is_freed() {
    for (is_quota, is_late) in [(false, false), (true, false), (false, true)] {
        with_world(1, async |world| {
            let cluster = SimCluster::new(world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
            let node = first(&cluster).await;
            let disk = cluster.machine(0).expect("the machine exists").disk();
            disk.set_quota(is_quota);
            disk.set_late(is_late);
            disk.set_full(true);
            node.emit(Booked(1)).await.expect("the reserve covers accepted events");
            world.sleep(SECOND).await;
            assert!(matches!(node.emit(Booked(2)).await, Err(EmitError::StorageFull(_))));
            assert_eq!(node.with(|ledger, _| ledger.0.len()).await.unwrap(), 0, "reads still work");
            disk.set_full(false);
            world.sleep(3 * SECOND).await;
            node.emit(Booked(3)).await.expect("the disk has space again");
        });
    }
}

#[test]
fn node_restarts_on_a_full_disk_without_losing_data() {
    for is_quota in [false, true] {
        with_world(1, async |world| {
            let cluster = SimCluster::new(world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
            let node = first(&cluster).await;
            node.request(node.id(), Book(0)).await.unwrap();
            let mut lines = BTreeSet::from([0]);
            let mut refused = 0;
            let disk = cluster.machine(0).expect("the machine exists").disk();
            disk.set_quota(is_quota);
            disk.set_full(true);
            for line in 1..5 {
                cluster.apply(&Fault::kill(MachineId(0))).unwrap();
                let node = cluster.joined_after(0, SECOND).await;
                assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), lines);
                match node.request(node.id(), Book(line)).await {
                    Ok(_) => _ = lines.insert(line),
                    Err(_) => refused += 1,
                }
            }
            assert!(refused > 0, "the reserve is used up");
            disk.set_full(false);
            world.sleep(3 * SECOND).await;
            cluster
                .node(0)
                .expect("the node is running")
                .emit(Booked(6))
                .await
                .expect("the disk has space again");
        });
    }
}

/// Opens the sample of each on-disk format in `tests/data/format-N`. Set `DEVTS_WRITE=format-N` to write a
/// new sample.
#[test]
fn samples_of_all_disk_formats_can_be_opened() {
    let formats = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
    if let Ok(new) = std::env::var("DEVTS_WRITE") {
        write_format(&formats.join(new));
    }
    let mut opened = 0;
    for format in fs::read_dir(formats).unwrap().map(|entry| entry.unwrap().path()) {
        with_world(1, async |world| {
            let cluster = SimCluster::new(world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
            let disk = cluster.machine(0).expect("the machine exists").disk();
            for file in fs::read_dir(&format).unwrap().map(|entry| entry.unwrap()) {
                let name = format!("ledger/{}", file.file_name().to_string_lossy());
                disk.open(&name).unwrap().append(&fs::read(file.path()).unwrap()).unwrap();
            }
            let node = cluster.joined_after(0, SECOND).await;
            assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), (0..10).collect());
        });
        opened += 1;
    }
    assert!(opened >= 1);
}

/// Writes a sample with five lines in the checkpoint and five more in the log.
fn write_format(directory: &Path) {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 1, |_| devts::join((), Ledger::default()).data("ledger"));
    let outcome = world.block_on(async {
        for lines in [0..5, 5..10] {
            let node = cluster.joined_after(0, SECOND).await;
            for line in lines.clone() {
                node.request(node.id(), Book(line)).await.unwrap();
            }
            if lines.start == 0 {
                node.stop().await.unwrap();
            }
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        }
    });
    outcome.unwrap();
    let image = image_of(&cluster.machine(0).expect("the machine exists"));
    fs::create_dir_all(directory).unwrap();
    for (name, content) in image.iter().filter(|(name, _)| name.contains('-')) {
        fs::write(directory.join(name.trim_start_matches("ledger/")), content).unwrap();
    }
}
