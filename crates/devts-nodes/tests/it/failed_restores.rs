//! Tests that a restore of several parts either changes none of them, or says which ones are left.

use crate::instances::{Instances, Web};
use devts::sim::{Disk, Shared, SimCluster, World};
use devts::{NodeHandle, Result};
use devts_fixtures::nodes::Counter;
use devts_fixtures::{SECOND, logs, wait_while};
use devts_nodes::backup::{Backup, BackupError};
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::{KvConfig, Limits, Services};
use devts_store::__private::Upload;
use futures_util::future::{join, select};
use std::ops::Range;
use std::pin::pin;

const MAX_KEYS: usize = 2000;
/// The generation of the data in the backup, and of the data that has replaced it since.
const OLD: u64 = 1;
const NEW: u64 = 2;

/// The parts of one instance, in the order in which they are restored.
#[derive(Clone)]
struct Parts {
    counter: NodeHandle<Counter>,
    services: Services,
    settings: StoreHandle,
}

impl Parts {
    async fn write(&self, generation: u64) -> Result {
        self.counter.with(move |counter, _| counter.0 = generation).await?;
        self.services.kv().put("generation", generation.to_string()).everywhere().await?;
        self.settings.put("generation", generation.to_string()).await?;
        self.services.store().put("generation", generation.to_string()).await?;
        Ok(())
    }

    async fn generations(&self) -> Result<[u64; 4]> {
        let parse = |value: &[u8]| String::from_utf8_lossy(value).parse().unwrap();
        Ok([
            self.counter.with(|counter, _| counter.0).await?,
            parse(&self.services.kv().get("generation").await?.unwrap()),
            parse(&self.settings.get("generation").await?.unwrap().value),
            parse(&self.services.store().get("generation").await?.unwrap().value),
        ])
    }

    async fn back_up_and_continue(&self) -> Result<Backup> {
        self.write(OLD).await?;
        let backup = self.services.backups().take().await?;
        self.write(NEW).await?;
        Ok(backup)
    }

    /// Backs up a store of 500 kB, and waits until all disks have the later writes.
    async fn back_up_large_store(&self) -> Result<Backup> {
        self.services.store().put("large", vec![7; 500_000]).await?;
        let backup = self.back_up_and_continue().await?;
        self.counter.sleep(SECOND).await;
        Ok(backup)
    }

    /// Returns a backup with keys that the map no longer has.
    async fn back_up_and_delete_keys(&self, numbers: Range<usize>) -> Result<Backup> {
        self.set_keys(numbers.clone(), Some("old")).await?;
        let backup = self.back_up_and_continue().await?;
        self.set_keys(numbers, None).await?;
        Ok(backup)
    }

    /// Takes up capacity that a replacement cannot free.
    async fn add_reserved_keys(&self, numbers: Range<usize>) -> Result {
        let kv = self.services.kv().with_reserved_keys();
        kv.node().with(|kv, _| kv.reserve_prefix("reserved/")).await?;
        Ok(kv.put_all(numbers.map(|number| (format!("reserved/{number}"), "new"))).await?)
    }

    /// Sets or deletes keys of the map.
    async fn set_keys(&self, numbers: Range<usize>, value: Option<&'static str>) -> Result {
        let writes = numbers.map(move |number| (format!("key/{number}"), value.map(Into::into)));
        self.services.kv().node().with(|kv, cx| kv.write(writes, cx)).await??;
        Ok(())
    }
}

/// Runs a test with the parts of the first instance.
fn with_parts(count: usize, test: impl AsyncFnOnce(&Instances, Parts) -> Result) {
    logs::capture();
    let world = World::new(1);
    let first = Shared::<Option<Parts>>::new(None);
    let slot = first.clone();
    let cluster = SimCluster::of_processes(&world, count, move |process, place| {
        let slot = slot.clone();
        async move {
            let limits = Limits { entries: MAX_KEYS, ..Limits::default() };
            let config = KvConfig { limits, ..KvConfig::default() };
            let services = Services::builder().kv_config(config).start(&process).await?;
            let settings = process.join(Store::on(process.disk("settings")?)).await?.into();
            let counter = process.join(Counter(0)).data(process.path("counter")?).await?;
            if place.node() == 0 {
                slot.set(Some(Parts { counter, services: services.clone(), settings }));
            }
            Ok(process.join(Web(services)))
        }
    });
    Instances { world, cluster }.check(async |instances| {
        (0..count).try_for_each(|instance| instances.cluster.start(instance))?;
        instances.until_all_are_ready(20 * SECOND).await;
        test(instances, first.get().unwrap()).await
    });
}

fn disk(instances: &Instances, instance: usize) -> Disk {
    instances.cluster.machine(instance).unwrap().disk()
}

async fn until(world: &World, has_happened: impl Fn() -> bool) {
    wait_while(world, SECOND / 10_000, || !has_happened()).await;
}

fn has_file(instances: &Instances, instance: usize, part_of_name: &str) -> bool {
    disk(instances, instance).list().iter().any(|name| name.contains(part_of_name))
}

fn has_replaced(instances: &Instances, instance: usize) -> bool {
    has_file(instances, instance, "replaced-")
}

async fn until_first_upload(instances: &Instances) {
    until(&instances.world, || has_file(instances, 0, "backup.received")).await;
}

async fn until_first_replacement(instances: &Instances) {
    until(&instances.world, || (0..3).any(|instance| has_replaced(instances, instance))).await;
}

fn assert_refused(error: BackupError, reason: &str) {
    let error = format!("{:?}", devts::Error::from(error));
    assert!(error.contains(reason), "{error}");
    assert_eq!(logs::lines("the restore is incomplete"), [""; 0]);
}

#[test]
fn restore_whose_last_store_does_not_fit_on_one_volume_changes_no_part() {
    with_parts(3, async |instances, parts| {
        let backup = parts.back_up_large_store().await?;
        let small = disk(instances, 2);
        small.set_capacity(Some(small.used() + 200_000));
        let error = parts.services.backups().replace(&backup).await.unwrap_err();
        assert_refused(error, "cannot store the backup");
        small.set_capacity(None);
        assert_eq!(parts.generations().await?, [NEW; 4]);

        parts.services.backups().replace(&backup).await?;
        assert_eq!(parts.generations().await?, [OLD; 4]);
        assert_eq!(logs::lines("the restore is incomplete"), [""; 0]);
        Ok(())
    });
}

/// The new journal holds the data a second time, beside the upload.
#[test]
fn restore_whose_upload_fits_but_whose_new_journal_does_not_changes_no_part() {
    with_parts(1, async |instances, parts| {
        let backup = parts.back_up_large_store().await?;
        let disk = disk(instances, 0);
        disk.set_capacity(Some(disk.used() + 800_000));
        assert_refused(parts.services.backups().replace(&backup).await.unwrap_err(), "the new journal needs");
        assert_eq!(parts.generations().await?, [NEW; 4]);

        disk.set_capacity(Some(disk.used() + 1_200_000));
        parts.services.backups().replace(&backup).await?;
        assert_eq!(parts.generations().await?, [OLD; 4]);
        Ok(())
    });
}

/// The keys take two requests, and only their sum exceeds the limit.
#[test]
fn restore_that_would_exceed_the_limits_of_a_map_changes_no_part() {
    with_parts(1, async |_, parts| {
        let backup = parts.back_up_and_delete_keys(0..1500).await?;
        parts.add_reserved_keys(1500..MAX_KEYS).await?;
        assert_refused(parts.services.backups().replace(&backup).await.unwrap_err(), "the map is full");
        assert_eq!(parts.generations().await?, [NEW; 4]);
        assert_eq!(parts.services.kv().get("key/0").await?, None);

        // Now the keys fit exactly, and overwriting them takes no further capacity.
        parts.services.kv().with_reserved_keys().delete("reserved/1500").await?;
        for _ in 0..2 {
            assert_eq!(parts.services.backups().replace(&backup).await?.keys, 1501);
        }
        assert_eq!(parts.generations().await?, [OLD; 4]);
        Ok(())
    });
}

#[test]
fn replacement_frees_the_capacity_that_later_keys_have_taken() {
    with_parts(1, async |_, parts| {
        let backup = parts.back_up_and_delete_keys(0..1500).await?;
        parts.set_keys(1500..1500 + MAX_KEYS - 1, Some("new")).await?;
        let restored = parts.services.backups().replace(&backup).await?;
        assert_eq!((restored.keys, restored.deleted_keys), (1501, MAX_KEYS as u64 - 1));
        Ok(())
    });
}

#[test]
fn restore_changes_no_part_if_a_store_gets_data_during_the_uploads() {
    let mut backup = None;
    with_parts(1, async |_, parts| {
        backup = Some(parts.back_up_and_continue().await?);
        Ok(())
    });
    with_parts(1, async |instances, parts| {
        disk(instances, 0).set_speed(Some(100_000));
        let first_write = async {
            until_first_upload(instances).await;
            parts.settings.put("first", "write").await
        };
        let backups = parts.services.backups();
        let (restored, written) = join(backups.restore(&backup.unwrap()), first_write).await;
        written?;
        assert_eq!(restored, Err(BackupError::NotEmpty { kind: "raft-store".into() }));
        assert_eq!(parts.counter.with(|counter, _| counter.0).await?, 0);
        assert_eq!(parts.services.kv().get("generation").await?, None);
        Ok(())
    });
}

#[test]
fn uploads_of_the_stores_outlast_the_slow_restore_of_another_part() {
    with_parts(1, async |instances, parts| {
        let backup = parts.back_up_and_continue().await?;
        let delay = async {
            until_first_upload(instances).await;
            parts.counter.call(|_, cx| Box::pin(cx.sleep(45 * SECOND))).await
        };
        let (restored, delayed) = join(parts.services.backups().replace(&backup), delay).await;
        restored?;
        delayed?;
        assert_eq!(parts.generations().await?, [OLD; 4]);
        Ok(())
    });
}

#[test]
fn interrupted_restore_names_the_parts_that_are_left() {
    for is_cancelled in [true, false] {
        with_parts(3, async |instances, parts| {
            let backup = parts.back_up_and_continue().await?;
            let shown = Shared::<Vec<String>>::default();
            let lines = shown.clone();
            let backups = parts.services.backups();
            let backups = backups.on_progress(move |line| lines.with(|lines| lines.push(line.into())));
            let midway = until_first_replacement(instances);
            if is_cancelled {
                select(pin!(backups.replace(&backup)), pin!(midway)).await;
            } else {
                let fail = async {
                    midway.await;
                    instances.kill((1..3).filter(|instance| !has_replaced(instances, *instance)).take(1))
                };
                let (restored, killed) = join(backups.replace(&backup), fail).await;
                killed?;
                restored.unwrap_err();
            }
            let report = shown.get().pop().unwrap_or_default();
            let expected = "the restore is incomplete. Restored: `counter`, `kv`. Possibly restored in part: \
                            `raft-store`. Unchanged: `raft-store/queues`. ";
            assert!(report.starts_with(expected) && report.contains("`--replace`"), "{report}");
            instances.world.sleep(SECOND).await;
            assert_eq!(logs::count(&report), 1);
            Ok(())
        });
    }
}

/// A second operator starts to upload another backup of the queues.
#[test]
fn lost_upload_of_a_later_store_does_not_interrupt_the_replacement_of_an_earlier_one() {
    with_parts(3, async |instances, parts| {
        let backup = parts.back_up_and_continue().await?;
        let queues = parts.services.store().node();
        let discard_upload = async {
            until_first_replacement(instances).await;
            queues.request(queues.id(), Upload { offset: 0, bytes: "other".into(), is_last: false }).await
        };
        let (restored, discarded) = join(parts.services.backups().replace(&backup), discard_upload).await;
        discarded?;
        restored.unwrap_err();
        assert_eq!(parts.generations().await?, [OLD, OLD, OLD, NEW]);
        instances.world.sleep(SECOND).await;
        assert_eq!(logs::count("Restored: `counter`, `kv`, `raft-store`."), 1);
        Ok(())
    });
}

#[test]
fn restore_changes_no_part_if_a_map_fills_up_during_the_uploads() {
    with_parts(1, async |instances, parts| {
        let backup = parts.back_up_and_delete_keys(0..1500).await?;
        let disk = disk(instances, 0);
        disk.set_speed(Some(100_000));
        let fill = async {
            until_first_upload(instances).await;
            disk.set_speed(None);
            parts.add_reserved_keys(1500..MAX_KEYS).await
        };
        let (restored, filled) = join(parts.services.backups().replace(&backup), fill).await;
        filled?;
        assert_refused(restored.unwrap_err(), "the map is full");
        assert_eq!(parts.generations().await?, [NEW; 4]);
        Ok(())
    });
}
