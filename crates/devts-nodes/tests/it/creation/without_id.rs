//! Data that has no cluster id, because 0.1.6 or a cluster on loopback has written it.

use super::instance::Instance;
use super::replica::{BASE_KINDS, MAP, Replica};
use super::site::{Site, with_site};
use devts::__private::founding::IdState;
use devts::sim::Fault;
use devts_fixtures::{MINUTE, SECOND};
use std::fs;
use std::path::Path;

/// Gives each instance the map of the sample of 0.1.6, and no other node.
fn load_sample(site: &Site) {
    site.configure(|settings| settings.kinds = vec![MAP.into()]);
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/services/0.1.6");
    for (index, instance) in site.instances.iter().enumerate() {
        let disk = instance.machine.disk();
        for entry in fs::read_dir(sample.join(format!("instance-{index}/kv"))).unwrap() {
            let entry = entry.unwrap();
            let file = disk.open(&format!("data/kv/{}", entry.file_name().display())).unwrap();
            file.append(&fs::read(entry.path()).unwrap()).unwrap();
        }
    }
}

async fn count_keys(instance: &Instance) -> usize {
    let Replica::Map(map) = instance.replica(MAP) else { unreachable!() };
    map.scan("").await.unwrap().len()
}

/// Runs the only instance on loopback, and writes the key 7 to each kind.
async fn write_on_loopback(site: &Site) {
    let seeds = site.instances[0].settings.get().seeds;
    site.configure(|settings| settings.seeds = "127.0.0.1:4000".into());
    site.restart().await;
    site.until_serving().await;
    site.write(7).await;
    assert_eq!(site.id().state, IdState::Draft);
    site.instances[0].kill();
    site.configure(|settings| settings.seeds = seeds.clone());
}

/// Starts the instances, and asserts that they serve without an operator and keep an agreed id.
async fn assert_gets_an_agreed_id(site: &Site) {
    site.restart().await;
    site.until_serving().await;
    site.world.sleep(20 * SECOND).await;
    let id = site.id();
    assert_eq!(id.state, IdState::Agreed);
    assert!(!site.guest().await.init(&[]).await.unwrap().is_new);
    site.instances.iter().for_each(Instance::power_off);
    site.restart().await;
    site.until_serving().await;
    assert_eq!(site.id(), id);
}

/// Starts an instance with the seed addresses of a cluster that `init` has created.
async fn assert_is_refused(stranger: &Instance, created: &Site) {
    created.create().await;
    stranger.settings.with(|settings| {
        settings.seeds = created.instances[0].settings.get().seeds;
        settings.expect = 3;
    });
    // The second start finds what the first one has saved.
    for _ in 0..2 {
        stranger.restart();
        created.world.sleep(MINUTE).await;
        assert!(stranger.failure().is_some(), "{:?}", stranger.probe());
    }
    for kind in BASE_KINDS {
        created.assert_keys(kind, [1]).await;
    }
}

#[test]
fn data_of_0_1_6_needs_no_init_and_gets_an_agreed_id() {
    with_site(3, async |site| {
        load_sample(site);
        assert_gets_an_agreed_id(site).await;
        for instance in &site.instances {
            assert_ne!(count_keys(instance).await, 0);
        }
    });
}

#[test]
fn data_from_loopback_needs_no_init_and_gets_an_agreed_id() {
    with_site(1, async |site| {
        write_on_loopback(site).await;
        assert_gets_an_agreed_id(site).await;
        for kind in BASE_KINDS {
            site.assert_keys(kind, [7]).await;
        }
    });
}

#[test]
fn created_cluster_refuses_data_of_0_1_6() {
    with_site(3, async |site| {
        load_sample(site);
        assert_is_refused(&site.instances[0], &Site::new(&site.world, "p", 3)).await;
    });
}

#[test]
fn created_cluster_refuses_data_from_loopback() {
    for kind in BASE_KINDS {
        with_site(1, async |site| {
            site.configure(|settings| settings.kinds = vec![kind.into()]);
            write_on_loopback(site).await;
            assert_is_refused(&site.instances[0], &Site::new(&site.world, "p", 3)).await;
        });
    }
}

/// The cluster is out of reach at first, so the node must not give the data an id while it is joining.
#[test]
fn created_cluster_takes_data_over_on_request() {
    with_site(3, async |site| {
        load_sample(site);
        let created = Site::new(&site.world, "p", 3);
        let id = created.create().await;
        let stranger = &site.instances[0];
        stranger.settings.with(|settings| settings.seeds = created.instances[0].settings.get().seeds);
        stranger.machine.disk().open("data/kv/take-over").unwrap();
        site.world.apply(&Fault::isolate(stranger.machine.id(), 6)).unwrap();
        stranger.restart();
        site.world.sleep(3 * SECOND).await;
        site.world.apply(&Fault::Heal).unwrap();
        site.world.sleep(MINUTE).await;
        assert_eq!((stranger.probe(), stranger.replica(MAP).record().id), (Ok(()), id));
        assert!(count_keys(stranger).await > 1);
    });
}

#[test]
fn lost_record_is_named_and_gets_no_second_id() {
    for kind in BASE_KINDS {
        with_site(1, async |site| {
            let id = site.create().await;
            let instance = &site.instances[0];
            instance.kill();
            instance.machine.disk().remove(&format!("data/{kind}/devts.cluster")).unwrap();
            instance.start();
            site.world.sleep(5 * SECOND).await;
            let failure = instance.failure().unwrap_or_default();
            assert!(
                failure.contains("`devts.cluster` is missing") && failure.contains(kind),
                "{kind}: {failure}"
            );

            instance.machine.disk().open(&format!("data/{kind}/take-over")).unwrap();
            site.restart().await;
            site.until_serving().await;
            assert_eq!(site.id(), id);
            site.assert_keys(kind, [1]).await;
        });
    }
}

#[test]
fn programs_on_loopback_do_not_inherit_the_kinds_of_a_shared_directory() {
    with_site(1, async |site| {
        write_on_loopback(site).await;
        site.configure(|settings| {
            settings.seeds = "127.0.0.1:4000".into();
            settings.kinds = vec!["kv#carts".into()];
        });
        site.restart().await;
        site.write(1).await;
        let record = site.instances[0].replica("kv#carts").record();
        assert_eq!(Vec::from_iter(record.kinds_with_data()), ["kv#carts"]);
    });
}
