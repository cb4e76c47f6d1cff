//! Tests the named maps of `Services`, with their backups and the live page, on simulated instances.

use axum::body::{Body, to_bytes};
use axum::http::Request;
use devts::sim::{Fault, Shared, SimCluster, World};
use devts::{Node, Process, Result};
use devts_fixtures::{SECOND, finish_within};
use devts_nodes::backup::{Backup, BackupError, Backups};
use devts_nodes::page::Page;
use devts_nodes::{Kv, KvHandle, Services};
use std::collections::{BTreeMap, BTreeSet};
use tower_service::Service;

/// Gives the test access to an instance.
#[derive(Clone)]
struct App {
    services: Services,
    maps: BTreeMap<&'static str, KvHandle>,
}

#[devts::node("app")]
impl Node for App {}

struct Shop {
    cluster: SimCluster<App>,
    /// The maps that an instance joins when it starts.
    names: Shared<Vec<&'static str>>,
}

impl Shop {
    async fn instance(&self, at: usize) -> Result<App> {
        loop {
            match self.cluster.node(at) {
                Some(node) => return Ok(node.with(|app, _| app.clone()).await?),
                None => self.cluster.world().sleep(SECOND / 10).await,
            }
        }
    }

    /// Kills these instances, and starts them again with these maps.
    async fn restart(
        &self,
        instances: std::ops::Range<usize>,
        names: &[&'static str],
        disks: Disks,
    ) -> Result {
        self.names.set(names.to_vec());
        for machine in instances.clone().map(|at| self.cluster.machine(at).unwrap()) {
            self.cluster.apply(&Fault::Kill { node: machine.id() })?;
            if disks == Disks::Lost {
                machine.disk().list().iter().try_for_each(|name| machine.disk().remove(name))?;
            }
        }
        instances.clone().try_for_each(|at| self.cluster.start(at))?;
        for at in instances {
            self.instance(at).await?;
        }
        Ok(())
    }

    /// Writes the same key to all maps, and a second key to `carts`.
    async fn fill(&self) -> Result<App> {
        let app = self.instance(0).await?;
        app.services.kv().put("ada", "session").everywhere().await?;
        app.maps["carts"].put("ada", "tea").everywhere().await?;
        app.maps["carts"].put("bob", "rice").everywhere().await?;
        app.maps["likes"].put("ada", "7").everywhere().await?;
        self.cluster.world().sleep(SECOND).await;
        Ok(app)
    }

    async fn assert_filled(&self) -> Result {
        for at in 0..self.cluster.len() {
            let app = self.instance(at).await?;
            assert_eq!(entries(app.services.kv()).await?, ["ada=session"]);
            assert_eq!(entries(&app.maps["carts"]).await?, ["ada=tea", "bob=rice"]);
            assert_eq!(entries(&app.maps["likes"]).await?, ["ada=7"]);
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Disks {
    Kept,
    Lost,
}

const MAPS: &[&str] = &["carts", "likes"];

async fn entries(map: &KvHandle) -> Result<Vec<String>> {
    let entries = map.scan("").await?.into_iter();
    Ok(entries.map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(&value))).collect())
}

fn with_shop(instances: usize, names: &[&'static str], test: impl AsyncFnOnce(&Shop) -> Result) {
    let world = World::new(1);
    let shared = Shared::<Vec<&str>>::default();
    shared.set(names.to_vec());
    let names = shared.clone();
    let cluster = SimCluster::of_processes(&world, instances, move |process, _| {
        let names = shared.get();
        async move {
            let services = Services::start(&process).await?;
            let mut maps = BTreeMap::new();
            for name in names {
                maps.insert(name, services.join_map(&process, name).await?);
            }
            Ok(process.join(App { services, maps }))
        }
    });
    let shop = Shop { cluster, names };
    let run = async {
        (0..instances).try_for_each(|at| shop.cluster.start(at))?;
        for at in 0..instances {
            shop.instance(at).await?;
        }
        test(&shop).await
    };
    let limited = async { finish_within(&world, 600 * SECOND, run).await };
    world.block_on(limited).unwrap().unwrap();
}

#[test]
#[ignore = "slow"]
fn maps_are_independent_and_survive_a_restart_of_all_instances() {
    for instances in [1, 3, 5] {
        with_shop(instances, MAPS, async |shop| {
            shop.fill().await?;
            shop.assert_filled().await?;
            shop.restart(0..instances, MAPS, Disks::Kept).await?;
            shop.assert_filled().await
        });
    }
}

#[test]
#[ignore = "slow"]
fn rolling_upgrade_adds_maps() {
    with_shop(3, &[], async |shop| {
        shop.restart(0..1, MAPS, Disks::Kept).await?;
        shop.fill().await?;
        shop.restart(1..2, MAPS, Disks::Kept).await?;
        shop.restart(2..3, MAPS, Disks::Kept).await?;
        shop.assert_filled().await
    });
}

#[test]
fn backup_restores_each_map_into_its_own_kind() {
    with_shop(1, MAPS, back_up_and_restore);
}

#[test]
#[ignore = "slow"]
fn backup_restores_each_map_on_three_instances() {
    with_shop(3, MAPS, back_up_and_restore);
}

async fn back_up_and_restore(shop: &Shop) -> Result {
    let all = 0..shop.cluster.len();
    let file = shop.fill().await?.services.backups().take().await?.into_bytes();
    let backup = Backup::from_bytes(file)?;
    assert!(backup.to_string().contains("contains kv#carts: 2 keys ("), "{backup}");

    shop.restart(all.clone(), &["carts"], Disks::Lost).await?;
    let app = shop.instance(0).await?;
    let missing = BackupError::Down { kind: "kv#likes".into() };
    assert_eq!(app.services.backups().restore(&backup).await, Err(missing));
    assert_eq!(entries(app.services.kv()).await?, [""; 0], "a refused restore must change nothing");
    let restored = app.services.backups().only("kv#carts").restore(&backup).await?;
    assert_eq!(restored.kinds, ["kv#carts"]);
    assert_eq!(restored.skipped, ["raft-store/queues", "kv", "kv#likes"]);

    shop.restart(all, MAPS, Disks::Lost).await?;
    let restored = shop.instance(0).await?.services.backups().restore(&backup).await?;
    assert_eq!(restored.keys, 4);
    assert!(restored.to_string().contains("restored kv#carts: 2 keys written"), "{restored}");
    shop.assert_filled().await
}

#[test]
#[ignore = "slow"]
fn backup_fails_while_a_map_is_down() {
    with_shop(3, &[], async |shop| {
        shop.restart(0..1, &["carts"], Disks::Kept).await?;
        shop.cluster.apply(&Fault::Kill { node: shop.cluster.machine(0).unwrap().id() })?;
        shop.cluster.world().sleep(10 * SECOND).await;
        let backup = shop.instance(1).await?.services.backups().take().await;
        let error = backup.unwrap_err();
        assert_eq!(error, BackupError::Down { kind: "kv#carts".into() });
        assert!(error.to_string().ends_with("with `Backups::only` or `--via KIND`"), "{error}");
        Ok(())
    });
}

#[test]
fn backup_notices_a_map_that_is_down_although_the_oldest_instance_is_frozen() {
    with_shop(5, &[], async |shop| {
        shop.cluster.world().sleep(SECOND).await;
        for at in 1..5 {
            shop.restart(at..at + 1, if at == 4 { &["carts"] } else { &[] }, Disks::Kept).await?;
        }
        shop.cluster.apply(&Fault::kill(shop.cluster.machine(4).unwrap().id()))?;
        shop.cluster.world().sleep(10 * SECOND).await;
        shop.cluster.apply(&Fault::pause(shop.cluster.machine(0).unwrap().id(), 60 * SECOND))?;
        let backup = shop.instance(1).await?.services.backups().take().await;
        assert_eq!(backup.err(), Some(BackupError::Down { kind: "kv#carts".into() }));
        Ok(())
    });
}

/// The backup is taken by an instance that has started too late to see either node go.
#[test]
fn map_is_missing_until_it_is_retired_however_its_last_node_has_gone() {
    for is_last_killed in [false, true] {
        with_shop(3, MAPS, async |shop| {
            shop.restart(2..3, &[], Disks::Lost).await?;
            for (at, is_killed) in [(0, !is_last_killed), (1, is_last_killed)] {
                shop.cluster.world().sleep(20 * SECOND).await;
                if is_killed {
                    shop.restart(at..at + 1, &["likes"], Disks::Kept).await?;
                } else {
                    shop.instance(at).await?.maps["carts"].node().stop().await?;
                }
            }
            shop.cluster.world().sleep(20 * SECOND).await;
            shop.restart(2..3, &[], Disks::Kept).await?;
            shop.cluster.world().sleep(10 * SECOND).await;

            let backups = shop.instance(2).await?.services.backups();
            assert_eq!(backups.take().await.err(), Some(BackupError::Down { kind: "kv#carts".into() }));
            backups.retire("kv#carts").await?;
            assert!(!backups.take().await?.to_string().contains("kv#carts"));
            Ok(())
        });
    }
}

#[test]
fn backup_without_a_store_fails_for_a_map_that_has_stopped() -> Result {
    devts::sim::block_on(1, async |runtime| {
        let process = Process::new(());
        let carts = process.join(Kv::default()).name("carts").runtime(runtime).await?;
        let likes = KvHandle::from(process.join(Kv::default()).name("likes").data("likes").await?);
        likes.put("ada", "tea").await?;
        likes.node().stop().await?;
        carts.sleep(SECOND).await;
        let backups = Backups::new(&carts);
        assert_eq!(backups.take().await.err(), Some(BackupError::Down { kind: "kv#likes".into() }));
        let backup = backups.only("kv#carts").take().await?;
        assert_eq!(backup.parts()[0].kind.as_deref(), Some("kv#carts"));
        assert!(
            backup.to_string().ends_with("omits kv#likes: it has data, but another kind was selected"),
            "{backup}"
        );
        process.stop().await
    })
}

#[test]
fn page_shows_the_name_and_the_entries_of_its_own_map() {
    with_shop(1, MAPS, async |shop| {
        let app = shop.fill().await?;
        let render = async |map: &KvHandle| {
            let mut page = Page::new(app.services.kv().node()).store(map.clone()).token("t").router();
            let request = Request::get("/?token=t").body(Body::empty())?;
            let body = to_bytes(page.call(request).await?.into_body(), usize::MAX).await?;
            Result::Ok(String::from_utf8(body.to_vec())?)
        };
        let carts = render(&app.maps["carts"]).await?;
        assert!(carts.contains(">Map carts</h2>") && carts.contains("ada<td>tea"), "{carts}");
        let unnamed = render(app.services.kv()).await?;
        assert!(unnamed.contains(">Map</h2>") && !unnamed.contains("ada<td>tea"), "{unnamed}");
        Ok(())
    });
}

/// Deployed instances depend on the directory names.
#[tokio::test]
async fn no_name_reaches_the_directory_of_another_node() -> Result {
    let process = Process::temporary()?;
    let services = Services::start(&process).await?;
    for name in ["kv", "queues", ".."] {
        services.join_map(&process, name).await?;
    }
    for name in ["", "a/b", "../queues", "a/../queues", "a#b"] {
        assert!(services.join_map(&process, name).await.is_err(), "{name:?}");
    }
    let joined_twice = format!("{:?}", services.join_map(&process, "kv").await.unwrap_err());
    assert!(joined_twice.contains("kv#kv"), "{joined_twice}");
    let directories = std::fs::read_dir(process.data_dir()?)?.map(|entry| entry.unwrap().file_name());
    let expected = ["kv", "kv#..", "kv#kv", "kv#queues", "queues"];
    assert_eq!(directories.collect::<BTreeSet<_>>(), expected.map(Into::into).into());
    process.stop().await
}
