//! A stop either keeps the quorum of the store or fails, unless the whole cluster is being shut down.

use super::fleet::{Fleet, Instance, Settings, with_fleet};
use devts::sim::Fault;
use devts_fixtures::{SECOND, logs, slow_one_way};
use futures_util::future::{join, join_all, select};
use std::pin::pin;
use std::time::Duration;

const KUBERNETES: Duration = Duration::from_secs(30);

fn pause(fleet: &Fleet, instances: &[Instance], time: Duration) {
    for instance in instances {
        fleet.world.apply(&Fault::pause(instance.machine.id(), time)).unwrap();
    }
}

async fn assert_stops_fail(fleet: &Fleet, instances: &[Instance]) {
    for (_, error) in join_all(instances.iter().map(|old| fleet.try_terminate(old, KUBERNETES))).await {
        assert!(error.as_ref().is_some_and(|error| error.contains("without a quorum")), "{error:?}");
    }
}

#[test]
#[ignore = "slow"]
fn handover_waits_for_replacements_that_stall() {
    with_fleet(1, async |fleet| {
        let old = fleet.deploy(3, Settings::THREE).await;
        let new = fleet.deploy(3, Settings::THREE).await;
        pause(fleet, &new, 16 * SECOND);
        assert!(!fleet.terminate_all(&old, KUBERNETES).await.contains(&None));
        fleet.world.sleep(12 * SECOND).await;
        new[0].services.store().put("the store", "has a quorum").await?;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn votes_move_to_starved_replacements_under_continuous_writes() {
    with_fleet(2, async |fleet| {
        let old = fleet.deploy(3, Settings::THREE).await;
        let new = fleet.deploy(3, Settings::THREE).await;
        for node in new.iter().map(|instance| instance.machine.id()) {
            fleet.world.apply(&Fault::Starve { node, delay: SECOND / 4, time: KUBERNETES })?;
        }
        let write = async {
            loop {
                _ = old[0].services.store().put("load", "").await;
                fleet.world.sleep(SECOND / 10).await;
            }
        };
        select(pin!(fleet.terminate_all(&old, KUBERNETES)), pin!(write)).await;
        fleet.world.sleep(KUBERNETES).await;
        new[0].services.store().put("the store", "has a quorum").await?;
        Ok(())
    });
}

/// The votes move together, so the replacements have to elect a leader while all their tasks run late.
#[test]
#[ignore = "slow"]
fn starved_instances_are_replaced_all_at_once() {
    for seed in 0..6 {
        with_fleet(seed, async |fleet| {
            let old = fleet.deploy(3, Settings::THREE).await;
            let new = fleet.deploy(3, Settings::THREE).await;
            for node in old.iter().chain(&new).map(|instance| instance.machine.id()) {
                fleet.world.apply(&Fault::Starve { node, delay: SECOND * 2 / 5, time: 2 * KUBERNETES })?;
            }
            fleet.world.sleep(5 * SECOND).await;
            assert!(!fleet.terminate_all(&old, KUBERNETES).await.contains(&None), "seed {seed}");
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn stop_fails_in_time_if_the_replacements_never_take_the_votes() {
    with_fleet(3, async |fleet| {
        let old = fleet.deploy(3, Settings::THREE).await;
        pause(fleet, &fleet.deploy(3, Settings::THREE).await, 60 * SECOND);
        assert_stops_fail(fleet, &old).await;
        Ok(())
    });
}

#[test]
fn stop_beside_a_crashed_voter_fails() {
    with_fleet(4, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        fleet.kill(&instances[0]);
        assert_stops_fail(fleet, &instances[1..2]).await;
        Ok(())
    });
}

#[test]
fn stop_beside_a_crashed_voter_waits_for_its_replacement() {
    with_fleet(5, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        fleet.kill(&instances[0]);
        let replace = async {
            fleet.world.sleep(12 * SECOND).await;
            fleet.deploy(1, Settings::THREE).await
        };
        let (_, new) = join(fleet.terminate(&instances[1], KUBERNETES), replace).await;
        new[0].services.store().put("the store", "has a quorum").await?;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn whole_cluster_stops_without_waiting_for_a_handover() {
    for (count, crashed, at_once) in [(1, 0, 1), (3, 0, 1), (3, 1, 2), (3, 2, 1), (5, 0, 5), (4, 0, 1)] {
        with_fleet(6, async |fleet| {
            let instances = fleet.deploy(count, Settings { expect: count.min(3), ..Settings::THREE }).await;
            instances[..crashed].iter().for_each(|instance| fleet.kill(instance));
            for batch in instances[crashed..].chunks(at_once) {
                let exits = fleet.terminate_all(batch, 7 * SECOND).await;
                assert!(!exits.contains(&None), "{count} instances, {crashed} crashed, {at_once} at once");
            }
            Ok(())
        });
    }
}

#[test]
fn next_disk_can_be_lost_as_soon_as_a_replacement_can_serve() {
    with_fleet(7, async |fleet| {
        for old in fleet.deploy(3, Settings::THREE).await {
            fleet.kill(&old);
            let new = fleet.start(Settings::THREE).await;
            assert!(fleet.within(20 * SECOND, || new.process.can_serve().is_ok()).await);
            assert!(new.votes().await);
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn stop_long_after_that_of_another_voter_fails() {
    with_fleet(8, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        fleet.terminate(&instances[0], KUBERNETES).await;
        fleet.world.sleep(310 * SECOND).await;
        assert_stops_fail(fleet, &instances[1..2]).await;
        Ok(())
    });
}

#[test]
fn stop_soon_after_that_of_another_voter_warns() {
    with_fleet(9, async |fleet| {
        for (instance, warnings) in fleet.deploy(3, Settings::THREE).await.iter().zip([0, 1, 1]) {
            fleet.terminate(instance, KUBERNETES).await;
            assert_eq!(logs::count("remaining instances have no quorum"), warnings);
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn stop_beside_a_voter_whose_disk_is_full_or_hangs_fails() {
    for is_full in [true, false] {
        with_fleet(10, async |fleet| {
            let instances = fleet.deploy(3, Settings::THREE).await;
            let disk = instances[0].machine.disk();
            if is_full {
                disk.set_full(true)
            } else {
                disk.set_speed(Some(1))
            }
            _ = instances[1].services.store().put("key", vec![7; 1000]).await;
            fleet.world.sleep(5 * SECOND).await;
            assert_stops_fail(fleet, &instances[1..2]).await;
            Ok(())
        });
    }
}

#[test]
fn stop_beside_a_voter_that_cannot_reopen_its_disk_fails() {
    with_fleet(10, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        let disk = instances[0].machine.disk();
        disk.fail_next_sync();
        disk.set_exhausted(true);
        _ = instances[1].services.store().put("key", "value").await;
        fleet.world.sleep(5 * SECOND).await;
        assert_stops_fail(fleet, &instances[1..2]).await;
        Ok(())
    });
}

/// The new node knows only the founders as voters until it has the snapshot, so it sees no quorum.
#[test]
#[ignore = "slow"]
fn replacement_does_not_serve_during_a_long_transfer() {
    with_fleet(11, async |fleet| {
        let founders = fleet.deploy(3, Settings::THREE).await;
        let running = fleet.deploy(3, Settings::THREE).await;
        fleet.terminate_all(&founders, KUBERNETES).await;
        running[0].services.store().put("key", vec![7; 900_000]).await?;
        let machine = fleet.new_machine();
        fleet.world.apply(&slow_one_way(
            running.iter().map(|instance| instance.machine.id()).collect::<Vec<_>>(),
            machine.id(),
            Duration::ZERO,
            Some(15_000),
        ))?;
        let new = fleet.start_on(machine, Settings::THREE).await;
        assert!(fleet.throughout(50 * SECOND, || new.process.can_serve().is_err()).await);
        assert!(fleet.within(100 * SECOND, || new.process.ready().is_ok()).await);
        Ok(())
    });
}
