//! Situations in which users of similar systems have lost a quorum, data or jobs.

use super::fleet::{Fleet, Instance, Settings, voters, with_fleet};
use devts::Result;
use devts::sim::{Fault, Machine, Shared};
use devts_fixtures::disks::{Image, image_of, put_back};
use devts_fixtures::{MILLISECOND, SECOND, logs, wait_while};
use futures_util::future::{join, join_all};
use std::fmt::Debug;

const ONE: Settings = Settings { expect: 1, may_bootstrap: true };
const GUARDED: Settings = Settings { expect: 3, may_bootstrap: false };

/// Runs every case on a platform of its own, and names all those for which `holds` is false or fails. The
/// seed is the same, so cases that pick each instance in turn include the leader.
fn check<C: Copy + Debug>(
    cases: impl IntoIterator<Item = C>,
    holds: impl AsyncFn(&Fleet, C) -> Result<bool>,
) {
    let mut failures = Vec::new();
    for case in cases {
        with_fleet(1, async |fleet| {
            let outcome = holds(fleet, case).await;
            if !matches!(outcome, Ok(true)) {
                failures.push(format!("{case:?}: {outcome:?}"));
            }
            Ok(())
        });
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Deploys instances whose store has a value.
async fn deploy_with_data(fleet: &Fleet, count: usize, settings: Settings) -> Result<Vec<Instance>> {
    let instances = fleet.deploy(count, settings).await;
    instances[0].services.store().put("key", "value").await?;
    Ok(instances)
}

async fn become_ready(fleet: &Fleet, instances: &[Instance]) -> Result {
    let ready = || instances.iter().try_for_each(|instance| instance.process.ready());
    fleet.within(30 * SECOND, || ready().is_ok()).await;
    Ok(ready()?)
}

/// Returns whether all instances become ready, read the value of `deploy_with_data`, and can write.
async fn work(fleet: &Fleet, instances: &[Instance]) -> Result<bool> {
    become_ready(fleet, instances).await?;
    for instance in instances {
        if instance.services.store().get("key").await?.is_none() {
            return Ok(false);
        }
        instance.services.store().put("other key", "value").await?;
    }
    Ok(true)
}

async fn start_all_on(fleet: &Fleet, machines: &[Machine], settings: Settings) -> Vec<Instance> {
    join_all(machines.iter().map(|machine| fleet.start_on(machine.clone(), settings))).await
}

fn machines_of(instances: &[Instance]) -> Vec<Machine> {
    instances.iter().map(|instance| instance.machine.clone()).collect()
}

/// Removes all files from a machine's disk, and returns them.
fn take_files(machine: &Machine) -> Image {
    let image = image_of(machine);
    put_back(machine, &Image::new()).unwrap();
    image
}

#[test]
#[ignore = "slow"]
fn two_of_four_instances_stop_at_nearly_the_same_time() {
    check([0, 550, 5000], async |fleet, gap| {
        let mut instances = deploy_with_data(fleet, 3, Settings::THREE).await?;
        instances.extend(fleet.deploy(1, Settings::THREE).await);
        let second = async {
            fleet.world.sleep(gap * MILLISECOND).await;
            fleet.terminate(&instances[1], 30 * SECOND).await
        };
        join(fleet.terminate(&instances[0], 30 * SECOND), second).await;
        let has_survived = work(fleet, &instances[2..]).await?;
        instances[1] = fleet.start_on(instances[1].machine.clone(), Settings::THREE).await;
        Ok(has_survived && work(fleet, &instances[1..]).await?)
    });
}

#[test]
#[ignore = "slow"]
fn all_disks_return_at_other_addresses() {
    check(["new addresses", "swapped addresses"], async |fleet, case| {
        let old = deploy_with_data(fleet, 3, Settings::THREE).await?;
        fleet.terminate_all(&old, 30 * SECOND).await;
        let mut machines = machines_of(&old);
        let disks: Vec<_> = machines.iter().map(take_files).collect();
        machines.rotate_left(1);
        if case == "new addresses" {
            machines.fill_with(|| fleet.new_machine());
        }
        for (machine, files) in machines.iter().zip(disks) {
            for (name, bytes) in files {
                machine.disk().open(&name)?.append(&bytes)?;
            }
        }
        work(fleet, &start_all_on(fleet, &machines, GUARDED).await).await
    });
}

#[test]
#[ignore = "slow"]
fn each_instance_in_turn_returns_at_its_address_with_an_empty_disk() {
    with_fleet(1, async |fleet| {
        let mut instances = deploy_with_data(fleet, 3, Settings::THREE).await?;
        for instance in &mut instances {
            fleet.terminate(instance, 5 * SECOND).await;
            take_files(&instance.machine);
            *instance = fleet.start_on(instance.machine.clone(), GUARDED).await;
            assert!(fleet.within(20 * SECOND, || instance.process.can_serve().is_ok()).await);
        }
        assert!(work(fleet, &instances).await?);
        fleet.world.sleep(2 * SECOND).await;
        assert_eq!(voters(&instances).await, 3);
        Ok(())
    });
}

/// The replacement is there before the leader, which may first have to be elected, has missed the voter.
#[test]
#[ignore = "slow"]
fn voter_that_crashes_and_returns_at_once_with_an_empty_disk_votes_soon() {
    check(0..3, async |fleet, victim| {
        let old = deploy_with_data(fleet, 3, Settings::THREE).await?.remove(victim);
        fleet.kill(&old);
        take_files(&old.machine);
        let new = fleet.start_on(old.machine, GUARDED).await;
        assert!(fleet.within(20 * SECOND, || new.process.ready().is_ok()).await);
        fleet.world.sleep(4 * SECOND).await;
        Ok(new.votes().await)
    });
}

/// The machine vanishes without closing its connections, so its replacement is there before it is missed.
#[test]
#[ignore = "slow"]
fn next_voter_is_stopped_as_soon_as_the_replacement_of_a_vanished_one_serves() {
    check(0..3, async |fleet, lost| {
        let mut instances = deploy_with_data(fleet, 3, Settings::THREE).await?;
        instances.rotate_left(lost);
        fleet.world.apply(&Fault::power_off(instances[0].machine.id()))?;
        let new = fleet.start(GUARDED).await;
        assert!(fleet.within(30 * SECOND, || new.process.can_serve().is_ok()).await);
        fleet.terminate(&instances[1], 5 * SECOND).await;
        work(fleet, &[instances[2].clone(), new]).await
    });
}

#[test]
#[ignore = "slow"]
fn only_instance_with_the_data_crashes_while_the_service_grows() {
    check([0, 300, 550, 800], async |fleet, delay| {
        let first = deploy_with_data(fleet, 1, ONE).await?.remove(0);
        let mut instances = join_all([Settings::THREE; 2].map(|settings| fleet.start(settings))).await;
        fleet.world.sleep(delay * MILLISECOND).await;
        fleet.kill(&first);
        fleet.world.sleep(15 * SECOND).await;
        instances.push(fleet.start_on(first.machine, Settings::THREE).await);
        let works = work(fleet, &instances).await?;
        fleet.world.sleep(12 * SECOND).await;
        Ok(works && voters(&instances).await == 3)
    });
}

#[test]
#[ignore = "slow"]
fn replacements_that_cannot_reach_the_running_instances_wait_for_their_store() {
    with_fleet(1, async |fleet| {
        let old = deploy_with_data(fleet, 3, Settings::THREE).await?;
        let machines = [(); 3].map(|()| fleet.new_machine());
        let old_ids = [0, 1, 2].map(|index| old[index].machine.id());
        fleet.world.apply(&Fault::partition(old_ids, machines.each_ref().map(Machine::id)))?;
        let new = start_all_on(fleet, &machines, GUARDED).await;
        let none_serves = || new.iter().all(|instance| instance.process.can_serve().is_err());
        assert!(fleet.throughout(15 * SECOND, none_serves).await);
        fleet.world.apply(&Fault::Heal)?;
        let all_serve = || new.iter().all(|instance| instance.process.can_serve().is_ok());
        assert!(fleet.within(90 * SECOND, all_serve).await);
        fleet.terminate_all(&old, 5 * SECOND).await;
        assert!(work(fleet, &new).await?);
        Ok(())
    });
}

/// The retired disks were a quorum once. They must not become one again while the current voter is down.
#[test]
#[ignore = "slow"]
fn instances_that_were_scaled_away_return_with_their_old_disks() {
    check([1, 2], async |fleet, at_once| {
        let first = fleet.deploy(1, ONE).await.remove(0);
        let retired = fleet.deploy(2, ONE).await;
        fleet.world.sleep(12 * SECOND).await;
        assert_eq!(voters(&retired).await, 2);
        for group in retired.chunks(at_once) {
            fleet.terminate_all(group, 5 * SECOND).await;
        }
        first.services.store().put("key", "value").await?;
        fleet.terminate(&first, 30 * SECOND).await;
        let mut instances = start_all_on(fleet, &machines_of(&retired), ONE).await;
        fleet.world.sleep(5 * SECOND).await;
        assert!(instances[0].services.store().put("stale", "write").await.is_err());
        instances.push(fleet.start_on(first.machine, ONE).await);
        work(fleet, &instances).await
    });
}

/// Six instances in a row are replaced while they run the job. Docker kills them after 10 s.
#[test]
#[ignore = "slow"]
fn long_job_does_not_become_a_dead_letter_through_deployments() {
    check([30, 10], async |fleet, kill_timeout| {
        let mut worker = fleet.deploy(3, Settings::THREE).await.remove(0);
        worker.services.queue("exports").push(1_u32).await?;
        for _ in 0..6 {
            let is_running = Shared::<bool>::default();
            let started = is_running.clone();
            worker.services.queue::<u32>("exports").max_attempts(2).workers(1, async move |_| {
                started.set(true);
                std::future::pending::<()>().await;
            });
            if !fleet.within(60 * SECOND, || is_running.get()).await {
                return Ok(false);
            }
            let next = fleet.deploy(1, GUARDED).await.remove(0);
            fleet.terminate(&std::mem::replace(&mut worker, next), kill_timeout * SECOND).await;
        }
        let stats = worker.services.queue::<u32>("exports").stats().await?;
        Ok(stats.dead == 0 && stats.unfinished() == 1)
    });
}

#[test]
#[ignore = "slow"]
fn instances_that_each_expect_one_form_one_store_when_they_start_together() {
    check([(2, 0), (5, 0), (3, 100), (3, 400)], async |fleet, (count, gap)| {
        let instances = join_all((0..count).map(async |index| {
            fleet.world.sleep(index * gap * MILLISECOND).await;
            fleet.start(ONE).await
        }))
        .await;
        fleet.world.sleep(10 * SECOND).await;
        instances[0].services.store().put("key", "value").await?;
        Ok(work(fleet, &instances).await? && logs::count("bootstrapping a new store") == 1)
    });
}

/// The spare's machine vanishes just before the only voter is restarted with its disk.
#[test]
#[ignore = "slow"]
fn only_voter_does_not_hand_its_vote_to_a_spare_that_has_just_vanished() {
    check([0, 1000, 3000], async |fleet, gap| {
        let voter = deploy_with_data(fleet, 1, ONE).await?.remove(0);
        let spare = fleet.deploy(1, ONE).await.remove(0);
        fleet.world.sleep(2 * SECOND).await;
        fleet.world.apply(&Fault::power_off(spare.machine.id()))?;
        fleet.world.sleep(gap * MILLISECOND).await;
        // The stop may fail, because it cannot tell whether the spare is still running.
        fleet.try_terminate(&voter, 30 * SECOND).await;
        work(fleet, &[fleet.start_on(voter.machine, ONE).await]).await
    });
}

/// Kills each of three instances while the store is being created, and starts another in its place.
fn interrupt_first_start(keeps_disk: bool) {
    check([(0, 10), (1, 10), (2, 10), (0, 30)], async |fleet, (victim, delay)| {
        let mut instances = join_all([Settings::THREE; 3].map(|settings| fleet.start(settings))).await;
        wait_while(&fleet.world, MILLISECOND, || logs::count("bootstrapping a new store") == 0).await;
        fleet.world.sleep(delay * MILLISECOND).await;
        let lost = instances.remove(victim);
        fleet.kill(&lost);
        fleet.world.sleep(SECOND).await;
        let machine = if keeps_disk { lost.machine } else { fleet.new_machine() };
        instances.push(fleet.start_on(machine, Settings::THREE).await);
        // Only the founder has the initial state. If its disk is lost before it has replicated that, the
        // store has no data yet, and the other voters must tell the operator to start over.
        let names_founder = |instance: &Instance| {
            instance
                .process
                .ready()
                .is_err_and(|reason| reason.to_string().contains("waiting for its founder"))
        };
        let are_ready = become_ready(fleet, &instances).await.is_ok();
        Ok(are_ready || (!keeps_disk && instances[..2].iter().all(names_founder)))
    });
}

#[test]
#[ignore = "slow"]
fn instance_is_restarted_during_the_first_start() {
    interrupt_first_start(true);
}

#[test]
#[ignore = "slow"]
fn instance_is_replaced_during_the_first_start() {
    interrupt_first_start(false);
}
