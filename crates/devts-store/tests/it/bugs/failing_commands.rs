//! A command that makes `apply` fail on every replica, and how an operator gets past it.

use super::{Bug, DELAYED_POISON, Instance, KINDS, Kind, Setup, id_in};
use crate::disk_machine::UNTIL_SYNCED;
use devts::Result;
use devts::sim::{Machine, World};
use devts_fixtures::disks::{directory, power_cycle, wipe};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::POISON;
use devts_fixtures::{SECOND, logs};
use devts_nodes::backup::Backups;
use futures_util::future::{join, join_all, select_all};

fn reboot(world: &World, hosts: &[Machine]) -> Vec<Machine> {
    world.take_panics();
    hosts.iter().map(|host| power_cycle(world, host)).collect()
}

/// Returns the error of the first instance that stops.
async fn first_error(instances: &[Instance]) -> String {
    let (stopped, ..) = select_all(instances.iter().map(|instance| Box::pin(instance.stopped()))).await;
    stopped.unwrap_err().to_string()
}

/// Starts a store with the entry `before`, and makes it fail on `entry`. Returns the error.
async fn break_store(setup: &Setup, hosts: &[Machine], entry: &'static str) -> Result<String> {
    let instances = setup.start_all(hosts).await?;
    instances[0].add("before").await?;
    Ok(join(first_error(&instances), instances[0].add(entry)).await.0)
}

async fn assert_all_have(instances: &[Instance], entries: &[&'static str]) -> Result {
    for instance in instances {
        assert_eq!(instance.read().await?, entries);
    }
    Ok(())
}

#[test]
fn skipped_command_stays_skipped_without_the_variable_and_with_a_corrected_binary() {
    for kind in KINDS {
        with_hosts(1, async |world, hosts| {
            let buggy = Setup::new(kind, Bug::Fails);
            let error = break_store(&buggy, &hosts[..3], POISON).await?;
            assert!(error.contains("planted bug") && !error.contains(POISON), "{error}");
            let skip = id_in(&error).unwrap();
            let name = format!("failed-command-{skip}.cbor");
            let copy = hosts.iter().find_map(|host| directory(host, "store").read(&name).ok());
            assert!(error.contains(&name) && copy.unwrap().ends_with(POISON.as_bytes()), "{error}");

            let rebooted = reboot(world, &hosts[..3]);
            let instances = Setup { skip, ..buggy }.start_all(&rebooted).await?;
            instances[1].add("after").await?;
            world.sleep(UNTIL_SYNCED + 4 * SECOND).await;
            assert_eq!(logs::count("skipped command"), 3);
            assert_eq!(logs::count("no longer needs DEVTS_SKIP"), 3);

            let all = [reboot(world, &rebooted), hosts[3..4].to_vec()].concat();
            let instances = Setup::new(kind, Bug::None).start_all(&all).await?;
            assert_all_have(&instances, &["before", "after"]).await
        });
    }
}

#[test]
fn corrected_binary_applies_a_command_that_was_not_skipped() {
    for kind in KINDS {
        with_hosts(2, async |world, hosts| {
            break_store(&Setup::new(kind, Bug::Fails), &hosts[..3], POISON).await?;
            let instances = Setup::new(kind, Bug::None).start_all(&reboot(world, &hosts[..3])).await?;
            assert_all_have(&instances, &["before", POISON]).await
        });
    }
}

#[test]
fn advice_for_a_second_failing_command_keeps_the_first() {
    with_hosts(6, async |world, hosts| {
        let instances = Setup::new(Kind::Memory, Bug::None).start_all(&hosts[..3]).await?;
        for entry in ["before", POISON, POISON, "after"] {
            instances[0].add(entry).await?;
        }
        let mut setup = Setup::new(Kind::Memory, Bug::Fails);
        for _ in 0..2 {
            let run = async |host: Machine| Result::Ok(setup.start(&host).await?.stopped().await?);
            let runs = reboot(world, &hosts[..3]).into_iter().map(|host| Box::pin(run(host)));
            let error = select_all(runs).await.0.unwrap_err().to_string();
            setup.skip = id_in(&error).expect(&error);
        }
        assert_all_have(&setup.start_all(&reboot(world, &hosts[..3])).await?, &["before", "after"]).await
    });
}

#[test]
fn skipped_timer_is_removed() {
    with_hosts(3, async |world, hosts| {
        let buggy = Setup::new(Kind::Memory, Bug::Fails);
        let skip = id_in(&break_store(&buggy, &hosts[..3], DELAYED_POISON).await?).unwrap();
        let instances = Setup { skip, ..buggy }.start_all(&reboot(world, &hosts[..3])).await?;
        world.sleep(10 * SECOND).await;
        assert_eq!(instances[0].gauge("devts_store_timers_pending").await, 0);
        assert_all_have(&instances, &["before", DELAYED_POISON]).await
    });
}

#[test]
fn panic_in_a_batch_is_narrowed_down_by_the_next_start_and_costs_only_its_command() {
    with_hosts(4, async |world, hosts| {
        let buggy = Setup::new(Kind::Disk, Bug::Fails);
        let instances = buggy.start_all(&hosts[..3]).await?;
        instances[0].add("before").await?;
        instances.iter().for_each(|instance| instance.before(POISON, || panic!("planted bug")));
        let writes = join_all(["a", "b", "c", POISON, "d"].map(|entry| instances[0].add(entry)));
        join(first_error(&instances), writes).await;
        let error = instances[0].stopped().await.unwrap_err().to_string();
        assert!(error.contains("applies them one at a time") && id_in(&error).is_none(), "{error}");

        // The mark is not synced, so only a restart of the process is certain to find it.
        join_all(instances.iter().map(Instance::stopped)).await;
        let skip = id_in(&first_error(&buggy.start_all(&hosts[..3]).await?).await).unwrap();
        let instances = Setup { skip, ..buggy }.start_all(&reboot(world, &hosts[..3])).await?;
        assert_all_have(&instances, &["before", "a", "b", "c", "d"]).await
    });
}

#[test]
fn backup_after_a_skip_restores_without_the_variable() {
    for kind in KINDS {
        with_hosts(5, async |world, hosts| {
            let buggy = Setup::new(kind, Bug::Fails);
            let skip = id_in(&break_store(&buggy, &hosts[..3], POISON).await?).unwrap();
            let rebooted = reboot(world, &hosts[..3]);
            let instances = Setup { skip, ..buggy.clone() }.start_all(&rebooted).await?;
            world.sleep(10 * SECOND).await;
            let backup = Backups::new(instances[0].node()).take().await?;

            let new = reboot(world, &rebooted);
            new.iter().for_each(|host| ["store", "engine"].into_iter().for_each(|name| wipe(host, name)));
            let instances = buggy.start_all(&new).await?;
            Backups::new(instances[0].node()).restore(&backup).await?;
            assert_all_have(&instances, &["before"]).await
        });
    }
}
