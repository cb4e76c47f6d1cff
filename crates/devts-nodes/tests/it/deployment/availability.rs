//! How many failures a store survives as a service grows and shrinks, and how it reports a shortfall.

use super::fleet::{Instance, Settings, voters, with_fleet};
use devts_fixtures::{SECOND, logs};

const ONE: Settings = Settings { expect: 1, may_bootstrap: true };
const WARNING: &str = "the store is less available than intended";

/// Returns the gauges for the number of failures that the store survives, and for whether that is too few.
async fn gauges(instance: &Instance) -> [Option<u64>; 2] {
    let stats = instance.services.store().node().stats().await.unwrap();
    ["devts_store_failures_tolerated", "devts_store_degraded"]
        .map(|name| stats.gauges.iter().find(|gauge| gauge.name == name).map(|gauge| gauge.value))
}

#[test]
#[ignore = "slow"]
fn growing_from_one_instance_to_three_ends_with_three_voters() {
    for later in [ONE, Settings::THREE] {
        with_fleet(1, async |fleet| {
            let mut instances = fleet.deploy(1, ONE).await;
            instances[0].services.store().put("key", "value").await?;
            instances.extend(fleet.deploy(2, later).await);
            fleet.world.sleep(12 * SECOND).await;
            assert_eq!(voters(&instances).await, 3);
            assert_eq!(gauges(&instances[0]).await, [Some(1), Some(0)]);
            fleet.kill(&instances[0]);
            assert_eq!(instances[1].services.store().get("key").await?.unwrap().value, "value");
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn service_that_expects_one_instance_can_shrink_back_to_one() {
    for (survivor, is_at_once) in [(0, true), (2, true), (0, false), (1, false)] {
        with_fleet(2, async |fleet| {
            let mut instances = fleet.deploy(1, ONE).await;
            instances.extend(fleet.deploy(2, ONE).await);
            fleet.world.sleep(12 * SECOND).await;
            assert_eq!(voters(&instances).await, 3);
            let survivor = instances.remove(survivor);
            for group in instances.chunks(if is_at_once { 2 } else { 1 }) {
                fleet.terminate_all(group, 5 * SECOND).await;
            }
            survivor.services.store().put("key", "value").await?;
            Ok(())
        });
    }
}

/// Two voters would both be needed, which is worse than the single one that was asked for.
#[test]
#[ignore = "slow"]
fn service_that_expects_one_instance_has_one_voter_on_two() {
    for stopped in 0..3 {
        with_fleet(6, async |fleet| {
            let mut instances = fleet.deploy(1, ONE).await;
            instances.extend(fleet.deploy(2, ONE).await);
            fleet.world.sleep(12 * SECOND).await;
            fleet.terminate(&instances.remove(stopped), 30 * SECOND).await;
            fleet.world.sleep(12 * SECOND).await;
            assert_eq!(voters(&instances).await, 1);
            Ok(())
        });
    }
}

#[test]
fn short_lived_instances_get_no_vote_beyond_the_expected_number() {
    with_fleet(5, async |fleet| {
        let service = fleet.deploy(1, ONE).await;
        let scripts = fleet.deploy(2, ONE).await;
        fleet.world.sleep(5 * SECOND).await;
        scripts.iter().for_each(|script| fleet.kill(script));
        service[0].services.store().put("key", "value").await?;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn missing_voter_is_reported_but_a_rolling_restart_is_not() {
    with_fleet(3, async |fleet| {
        let mut instances = fleet.deploy(3, Settings::THREE).await;
        for instance in &mut instances {
            fleet.terminate(instance, 30 * SECOND).await;
            fleet.world.sleep(10 * SECOND).await;
            *instance = fleet.start_on(instance.machine.clone(), Settings::THREE).await;
            fleet.world.sleep(2 * SECOND).await;
        }
        assert_eq!(logs::count(WARNING), 0);

        fleet.kill(&instances[2]);
        fleet.world.sleep(100 * SECOND).await;
        assert_eq!(logs::count(WARNING), 2, "each instance warns once");
        assert_eq!(gauges(&instances[0]).await, [Some(0), Some(1)]);

        fleet.deploy(1, Settings::THREE).await;
        fleet.world.sleep(3 * SECOND).await;
        assert_eq!(gauges(&instances[0]).await, [Some(1), Some(0)]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn two_instances_report_that_they_survive_no_failure() {
    for (count, expect, warnings) in [(1, 1, 0), (2, 1, 2), (2, 2, 2), (5, 3, 0)] {
        with_fleet(4, async |fleet| {
            let settings = Settings { expect, may_bootstrap: true };
            let instances = fleet.deploy(expect, settings).await;
            fleet.deploy(count - expect, settings).await;
            fleet.world.sleep(35 * SECOND).await;
            assert_eq!(logs::count(WARNING), warnings, "{count} instances with {expect} expected");
            assert_eq!(gauges(&instances[0]).await[1], Some(u64::from(warnings > 0)));
            Ok(())
        });
    }
}
