//! Backups, restores and recoveries of a disk machine.

use super::Instance;
use bytes::Bytes;
use devts::Result;
use devts::rt::File;
use devts::sim::{Fault, Machine, Shared, World};
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::{kill_all, with_hosts};
use devts_fixtures::store::{download, ledger};
use devts_fixtures::{MILLISECOND, SECOND, forward, slow_link};
use devts_nodes::backup::{Backup, BackupError, Backups, Recovery};
use devts_store::__private::{Download, Upload};
use devts_store::{RemoteStore, Store, StoreHandle};
use futures_util::future::{join, select, try_join_all};
use std::io;
use std::time::Duration;

/// Four entries of this size make a backup of two pieces.
const LARGE: usize = 300_000;

pub(super) fn backups(node: &Instance) -> Backups {
    Backups::new(node.store.node())
}

fn remote(node: &Instance) -> RemoteStore {
    RemoteStore::new(node.store.node(), node.store.node().id())
}

/// Starts a store on three hosts, and writes a key and `count` entries.
pub(super) async fn filled(hosts: &[Machine], count: u8, len: usize) -> Result<(Vec<Instance>, Vec<Bytes>)> {
    let nodes = Instance::start_all(&hosts[..3]).await?;
    nodes[0].store.put("key", "value").await?;
    let entries = Vec::from_iter((0..count).map(|number| Bytes::from(vec![number; len])));
    for entry in &entries {
        nodes[0].store.apply(entry.clone()).await?;
    }
    Ok((nodes, entries))
}

pub(super) async fn assert_all_have(nodes: &[Instance], entries: &[Bytes]) -> Result {
    for node in nodes {
        let found = node.read().await?;
        assert!(found == entries, "found {} entries, expected {}", found.len(), entries.len());
        assert_eq!(node.store.get("key").await?.unwrap().value, "value");
    }
    Ok(())
}

fn uploads(hosts: &[Machine]) -> usize {
    hosts.iter().flat_map(|host| host.disk().list()).filter(|name| name.contains("backup.received")).count()
}

pub(crate) fn throttle(world: &World, from: &Machine, to: &Machine, rate: u64) -> Result {
    Ok(world.apply(&slow_link(from.id(), to.id(), MILLISECOND, Some(rate)))?)
}

/// Replaces the second and third instance by blank ones on the last two hosts.
async fn lose_two_voters(world: &World, hosts: &[Machine], nodes: &mut Vec<Instance>) -> Result {
    kill_all(world, &hosts[1..3])?;
    world.sleep(3 * SECOND).await;
    nodes.truncate(1);
    nodes.extend(Instance::start_all(&hosts[3..]).await?);
    Ok(())
}

async fn recover(backups: &Backups) -> Result {
    for plan in backups.plan_recovery().await? {
        backups.recover(&plan).await?;
    }
    Ok(())
}

#[test]
fn backup_in_a_file_replaces_later_writes() {
    with_hosts(1, async |world, hosts| {
        let (nodes, entries) = filled(hosts, 4, LARGE).await?;
        let client = backups(&nodes[1]);
        let files = directory(&hosts[4], "operator");
        let taken = client.take_into(files.open("monday")?).await?;
        nodes[0].store.apply("later".into()).await?;
        let backup = client.open(files.open("monday")?).await?;
        assert_eq!(backup.parts(), taken.parts());
        assert!(matches!(client.restore(&backup).await, Err(BackupError::NotEmpty { .. })));
        client.replace(&backup).await?;
        assert_all_have(&nodes, &entries).await?;
        assert_eq!(nodes[2].store.apply("next".into()).await?, 5);

        world.sleep(3 * SECOND).await;
        assert_eq!(uploads(hosts), 0);
        for disk in hosts[..3].iter().map(Machine::disk) {
            let listed: u64 = disk.list().iter().map(|name| disk.open(name).unwrap().len().unwrap()).sum();
            assert_eq!(disk.used(), listed, "a removed file is still open");
        }
        files.open("monday")?.write_at(LARGE as u64, b"damage")?;
        assert_eq!(client.open(files.open("monday")?).await.unwrap_err(), BackupError::Damaged);
        Ok(())
    });
}

#[test]
fn new_store_starts_from_the_backup_in_its_directory() {
    with_hosts(2, async |world, hosts| {
        let (nodes, entries) = filled(hosts, 3, 10).await?;
        directory(&hosts[4], "store").open("backup")?.write_at(0, &download(remote(&nodes[2])).await?)?;
        kill_all(world, &hosts[..3])?;
        let new = try_join_all(hosts[3..].iter().map(|host| Instance::start_expecting(host, 2))).await?;
        assert_all_have(&new, &entries).await
    });
}

#[test]
fn stale_backup_has_the_commands_that_the_machine_has_not_applied() {
    with_hosts(3, async |world, hosts| {
        let (mut nodes, mut entries) = filled(hosts, 3, 10).await?;
        nodes[0].before("apply", || Err(io::Error::from(io::ErrorKind::StorageFull).into()));
        entries.push("unapplied".into());
        nodes[1].store.apply("unapplied".into()).await?;
        world.sleep(SECOND).await;
        lose_two_voters(world, hosts, &mut nodes).await?;
        let client = backups(&nodes[1]);
        let backup = client.take_stale_into(directory(&hosts[3], "operator").open("stale")?).await?;
        nodes[0].before("apply", || Ok(()));
        client.replace(&backup).await?;
        assert_all_have(&nodes, &entries).await
    });
}

#[test]
fn survivor_without_its_files_is_no_source_for_a_recovery() {
    with_hosts(4, async |world, hosts| {
        let (_nodes, _) = filled(hosts, 8, 30_000).await?;
        world.sleep(3 * SECOND).await;
        kill_all(world, &hosts[..3])?;
        let survivor = hosts[0].start();
        directory(&survivor, "engine").remove(ledger::FILE)?;
        let nodes = Instance::start_all(&[survivor, hosts[3].clone(), hosts[4].clone()]).await?;
        let error = backups(&nodes[1]).plan_recovery().await.unwrap_err();
        assert!(error.to_string().contains("missing or outdated"), "{error}");
        Ok(())
    });
}

/// Plans a recovery, and then lets the blank nodes start an empty store.
async fn outdated_plan(world: &World, hosts: &[Machine], nodes: &mut Vec<Instance>) -> Result<Recovery> {
    lose_two_voters(world, hosts, nodes).await?;
    let plan = backups(&nodes[0]).plan_recovery().await?.remove(0);
    let third = world.machine("n6");
    world.apply(&Fault::isolate(hosts[0].id(), 6))?;
    world.sleep(30 * SECOND).await;
    nodes.push(Instance::start(&third).await?);
    nodes[3].store.allow_bootstrap().await?;
    assert!(nodes[3].read().await?.is_empty());
    world.apply(&Fault::Heal)?;
    world.sleep(30 * SECOND).await;
    // The survivor hears from the empty store while the upload to this node is under way.
    throttle(world, &hosts[0], &third, 2000)?;
    Ok(plan)
}

/// The survivor has the only copy of the data, which a snapshot of the empty store would overwrite.
#[test]
fn recovery_replaces_an_empty_store_that_has_started_since_the_plan() {
    with_hosts(10, async |world, hosts| {
        let (mut nodes, entries) = filled(hosts, 3, 10).await?;
        let plan = outdated_plan(world, hosts, &mut nodes).await?;
        backups(&nodes[0]).recover(&plan).await?;
        assert_all_have(&nodes, &entries).await
    });
}

#[test]
fn survivor_that_restarts_during_a_recovery_stays_out_of_an_empty_store() {
    with_hosts(10, async |world, hosts| {
        let (mut nodes, entries) = filled(hosts, 3, 10).await?;
        let plan = outdated_plan(world, hosts, &mut nodes).await?;
        let client = backups(&nodes[1]);
        let replaced = async {
            while !hosts[0].disk().list().iter().any(|name| name.contains("replaced-")) {
                world.sleep(Duration::from_millis(1)).await;
            }
        };
        select(Box::pin(client.recover(&plan)), Box::pin(replaced)).await;
        nodes[0] = Instance::start(&power_cycle(world, &hosts[0])).await?;
        world.sleep(20 * SECOND).await;
        world.apply(&Fault::Heal)?; // a replica behind the throttled link could not serve the read in time
        recover(&client).await?;
        assert_all_have(&nodes, &entries).await?;
        world.sleep(5 * SECOND).await;
        assert_eq!(uploads(hosts), 0);
        Ok(())
    });
}

#[test]
fn unreadable_image_is_refused_before_the_node_is_replaced() {
    with_hosts(11, async |_, hosts| {
        let (nodes, entries) = filled(hosts, 1, 10).await?;
        let mut file = download(remote(&nodes[0])).await?.to_vec();
        let (section, crc) = file[24..].split_last_chunk_mut().unwrap();
        // The image's header is followed by a frame of 18 bytes, and an end marker of 8.
        section[section.len() - 27] ^= 1;
        *crc = crc32c::crc32c(section).to_le_bytes();
        let error = backups(&nodes[0]).replace(&Backup::from_bytes(file)?).await.unwrap_err();
        assert!(format!("{error:?}").contains("the snapshot is damaged"), "{error:?}");
        assert_all_have(&nodes, &entries).await
    });
}

#[test]
fn file_without_an_image_is_refused_if_it_has_changed_since_its_check() {
    with_hosts(13, async |_, hosts| {
        let node = devts::join((), Store::on(directory(&hosts[0], "plain"))).runtime(hosts[0].clone());
        let node = node.expect(1).await?;
        StoreHandle::from(node.clone()).put("key", "x".repeat(1000)).await?;
        let client = Backups::new(&node);
        let file = || directory(&hosts[4], "operator").open("monday");
        let checked = [client.take_into(file()?).await?, client.open(file()?).await?];
        file()?.write_at(500, b"y")?;
        for backup in &checked {
            assert_eq!(client.replace(backup).await.unwrap_err(), BackupError::Damaged);
        }
        Ok(())
    });
}

/// A file with only the required methods, which counts its reads.
#[derive(Debug)]
struct BasicFile(Box<dyn File>, Shared<usize>);

impl File for BasicFile {
    forward!(0: set_len, sync);

    fn read(&self) -> io::Result<Vec<u8>> {
        self.1.with(|reads| *reads += 1);
        self.0.read()
    }
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }
}

#[test]
fn file_without_random_access_is_not_read_again_for_each_piece() {
    with_hosts(14, async |_, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        let client = backups(&node);
        let reads = Shared::<usize>::default();
        let files = directory(&hosts[4], "operator");
        let file = || files.open("monday").map(|file| Box::new(BasicFile(file, reads.clone())));
        client.take_into(file()?).await?;
        client.replace(&client.open(file()?).await?).await?;
        assert_eq!(reads.get(), 4);
        Ok(())
    });
}

#[test]
fn backup_waits_30_seconds_for_a_record() {
    with_hosts(15, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        node.store.apply("tea".into()).await?;
        world.sleep(3 * SECOND).await;
        hosts[0].disk().set_speed(Some(10_000));
        let take = async |seconds: usize| {
            let engine = directory(&hosts[0], "engine");
            node.before("record", move || {
                Ok(engine.open("copy")?.write_at(0, &vec![0; seconds * 10_000])?)
            });
            backups(&node).take().await
        };
        take(25).await?;
        let error = take(40).await.unwrap_err();
        assert!(format!("{error:?}").contains("stalled for 30s"), "{error:?}");
        Ok(())
    });
}

#[test]
fn full_disk_or_unsuitable_file_is_refused_before_any_node_is_replaced() {
    with_hosts(5, async |world, hosts| {
        let (nodes, entries) = filled(hosts, 3, 10_000).await?;
        let client = backups(&nodes[0]);
        let file = || directory(&hosts[4], "operator").open("monday");
        let backup = client.take_into(file()?).await?;
        let refusal = async |backup| format!("{:?}", client.replace(backup).await.unwrap_err());
        world.sleep(3 * SECOND).await;
        for disk in hosts[..3].iter().map(Machine::disk) {
            disk.set_full(true);
            assert!(refusal(&backup).await.contains("cannot store the backup"));
            disk.set_full(false);
            world.sleep(31 * SECOND).await;
            assert_eq!(uploads(hosts), 0);
        }
        file()?.write_at(15_000, b"damage after the check")?;
        assert!(refusal(&backup).await.contains("not a complete backup"));

        let plain = devts::join((), Store::on(directory(&hosts[3], "plain"))).runtime(hosts[3].clone());
        let plain = plain.expect(1).await?;
        let without_machine = Backup::from_bytes(download(RemoteStore::new(&plain, plain.id())).await?)?;
        assert!(refusal(&without_machine).await.contains("no data of the `DiskMachine`"));
        assert!(!hosts.iter().flat_map(|host| host.disk().list()).any(|name| name.contains("replaced-")));
        assert_all_have(&nodes, &entries).await
    });
}

#[test]
fn upload_that_a_crash_has_interrupted_is_removed_at_the_next_start() {
    with_hosts(6, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?.store.node().clone();
        node.request(node.id(), Upload { offset: 0, bytes: "devts".into(), is_last: false }).await?;
        kill_all(world, &hosts[..1])?;
        assert_eq!(uploads(hosts), 1);
        Instance::start_expecting(&hosts[0].start(), 1).await?;
        assert_eq!(uploads(hosts), 0);
        Ok(())
    });
}

#[test]
fn stalled_download_releases_its_snapshot() {
    with_hosts(7, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        for _ in 0..6 {
            node.store.apply(vec![0; LARGE].into()).await?;
        }
        // A snapshot shares the entries that it has not yielded yet. Nothing else shares this one.
        node.entries.with(|entries| entries[5] = vec![0; LARGE].into());
        let is_pinned = || node.entries.with(|entries| !entries[5].is_unique());
        let mut downloads = [(); 5].map(|()| Download::new(remote(&node), false));
        for download in &mut downloads {
            download.next_piece().await?;
        }
        assert!(downloads[0].next_piece().await.is_err(), "the fifth download aborts the first");
        world.sleep(25 * SECOND).await;
        while let (_, false) = downloads[1].next_piece().await? {}
        assert!(is_pinned());
        world.sleep(10 * SECOND).await;
        assert!(!is_pinned());
        assert!(downloads[2].next_piece().await.unwrap_err().to_string().contains("backup aborted"));
        Ok(())
    });
}

#[test]
fn backup_outlasts_a_preparation_that_is_longer_than_its_timeout() {
    with_hosts(8, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        node.store.apply("tea".into()).await?;
        let engine = directory(&hosts[0], "engine");
        node.before("snapshot", move || Ok(engine.open("copy")?.write_at(0, &vec![0; 4_000_000])?));
        hosts[0].disk().set_speed(Some(100_000));
        let started = world.now();
        backups(&node).take().await?;
        assert!(world.now() - started >= 40 * SECOND);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn slow_recovery_reports_progress_and_does_not_time_out() {
    with_hosts(9, async |world, hosts| {
        let (mut nodes, entries) = filled(hosts, 14, LARGE).await?;
        world.sleep(3 * SECOND).await;
        lose_two_voters(world, hosts, &mut nodes).await?;
        hosts[3..].iter().try_for_each(|host| throttle(world, &hosts[0], host, 40_000))?;
        let lines = Shared::<Vec<String>>::default();
        let reported = lines.clone();
        let started = world.now();
        recover(&backups(&nodes[0]).on_progress(move |line| reported.with(|lines| lines.push(line.into()))))
            .await?;
        assert!(world.now() - started > 90 * SECOND);
        assert!(
            lines.get().iter().any(|line| line.starts_with("installing raft-store/ledger: 3.")),
            "{lines:?}"
        );
        assert_all_have(&nodes, &entries).await
    });
}

/// Cuts the power of a host after a time that grows with `step`, and restarts its instance. The steps on the
/// disk follow each other closely, and the election takes much longer.
async fn lose_power(world: &World, host: &Machine, step: u32) -> Result<Instance> {
    world.sleep(Duration::from_micros(500).mul_f64(1.3_f64.powf(step.into()))).await;
    world.apply(&Fault::PowerOff { node: host.id() })?;
    world.sleep(SECOND).await;
    Instance::start(&host.start()).await
}

#[test]
#[ignore = "slow"]
fn recovery_can_be_repeated_after_a_power_loss_at_any_step() {
    for step in (0..32_u32).step_by(3) {
        with_hosts(step.into(), async |world, hosts| {
            let (mut nodes, entries) = filled(hosts, 3, 1000).await?;
            lose_two_voters(world, hosts, &mut nodes).await?;
            let client = backups(&nodes[1]);
            let plan = client.plan_recovery().await?.remove(0);
            hosts[0].disk().set_speed(Some(10_000_000));
            nodes[0] = join(client.recover(&plan), lose_power(world, &hosts[0], step)).await.1?;
            world.sleep(3 * SECOND).await;
            recover(&client).await?;
            assert_all_have(&nodes, &entries).await
        });
    }
}

#[test]
#[ignore = "slow"]
fn restore_can_be_repeated_after_a_power_loss_at_any_step() {
    let mut interrupted = 0;
    for step in (0..32_u32).step_by(3) {
        with_hosts(step.into(), async |world, hosts| {
            let (mut nodes, entries) = filled(hosts, 3, 1000).await?;
            let victim = 1 + step as usize % 2;
            let client = backups(&nodes[0]).prefer(nodes[1].store.node().address());
            let backup = client.take().await?;
            nodes[0].store.apply("later".into()).await?;
            let (replaced, restarted) =
                join(client.replace(&backup), lose_power(world, &hosts[victim], step)).await;
            nodes[victim] = restarted?;
            world.sleep(3 * SECOND).await;
            if replaced.is_err() {
                interrupted += 1;
                client.replace(&backup).await?;
            }
            assert_all_have(&nodes, &entries).await
        });
    }
    assert!(interrupted > 0, "too little coverage: no restore was interrupted");
}
