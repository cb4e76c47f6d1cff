//! A store that gets more commands than its machine can apply refuses only the excess.

use crate::disk_machine::{Instance, add_costly};
use devts::Result;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::disks::{hang_once, set_sync_time};
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, logs};
use futures_util::future::{join, join_all};

/// The commands per second that each machine applies.
pub(super) const CAPACITY: u32 = 100;

pub(crate) async fn start(world: &World, hosts: &[Machine]) -> Result<Vec<Instance>> {
    logs::capture();
    let nodes = Instance::start_all(hosts).await?;
    for (node, host) in nodes.iter().zip(hosts) {
        set_sync_time(host, 1);
        node.set_cost(host, 1000 / CAPACITY);
    }
    world.sleep(5 * SECOND).await;
    Ok(nodes)
}

#[derive(Clone, Copy, Debug)]
struct Rush {
    instances: usize,
    /// The load as a multiple of the capacity.
    factor: u32,
    timeout_seconds: u32,
    attempts: u32,
}

const PLAIN: Rush = Rush { instances: 3, factor: 2, timeout_seconds: 10, attempts: 1 };

/// Offers a rush of 40 s between two periods of a normal load.
fn check(rush: Rush) {
    with_hosts(1, async |world, hosts| {
        let further = (hosts.len()..rush.instances).map(|index| world.machine(&format!("n{}", index + 1)));
        let hosts = Vec::from_iter(hosts.iter().cloned().chain(further).take(rush.instances));
        let nodes = start(world, &hosts).await?;
        let term = nodes[0].gauge("devts_store_term").await;
        let call = async |number: usize| {
            let store = nodes[number % nodes.len()].store.within(rush.timeout_seconds * SECOND);
            for _ in 1..rush.attempts {
                match add_costly(&store).await {
                    Outcome::Busy => world.sleep(SECOND).await,
                    outcome => return outcome,
                }
            }
            add_costly(&store).await
        };
        let meanwhile = async {
            world.sleep(35 * SECOND).await;
            assert!(nodes[1].problem().await.unwrap().contains("overloaded"), "{rush:?}");
            nodes.iter().for_each(|node| node.process.ready().unwrap());
            nodes[1].store.put("map", "works").await.unwrap();
            nodes[2].store.barrier().await.unwrap();
        };
        let phases = [(CAPACITY * 6 / 10, 5), (rush.factor * CAPACITY, 40), (CAPACITY * 6 / 10, 35)];
        let (calls, ()) = join(offer(world, &phases, call), meanwhile).await;

        let [served, unknown] = [Outcome::Served, Outcome::Unknown].map(|outcome| calls.count(outcome));
        assert!(
            calls.served_in(5..45) >= 40 * CAPACITY as usize * 8 / 10,
            "{rush:?}: {}",
            calls.served_in(5..45)
        );
        assert!(unknown < calls.0.len() / 100, "{rush:?}: {unknown} of {}", calls.0.len());
        assert_eq!(calls.count(Outcome::OtherError), 0, "{rush:?}");
        let retries_end = 45 + 2 * u64::from(rush.attempts - 1);
        assert!(calls.slowest_from(retries_end + 15) < SECOND / 10, "{rush:?}");
        assert!((served..=served + unknown).contains(&nodes[0].read().await?.len()), "{rush:?}");
        assert!(logs::count("the store is overloaded") > 0);
        assert_eq!(nodes[0].problem().await, None);
        assert_eq!(nodes[0].gauge("devts_store_term").await, term);
        Ok(())
    });
}

#[test]
fn store_at_twice_its_capacity_completes_what_it_can() {
    check(PLAIN);
}

#[test]
#[ignore = "slow"]
fn store_completes_what_it_can_whatever_the_rush() {
    check(Rush { factor: 10, ..PLAIN });
    check(Rush { attempts: 5, ..PLAIN });
    check(Rush { factor: 10, attempts: 5, ..PLAIN });
    check(Rush { timeout_seconds: 2, ..PLAIN });
    check(Rush { instances: 20, factor: 10, ..PLAIN });
}

#[test]
fn burst_completes_within_half_its_timeout_even_behind_a_slow_command() {
    with_hosts(2, async |world, hosts| {
        let nodes = start(world, &hosts[..3]).await?;
        let burst = async |store, count| {
            let outcomes = join_all((0..count).map(|_| add_costly(store))).await;
            assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Served));
        };
        burst(&nodes[0].store, 480).await;
        let patient = nodes[1].store.within(120 * SECOND);
        burst(&patient, 5000).await;

        nodes.iter().zip(hosts).for_each(|(node, host)| node.before("apply", hang_once(host, 4)));
        let started = world.now();
        burst(&nodes[0].store, 5000).await;
        assert!(world.now() < started + 5 * SECOND);
        Ok(())
    });
}

#[test]
fn slow_disks_and_long_distances_do_not_narrow_the_window() {
    with_hosts(3, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].store.apply("first".into()).await?;
        for (index, host) in hosts[..3].iter().enumerate() {
            set_sync_time(host, 100);
            world.apply(&Fault::slow(host.id(), hosts[(index + 1) % 3].id(), SECOND / 5))?;
        }
        let calls =
            offer(world, &[(200, 15)], async |number| add_costly(&nodes[number % 3].store).await).await;
        assert!(calls.slowest_from(0) < 5 * SECOND);
        Ok(())
    });
}
