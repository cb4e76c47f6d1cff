//! Tests of backing up and restoring all that `Services` stores, on simulated instances.

use devts::rt::Runtime;
use devts::sim::{Fault, Shared, SimCluster, World};
use devts::{Node, Result};
use devts_fixtures::store::download;
use devts_fixtures::{SECOND, finish_within, logs, try_with_world, wait_while};
use devts_nodes::Services;
use devts_nodes::backup::{Backup, BackupError};
use devts_nodes::store::{RemoteStore, Store, StoreHandle};

/// The user's own node, which gives the test access to an instance.
struct App(Services, StoreHandle);

#[devts::node("app")]
impl Node for App {}

struct Service(SimCluster<App>);

impl Service {
    /// Starts the instances that are down, and waits until all have joined.
    async fn start(&self) -> Result {
        for at in (0..self.0.len()).filter(|at| self.0.node(*at).is_none()) {
            self.0.start(at)?;
        }
        wait_while(self.0.world(), SECOND / 10, || self.0.running().len() < self.0.len()).await;
        Ok(())
    }

    async fn instance(&self, at: usize) -> Result<(Services, StoreHandle)> {
        Ok(self.0.node(at).unwrap().with(|app, _| (app.0.clone(), app.1.clone())).await?)
    }

    fn lose_disks(&self, instances: impl IntoIterator<Item = usize>) -> Result {
        for machine in instances.into_iter().map(|at| self.0.machine(at).unwrap()) {
            self.0.apply(&Fault::Kill { node: machine.id() })?;
            machine.disk().list().iter().try_for_each(|name| machine.disk().remove(name))?;
        }
        Ok(())
    }

    /// Writes to the map, the queue and the user's store.
    async fn fill(&self) -> Result<Services> {
        let (services, settings) = self.instance(0).await?;
        services.kv().put("token/ada", "long").ttl(3600 * SECOND).await?;
        services.kv().put("token/bob", "short").ttl(30 * SECOND).await?;
        services.kv().put("flag", "on").everywhere().await?;
        settings.put("limit", "10").await?;
        services.queue::<String>("mail").push("ada".into()).await?;
        Ok(services)
    }

    async fn assert_filled(&self) -> Result {
        for at in 0..self.0.len() {
            let (services, settings) = self.instance(at).await?;
            assert_eq!(services.kv().get("token/ada").await?.unwrap(), "long");
            assert_eq!(services.kv().get("flag").await?.unwrap(), "on");
            assert_eq!(services.queue::<String>("mail").stats().await?.ready, 1);
            assert_eq!(settings.get("limit").await?.unwrap().value, "10");
        }
        Ok(())
    }
}

/// Runs a test on instances with `Services`, a second store and a node of the user's own.
fn with_service(instances: usize, test: impl AsyncFnOnce(&World, &Service) -> Result) {
    try_with_world(1, async |world| {
        let service = Service(SimCluster::of_processes(world, instances, async |process, _| {
            let services = Services::start(&process).await?;
            let settings = process.join(Store::on(process.disk("settings")?)).await?;
            Ok(process.join(App(services, settings.into())))
        }));
        logs::capture();
        service.start().await?;
        finish_within(world, 600 * SECOND, test(world, &service)).await
    });
}

#[test]
#[ignore = "slow"]
fn backup_restores_keys_jobs_and_further_stores_on_new_machines() {
    for instances in [1, 3] {
        with_service(instances, async |world, service| {
            let backup = service.fill().await?.backups().take().await?;
            let kinds: Vec<String> = backup.parts().into_iter().filter_map(|part| part.kind).collect();
            assert_eq!(kinds, ["raft-store", "raft-store/queues", "kv"]);
            assert_eq!(Vec::from_iter(backup.omitted().into_iter().map(|omitted| omitted.kind)), ["app"]);

            service.lose_disks(0..instances)?;
            world.sleep(60 * SECOND).await;
            service.start().await?;
            let (services, _) = service.instance(0).await?;
            let restored = services.backups().restore(&Backup::from_bytes(backup.into_bytes())?).await?;
            assert_eq!((restored.keys, restored.expired_keys), (2, 1));
            service.assert_filled().await?;
            let ttl = services.kv().node().with(|kv, cx| kv.remaining_ttl("token/ada", cx)).await?;
            assert!((3500..3540).contains(&ttl.unwrap().as_secs()), "{ttl:?}");

            world.sleep(SECOND).await;
            for machine in (0..instances).map(|at| service.0.machine(at).unwrap()) {
                assert!(!machine.disk().list().iter().any(|name| name.contains("backup")));
                service.0.apply(&Fault::Kill { node: machine.id() })?;
            }
            service.start().await?;
            service.assert_filled().await?;
            assert_eq!(logs::count("ignoring the file") + logs::count("not restoring"), 0);
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn backups_can_be_taken_and_restored_from_a_schedule_and_a_task() {
    with_service(3, async |world, service| {
        let services = service.fill().await?;
        let bucket = Shared::<Vec<Backup>>::default();
        let uploads = bucket.clone();
        let backups = services.backups();
        services.lease("backup").schedule("*/5 * * * * *", "UTC")?.spawn(move |_lease, _due| async move {
            let backup = backups.take().await?;
            uploads.with(|uploads| uploads.push(backup));
            Ok(())
        });
        world.sleep(12 * SECOND).await;
        let backup = bucket.get().remove(0);
        let backups = services.backups();
        let restoring = services.kv().node().clone();
        let done = Shared::<bool>::default();
        let has_restored = done.clone();
        restoring.spawn(async move { has_restored.set(backups.replace(&backup).await.is_ok()) });
        world.sleep(5 * SECOND).await;
        assert!(done.get());

        // The schedule continues on the restored store, once the lease in the backup has expired.
        let before = bucket.get().len();
        world.sleep(30 * SECOND).await;
        assert!(bucket.get().len() > before);
        service.assert_filled().await
    });
}

#[test]
#[ignore = "slow"]
fn only_replace_discards_current_data() {
    with_service(5, async |_, service| {
        let services = service.fill().await?;
        let backups = services.backups();
        let backup = backups.take().await?;
        services.kv().put("flag", "off").await?;
        services.kv().delete("token/ada").await?;
        services.queue::<String>("mail").push("later".into()).await?;
        let version = services.store().put("later", "1").await?;

        assert!(matches!(backups.restore(&backup).await, Err(BackupError::NotEmpty { .. })));
        let restored = backups.clone().only("kv").restore(&backup).await?;
        assert_eq!((restored.keys, restored.kept_keys, restored.skipped.len()), (0, 3, 2));
        assert_eq!(services.kv().get("token/ada").await?, None, "a delete must stay in effect");

        backups.replace(&backup).await?;
        service.assert_filled().await?;
        assert_eq!(services.store().get("later").await?, None);
        assert!(services.store().put("later", "2").await? > version);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn jobs_and_keys_survive_the_loss_of_two_of_three_disks() {
    for survivor in 0..3 {
        with_service(3, async |world, service| {
            service.fill().await?;
            world.sleep(SECOND).await;
            service.lose_disks((0..3).filter(|at| *at != survivor))?;
            service.start().await?;
            let backups = service.instance(survivor).await?.0.backups();
            assert!(backups.take().await.is_err());
            assert_eq!(backups.take_stale().await?.parts().len(), 3);
            let plans = backups.plan_recovery().await?;
            assert_eq!(plans.len(), 2);
            for plan in plans {
                assert!(plan.to_string().contains("2 of 3 voters are missing"), "{plan}");
                backups.recover(&plan).await?;
            }
            service.assert_filled().await?;
            assert!(backups.plan_recovery().await?.is_empty());
            Ok(())
        });
    }
}

#[test]
fn backup_of_one_store_is_restored_into_the_selected_kind() {
    with_service(1, async |_, service| {
        let services = service.fill().await?;
        let store = services.store().node();
        let backup = Backup::from_bytes(download(RemoteStore::new(store, store.id())).await?)?;
        services.queue::<String>("mail").push("later".into()).await?;
        let backups = services.backups();
        assert!(matches!(backups.replace(&backup).await, Err(BackupError::Refused { .. })));
        let error =
            devts::Error::from(backups.clone().only("raft-store").replace(&backup).await.unwrap_err());
        assert!(format!("{error:?}").contains("with a state machine"), "{error:?}");
        backups.only("raft-store/queues").replace(&backup).await?;
        service.assert_filled().await
    });
}

#[test]
fn store_restores_its_part_from_its_directory_and_names_the_other_parts() {
    with_service(1, async |_, service| {
        let file = service.fill().await?.backups().take().await?.into_bytes();
        let queues = service.0.process(0).unwrap().path("queues")?;
        service.lose_disks([0])?;
        Runtime::disk(&service.0.machine(0).unwrap().start(), &queues)?.open("backup")?.write_at(0, &file)?;
        service.start().await?;
        assert_eq!(service.instance(0).await?.0.queue::<String>("mail").stats().await?.ready, 1);
        assert_eq!(logs::count("also has data of `raft-store`, `kv`"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn backup_contains_the_keys_after_a_long_run_of_tombstones() {
    with_service(1, async |_, service| {
        let services = service.fill().await?;
        let tombstones = (0..9000).map(|key| (format!("gone/{key}"), None));
        services.kv().node().with(|kv, cx| kv.write(tombstones, cx)).await??;
        let backup = services.backups().take().await?;
        service.lose_disks([0])?;
        service.start().await?;
        let (services, _) = service.instance(0).await?;
        assert_eq!(services.backups().restore(&backup).await?.keys, 3);
        Ok(())
    });
}
