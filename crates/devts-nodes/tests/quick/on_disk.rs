//! Tests of a persistent `Kv` under power loss, full disks and failed fsyncs, and of its format on disk.

use devts::Result;
use devts::sim::{Fault, Faults, MachineId, Run, Shared, Sim, SimCluster, World, seeds};
use devts_fixtures::disks::image_of;
use devts_fixtures::{Operate, with_world};
use devts_nodes::{FeedItem, Kv, KvHandle};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The expected final state: for each key whose last operation was acknowledged, whether it exists.
type Known = Shared<BTreeMap<String, bool>>;

#[test]
#[ignore = "slow"]
fn acknowledged_puts_and_deletes_survive_power_losses_full_disks_and_failed_syncs() {
    seeds(3).check(|sim: &mut Sim<Kv>| {
        let run = sim.joining(3, |place| devts::join(place.seeds(), Kv::default()).expect(3).data("kv"));
        sim.faults(Faults::all().every(Duration::from_secs(5)));
        let known = Known::default();
        let recorded = known.clone();
        sim.workload(move |run| write(run, recorded));
        sim.workload(fail_syncs);
        let maps = sim.observe(move |kv: &Kv| if run.is_over() { keys(kv) } else { Vec::new() });
        sim.eventually("all nodes have the acknowledged writes", Duration::from_secs(5), move || {
            for (node, keys) in maps.values() {
                let differs = |(key, exists): &(&String, &bool)| keys.binary_search(key).is_ok() != **exists;
                if let Some((key, exists)) = known.get().iter().find(differs) {
                    let what = if *exists { "is missing" } else { "still has" };
                    return Err(format!("n{} {what} {key}", node + 1));
                }
            }
            maps.all_equal()
        });
    });
}

fn keys(kv: &Kv) -> Vec<String> {
    kv.store().scan("").map(|(key, _)| key.to_owned()).collect()
}

/// Writes new keys and deletes random earlier ones, through random nodes.
async fn write(run: Run<Kv>, known: Known) -> Result {
    for number in 0_u64.. {
        if run.is_over() {
            break;
        }
        if let Some(kv) = run.pick().map(KvHandle::from) {
            let new = format!("{number}");
            let old = format!("{}", run.below(number + 1));
            if kv.put(new.clone(), vec![0; run.below(2000) as usize]).await.is_ok() {
                known.with(|known| known.insert(new, true));
            }
            // A failed delete may or may not have been applied, so the key has no expected state until it
            // succeeds.
            if run.below(3) == 0 && kv.get(&old).await.is_ok_and(|value| value.is_some()) {
                known.with(|known| known.remove(&old));
                if kv.delete(&old).await.is_ok_and(|had| had) {
                    known.with(|known| known.insert(old, false));
                }
            }
        }
        run.sleep(Duration::from_millis(run.below(200))).await;
    }
    Ok(())
}

/// Makes an fsync fail at random intervals, which stops the affected node.
async fn fail_syncs(run: Run<Kv>) -> Result {
    while !run.is_over() {
        run.sleep(Duration::from_millis(run.below(40_000))).await;
        let node = run.below(run.len() as u64) as usize;
        run.cluster().machine(node).expect("the host exists").disk().fail_next_sync();
    }
    Ok(())
}

/// Otherwise a watcher could act on a write that a power loss then undoes.
#[test]
fn watcher_sees_a_write_only_once_it_is_durable() {
    with_world(1, async |world| {
        let cluster = single_node(world);
        let kv = KvHandle::from(cluster.joined_after(0, Duration::from_secs(1)).await);
        let (_, mut changes) = kv.watch("").await.unwrap();
        cluster.machine(0).unwrap().disk().set_speed(Some(2048)); // an fsync takes two seconds
        for value in ["tea", "milk"] {
            let started = world.now();
            let writer = kv.clone();
            world.spawn(async move { writer.put("drink", value).await.unwrap() });
            let Some(FeedItem::Item(change)) = changes.next().await else { panic!("expected a change") };
            assert_eq!(change.value.as_deref(), Some(value.as_bytes()));
            assert!(world.now() - started >= Duration::from_secs(2));
        }
    });
}

/// The write may be gone after a restart, so no watcher may see it.
#[test]
fn watcher_never_sees_a_write_whose_fsync_failed() {
    with_world(1, async |world| {
        let cluster = single_node(world);
        let kv = KvHandle::from(cluster.joined_after(0, Duration::from_secs(1)).await);
        let (_, mut changes) = kv.watch("").await.unwrap();
        cluster.machine(0).unwrap().disk().fail_next_sync();
        kv.put("drink", "tea").await.expect_err("the disk has failed");
        for _ in 0..3 {
            assert_eq!(changes.next().await, None);
        }
    });
}

/// Returns the folder with data directories written by previous releases. Add one with `DEVTS_WRITE=kv-N`,
/// and never modify an existing one.
fn directories() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data")
}

fn single_node(world: &World) -> SimCluster<Kv> {
    SimCluster::new(world, 1, |_| devts::join((), Kv::default()).data("kv"))
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the variable configures this test, not a node")]
fn data_directories_of_previous_releases_load_completely() {
    if let Ok(new) = std::env::var("DEVTS_WRITE") {
        write_directory(&directories().join(new));
    }
    let mut opened = 0;
    for directory in fs::read_dir(directories()).unwrap().map(|entry| entry.unwrap().path()) {
        if !directory.file_name().unwrap().to_string_lossy().starts_with("kv-") {
            continue;
        }
        with_world(1, async |world| {
            let cluster = single_node(world);
            let disk = cluster.machine(0).unwrap().disk();
            for file in fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap()) {
                let name = format!("kv/{}", file.file_name().to_string_lossy());
                disk.open(&name).unwrap().append(&fs::read(file.path()).unwrap()).unwrap();
            }
            let kv = KvHandle::from(cluster.joined_after(0, Duration::from_secs(1)).await);
            let expected = [("empty", ""), ("stored/1", "new"), ("stored/3", "c"), ("later/1", "z")];
            let expected: BTreeMap<_, _> = expected.map(|(key, value)| (key.to_owned(), value.into())).into();
            assert_eq!(kv.scan("").await.unwrap().into_iter().collect::<BTreeMap<_, _>>(), expected);
            let (entries, digest) =
                kv.node().with(|kv, _| (kv.store().entries(), kv.store().digest())).await.unwrap();
            assert_eq!(
                (entries, digest),
                (6, 3_186_229_777_051_957_592),
                "tombstones and versions must be preserved"
            );
        });
        opened += 1;
    }
    assert!(opened >= 1);
}

/// Writes a data directory with some writes in a checkpoint, and some in the journal after it.
fn write_directory(directory: &Path) {
    let world = World::new(1);
    let cluster = single_node(&world);
    let ended = world.block_on(async {
        for is_later in [false, true] {
            let kv = KvHandle::from(cluster.joined_after(0, Duration::from_secs(1)).await);
            if is_later {
                kv.put_all([("later/1", "z"), ("later/2", "y"), ("stored/1", "new")]).await.unwrap();
                kv.delete("later/2").await.unwrap();
            } else {
                kv.put_all([("stored/1", "a"), ("stored/2", "b"), ("stored/3", "c"), ("empty", "")])
                    .await
                    .unwrap();
                kv.delete("stored/2").await.unwrap();
                kv.node().stop().await.unwrap();
            }
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        }
    });
    ended.unwrap();
    let image = image_of(&cluster.machine(0).unwrap());
    fs::create_dir_all(directory).unwrap();
    for (name, content) in image.iter().filter(|(name, _)| !name.ends_with("reserve")) {
        fs::write(directory.join(name.trim_start_matches("kv/")), content).unwrap();
    }
}

#[test]
fn kv_event_schemas_match_the_lock_file() {
    devts::testing::assert_events_locked::<Kv>(directories().join("events.lock"));
}

#[test]
fn small_write_does_not_rewrite_the_whole_map_on_disk() {
    with_world(1, async |world| {
        let cluster = single_node(world);
        let disk = cluster.machine(0).unwrap().disk();
        let kv = KvHandle::from(cluster.joined_after(0, Duration::from_secs(1)).await);
        kv.put("large", vec![7; 500_000]).await.unwrap();
        world.sleep(Duration::from_secs(5)).await;
        // The journal preallocates space at its first small commit.
        kv.put("small", Vec::new()).await.unwrap();
        world.sleep(Duration::from_secs(2)).await;
        let before = disk.used();
        for number in 0..10_u8 {
            kv.put("small", vec![number]).await.unwrap();
            world.sleep(Duration::from_secs(2)).await;
        }
        let written = disk.used() - before;
        assert!(written < 10_000, "{written} B for ten small writes");
    });
}
