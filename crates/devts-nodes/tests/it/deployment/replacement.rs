//! Replaces all instances by new ones with empty disks, while jobs are pushed and run.

use super::fleet::{Fleet, Instance, Settings, voters, with_fleet};
use devts::rt::Runtime;
use devts::sim::Shared;
use devts_fixtures::SECOND;
use futures_util::future::{Either, select};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

const KILL_TIMEOUTS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(30)];

/// A service whose clients push numbered jobs through a load balancer.
struct Shop<'a> {
    fleet: &'a Fleet,
    instances: Shared<Vec<Instance>>,
    accepted: Shared<BTreeSet<u64>>,
    done: Shared<Vec<u64>>,
    /// The longest time that a push has taken.
    slowest: Shared<Duration>,
}

impl Shop<'_> {
    /// Starts instances, and waits as a platform does: until their probes succeed.
    async fn add(&self, count: usize) -> Vec<Instance> {
        let new = futures_util::future::join_all((0..count).map(|_| self.fleet.start(Settings::THREE))).await;
        for instance in &new {
            let done = self.done.clone();
            let machine = instance.machine.clone();
            instance.services.queue::<u64>("jobs").workers(4, async move |job| {
                machine.sleep(SECOND / 2).await;
                done.with(|done| done.push(job));
            });
        }
        let can_serve = || new.iter().all(|instance| instance.process.can_serve().is_ok());
        assert!(self.fleet.within(20 * SECOND, can_serve).await);
        self.instances.with(|instances| instances.extend(new.clone()));
        new
    }

    async fn push_jobs(&self) {
        let world = &self.fleet.world;
        for job in 0..u64::MAX {
            world.sleep(SECOND / 4).await;
            let mut serving = self.instances.get();
            serving.retain(|instance| instance.machine.is_up() && instance.process.can_serve().is_ok());
            let instance = &serving[world.random() as usize % serving.len()];
            let started = world.now();
            let push = instance.services.queue("jobs").push(job).into_future();
            if let Either::Left((Ok(_), _)) = select(pin!(push), world.sleep(5 * SECOND)).await {
                self.accepted.with(|accepted| accepted.insert(job));
                self.slowest.set(self.slowest.get().max(world.now() - started));
            }
        }
    }
}

/// What a deployment has done to the jobs.
struct Outcome {
    repeated: usize,
    slowest_push: Duration,
}

/// Runs `deployment` on three instances under load, and checks that every accepted job is run.
fn under_load(seed: u64, deployment: impl AsyncFnOnce(&Shop<'_>, Vec<Instance>)) -> Outcome {
    let mut outcome = None;
    with_fleet(seed, async |fleet| {
        let shop = Shop {
            fleet,
            instances: Shared::default(),
            accepted: Shared::default(),
            done: Shared::default(),
            slowest: Shared::default(),
        };
        let first = shop.add(3).await;
        let deployment = async {
            fleet.world.sleep(2 * SECOND).await;
            deployment(&shop, first).await;
            fleet.world.sleep(2 * SECOND).await;
        };
        select(pin!(shop.push_jobs()), pin!(deployment)).await;
        let done = || shop.done.get().into_iter().collect::<BTreeSet<u64>>();
        assert!(fleet.within(30 * SECOND, || shop.accepted.get().is_subset(&done())).await, "jobs are lost");
        assert!(shop.accepted.get().len() > 10);
        let mut running = shop.instances.get();
        running.retain(|instance| instance.machine.is_up());
        running[0].services.store().put("the store", "has a quorum").await?;
        assert_eq!(voters(&running).await, running.len().min(3));
        let repeated = shop.done.get().len() - done().len();
        outcome = Some(Outcome { repeated, slowest_push: shop.slowest.get() });
        Ok(())
    });
    outcome.unwrap()
}

#[test]
#[ignore = "slow"]
fn instances_are_replaced_one_at_a_time_with_a_surge() {
    for (seed, timeout) in (1..).zip(KILL_TIMEOUTS) {
        let outcome = under_load(seed, async |shop, old| {
            for instance in &old {
                shop.add(1).await;
                shop.fleet.terminate(instance, timeout).await;
            }
        });
        assert_eq!(outcome.repeated, 0);
        assert!(outcome.slowest_push < SECOND, "an election timed out: {:?}", outcome.slowest_push);
    }
}

#[test]
fn instances_are_stopped_before_their_replacements_start() {
    for (seed, timeout) in (1..).zip(KILL_TIMEOUTS) {
        let outcome = under_load(seed, async |shop, old| {
            for instance in &old {
                shop.fleet.terminate(instance, timeout).await;
                shop.add(1).await;
            }
        });
        assert_eq!(outcome.repeated, 0);
    }
}

#[test]
#[ignore = "slow"]
fn all_instances_are_replaced_together() {
    for (seed, timeout) in (1..).zip([4 * SECOND, 5 * SECOND, 30 * SECOND]) {
        let outcome = under_load(seed, async |shop, old| {
            shop.add(3).await;
            shop.fleet.terminate_all(&old, timeout).await;
        });
        assert_eq!(outcome.repeated, 0);
    }
}

#[test]
#[ignore = "slow"]
fn another_voter_can_be_lost_right_after_a_handover() {
    for seed in 0..3 {
        under_load(seed, async |shop, old| {
            shop.add(1).await;
            shop.fleet.terminate(&old[seed as usize], 5 * SECOND).await;
            shop.fleet.world.sleep(Duration::from_millis(shop.fleet.world.random() % 2000)).await;
            shop.fleet.kill(&old[(seed as usize + 1) % 3]);
            shop.add(1).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn replacement_of_a_crashed_voter_takes_its_vote_at_once() {
    under_load(1, async |shop, old| {
        for instance in &old {
            shop.fleet.kill(instance);
            shop.fleet.world.sleep(SECOND).await;
            shop.add(1).await;
            shop.fleet.world.sleep(2 * SECOND).await;
        }
    });
}

/// Machines that are reused keep their address and their disk.
fn scale_up_and_down(replacements: usize) {
    with_fleet(1, async |fleet| {
        let mut running = fleet.deploy(3, Settings::THREE).await;
        let mut unused = Vec::new();
        for round in 0..replacements {
            let random = fleet.world.random() as usize;
            let machine = unused.pop().filter(|_| round % 2 == 0).unwrap_or_else(|| fleet.new_machine());
            let new = fleet.start_on(machine, Settings::THREE).await;
            assert!(fleet.within(20 * SECOND, || new.process.ready().is_ok()).await, "round {round}");
            new.services.store().put("round", round.to_string()).await?;
            running.push(new);
            if running.len() == 12 || (running.len() > 3 && random.is_multiple_of(8)) {
                running.rotate_left(random % 3);
                let stopped = running.split_off(3);
                fleet.terminate_all(&stopped, 5 * SECOND).await;
                unused.extend(stopped.into_iter().map(|instance| instance.machine));
            }
        }
        fleet.world.sleep(15 * SECOND).await;
        assert_eq!(voters(&running).await, 3);
        let node = running[0].services.store().node();
        assert_eq!(node.view().len(), 3 * running.len());
        // At most 64 failed nodes are remembered, and each is dialled at least 2.5 s apart by now.
        let before = node.stats().await?.counted.dials;
        fleet.world.sleep(10 * SECOND).await;
        let dials = node.stats().await?.counted.dials - before;
        assert!(dials <= 64 * 4, "{dials} dials in 10 s");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn fleet_scales_between_three_and_twelve_instances() {
    scale_up_and_down(12);
}

#[test]
#[ignore = "large"]
fn fleet_survives_200_replacements() {
    scale_up_and_down(200);
}
