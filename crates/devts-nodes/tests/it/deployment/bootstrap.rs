//! The first start of a store, and the guard against an unintended one.

use super::fleet::{Settings, voters, with_fleet};
use devts_fixtures::{SECOND, from_seeds, logs};
use futures_util::future::join_all;
use std::time::Duration;

const GUARDED: Settings = Settings { expect: 3, may_bootstrap: false };

#[test]
#[ignore = "slow"]
fn more_instances_than_expected_form_one_store() {
    from_seeds("cargo test -p devts-nodes --test it form_one_store", |seed| {
        with_fleet(seed, async |fleet| {
            let count = 3 + seed as usize % 7;
            let spread = [1, 100, 500, 3000][seed as usize % 4];
            let instances = join_all((0..count).map(async |_| {
                fleet.world.sleep(Duration::from_millis(fleet.world.random() % spread)).await;
                fleet.start(Settings::THREE).await
            }))
            .await;
            let are_ready = || instances.iter().all(|instance| instance.process.ready().is_ok());
            assert!(fleet.within(10 * SECOND, are_ready).await, "{count} instances did not become ready");
            assert_eq!(logs::count("bootstrapping a new store"), 1);
            assert_eq!(voters(&instances).await, 3);
            Ok(())
        });
    });
}

#[test]
fn guard_keeps_an_empty_store_from_replacing_a_lost_one() {
    with_fleet(1, async |fleet| {
        fleet.deploy(3, Settings::THREE).await.iter().for_each(|instance| fleet.kill(instance));
        let instances = join_all([GUARDED; 3].map(|settings| fleet.start(settings))).await;
        let none_serves = || instances.iter().all(|instance| instance.process.can_serve().is_err());
        assert!(fleet.throughout(30 * SECOND, none_serves).await);
        assert!(instances[0].process.can_serve().unwrap_err().to_string().contains("devts init"));
        assert_eq!(logs::count("bootstrapping a new store"), 1);
        assert!(logs::count("devts init") >= 3);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn guarded_instances_join_an_existing_store() {
    with_fleet(2, async |fleet| {
        let old = fleet.deploy(3, Settings::THREE).await;
        old[0].services.store().put("key", "value").await?;
        let new = fleet.deploy(3, GUARDED).await;
        fleet.terminate_all(&old, 30 * SECOND).await;
        assert_eq!(new[0].services.store().get("key").await?.unwrap().value, "value");
        Ok(())
    });
}

/// Otherwise a platform would terminate the instance that has the last replica.
#[test]
fn guarded_instance_does_not_serve_beside_a_store_without_a_quorum() {
    with_fleet(4, async |fleet| {
        let old = fleet.deploy(3, Settings::THREE).await;
        old[1..].iter().for_each(|instance| fleet.kill(instance));
        let new = fleet.start(GUARDED).await;
        assert!(fleet.throughout(10 * SECOND, || new.process.can_serve().is_err()).await);
        Ok(old[0].process.can_serve()?)
    });
}

/// The voters are present, so the new node joins their store. But their disks stall, so no leader
/// sends it the data.
#[test]
fn guarded_instance_does_not_serve_with_an_empty_replica() {
    with_fleet(5, async |fleet| {
        let old = fleet.deploy(3, Settings::THREE).await;
        for instance in &old {
            instance.machine.disk().set_speed(Some(100));
        }
        _ = old[0].services.store().put("key", vec![0; 100_000]).await;
        let new = fleet.start(GUARDED).await;
        assert!(fleet.throughout(10 * SECOND, || new.process.can_serve().is_err()).await);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn new_instances_do_not_replace_a_store_that_has_lost_its_quorum() {
    with_fleet(3, async |fleet| {
        let old = fleet.deploy(3, Settings::THREE).await;
        old[1..].iter().for_each(|instance| fleet.kill(instance));
        let new = join_all([Settings::THREE; 4].map(|settings| fleet.start(settings))).await;
        assert!(fleet.throughout(20 * SECOND, || new.iter().all(|new| new.process.ready().is_err())).await);
        assert_eq!(logs::count("bootstrapping a new store"), 1);
        assert!(new[0].process.ready().unwrap_err().to_string().contains("no quorum"));
        Ok(())
    });
}
