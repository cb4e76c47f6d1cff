//! A restore on empty instances creates a cluster. A restore with `replace` and a recovery keep the id.

use super::replica::{BASE_KINDS, MAP, NOTES, Replica, STORE};
use super::site::{Site, with_site};
use devts::__private::founding::{ClusterId, IdState, KindState};
use devts::sim::Fault;
use devts_fixtures::{MILLISECOND, SECOND, timeout, wait_while};
use devts_nodes::backup::Backup;
use futures_util::future::select;
use std::pin::pin;
use std::time::Duration;

/// With values of this size, a restore writes the map in several batches.
const VALUE_LEN: usize = 16 * 1024;
const MAP_KEYS: u32 = 100;

/// Creates a cluster, backs it up, and replaces all instances by empty ones.
async fn lose_everything(site: &Site) -> (ClusterId, Backup) {
    let id = site.create().await;
    let Replica::Map(map) = site.instances[0].replica(MAP) else { unreachable!() };
    for key in 2..=MAP_KEYS {
        map.put(key.to_string(), vec![0; VALUE_LEN]).await.unwrap();
    }
    let backup = site.guest().await.backups().prefer(map.node().address()).take().await.unwrap();
    site.instances.iter().for_each(|instance| _ = instance.mount("empty"));
    site.restart().await;
    (id, backup)
}

async fn assert_complete_if_serving(site: &Site) {
    for instance in site.instances.iter().filter(|instance| instance.probe().is_ok()) {
        for replica in instance.running().unwrap().replicas {
            let kind = replica.node().kind();
            let expected = if kind == MAP { MAP_KEYS as usize } else { 1 };
            if let Ok(keys) = replica.read().await {
                assert_eq!(keys.len(), expected, "{} serves a part of `{kind}`", instance.name());
            }
        }
    }
}

/// Runs `work`, and then waits until all instances serve. Meanwhile, none may serve a part of the data.
async fn assert_restores(site: &Site, old_id: ClusterId, work: impl Future<Output = ()>) {
    let watch = async {
        loop {
            assert_complete_if_serving(site).await;
            site.world.sleep(MILLISECOND).await;
        }
    };
    let work = async {
        work.await;
        site.until_serving().await;
    };
    select(pin!(work), pin!(watch)).await;
    assert_complete_if_serving(site).await;
    site.assert_keys(STORE, [1]).await;
    assert_eq!(site.id().state, IdState::Created);
    assert_ne!(site.id(), old_id);
}

#[test]
fn restore_on_empty_instances_gives_a_new_id_and_serves_only_complete_data() {
    with_site(3, async |site| {
        let (id, backup) = lose_everything(site).await;
        assert_restores(site, id, async { _ = site.guest().await.backups().restore(&backup).await.unwrap() })
            .await;
    });
}

#[test]
#[ignore = "slow"]
fn restore_kind_by_kind_serves_only_complete_data() {
    for order in [[STORE, NOTES, MAP], [MAP, STORE, NOTES], [NOTES, MAP, STORE]] {
        with_site(3, async |site| {
            let (id, backup) = lose_everything(site).await;
            let restore = async {
                for kind in order {
                    site.world.sleep(3 * SECOND).await;
                    site.guest().await.backups().only(kind).restore(&backup).await.unwrap();
                }
            };
            assert_restores(site, id, restore).await;
        });
    }
}

/// Only the map runs, so no other node keeps an instance from serving.
#[test]
#[ignore = "slow"]
fn interrupted_restore_serves_no_partial_map() {
    let mut interrupted = 0;
    for (step, loses_power) in (0..14).flat_map(|step| [(step, false), (step, true)]) {
        with_site(3, async |site| {
            let (id, backup) = lose_everything(site).await;
            site.configure(|settings| settings.kinds = vec![MAP.into()]);
            site.restart().await;
            let restore = async {
                let guest = site.guest().await;
                let limit = Duration::from_millis(5 * 3_u64.pow(step) / 2_u64.pow(step));
                let outcome = timeout(&site.world, limit, guest.backups().only(MAP).restore(&backup)).await;
                interrupted += usize::from(outcome.is_none());
                drop(guest);
                if loses_power {
                    site.instances.iter().for_each(|instance| instance.power_off());
                    site.restart().await;
                }
                site.world.sleep(5 * SECOND).await;
                site.configure(|settings| settings.kinds = BASE_KINDS.map(String::from).into());
                site.restart().await;
                site.guest().await.backups().replace(&backup).await.unwrap();
            };
            assert_restores(site, id, restore).await;
        });
    }
    assert!((10..28).contains(&interrupted), "too little coverage: {interrupted} runs were interrupted");
}

#[test]
fn replace_keeps_the_id() {
    with_site(3, async |site| {
        let id = site.create().await;
        let guest = site.guest().await;
        let backup = guest.backups().take().await.unwrap();
        site.write(2).await;
        guest.backups().replace(&backup).await.unwrap();
        site.restart().await;
        site.until_serving().await;
        assert_eq!(site.id(), id);
        site.assert_keys(STORE, [1]).await;
        site.assert_keys(NOTES, [1]).await;
    });
}

#[test]
fn recovery_keeps_the_id() {
    with_site(3, async |site| {
        let id = site.create().await;
        site.instances[1..].iter().for_each(|instance| _ = instance.mount("empty"));
        site.restart().await;
        let guest = site.guest().await;
        let plans = guest.backups().plan_recovery().await.unwrap();
        guest.backups().recover(&plans[0]).await.unwrap();
        site.until_serving().await;
        assert_eq!(site.id(), id);
        for kind in BASE_KINDS {
            site.assert_keys(kind, [1]).await;
        }
    });
}

#[test]
fn backup_fails_while_a_restore_is_incomplete() {
    with_site(3, async |site| {
        let (_, backup) = lose_everything(site).await;
        let guest = site.guest().await;
        let maps = guest.backups().only(MAP);
        let is_pending =
            || site.instances[0].replica(MAP).record().state_of(MAP) != Some(KindState::Restoring);
        select(pin!(maps.restore(&backup)), pin!(wait_while(&site.world, MILLISECOND, is_pending))).await;
        site.world.sleep(5 * SECOND).await;
        for outcome in [maps.take().await, maps.take_stale().await] {
            let error = outcome.unwrap_err().to_string();
            assert!(error.contains("the restore of `kv` is incomplete"), "{error}");
        }
    });
}

#[test]
fn restore_that_a_store_refuses_leaves_a_waiting_map_to_its_old_data() {
    with_site(3, async |site| {
        site.create().await;
        let backup = site.guest().await.backups().take().await.unwrap();
        site.instances.iter().for_each(|instance| instance.delete_directory(MAP));
        site.restart().await;
        assert!(site.guest().await.backups().restore(&backup).await.is_err(), "the store has data");
        site.assert_waiting("the data of `kv` is missing").await;
    });
}

#[test]
fn store_that_starts_from_a_file_lets_no_other_kind_start_empty() {
    for is_complete in [true, false] {
        with_site(1, async |site| {
            site.create().await;
            let guest = site.guest().await;
            let backups = if is_complete { guest.backups() } else { guest.backups().only(STORE) };
            let backup = backups.take().await.unwrap();
            let instance = &site.instances[0];
            instance.mount("empty");
            let file = instance.machine.disk().open(&format!("empty/{STORE}/backup")).unwrap();
            file.append(&backup.into_bytes()).unwrap();
            site.restart().await;
            site.assert_waiting("is missing: the cluster has had it").await;
            site.assert_keys(STORE, [1]).await;
            let record = instance.replica(STORE).record();
            assert_eq!(Vec::from_iter(record.kinds_with_data()), [MAP, NOTES, STORE]);
        });
    }
}

#[test]
fn backup_of_one_kind_lets_no_other_kind_start_empty_later() {
    with_site(1, async |site| {
        site.create().await;
        let backup = site.guest().await.backups().only(STORE).take().await.unwrap();
        site.instances[0].mount("empty");
        site.configure(|settings| settings.kinds = vec![STORE.into()]);
        site.restart().await;
        site.guest().await.backups().restore(&backup).await.unwrap();
        site.configure(|settings| settings.kinds.push(NOTES.into()));
        site.restart().await;
        site.assert_waiting("the data of `notes` is missing").await;
    });
}

#[test]
fn guest_follows_its_seed_address_to_the_restored_cluster() {
    with_site(1, async |site| {
        site.create().await;
        let guest = site.guest().await;
        let backup = guest.backups().take().await.unwrap();
        site.instances[0].mount("empty");
        site.world.apply(&Fault::partition(guest.machine_id(), site.instances[0].machine.id())).unwrap();
        site.restart().await;
        site.guest().await.backups().restore(&backup).await.unwrap();
        site.world.apply(&Fault::Heal).unwrap();
        site.world.sleep(90 * SECOND).await;
        assert_eq!(guest.backups().take().await.unwrap().parts().len(), 3);
    });
}
