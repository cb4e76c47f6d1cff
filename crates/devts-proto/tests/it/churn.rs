//! Measures what churn costs the permanent members, as short-lived nodes with new ids join, emit and crash.

use crate::world::{World, address, cluster, id};
use allocation_counter::measure;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Starts `workers` nodes in sequence, and kills each after ten seconds.
fn churn(world: &mut World, workers: u64) {
    for worker in 0..workers {
        let worker = world.start(1000 + worker * 7919 % 1000, &[0, 1]);
        world.run(5 * SECOND);
        world.emit(worker);
        world.run(5 * SECOND);
        world.kill(worker);
    }
}

/// Returns how many dials the three permanent nodes make in the minute after the churn, and the heap size of
/// the first node's engine.
fn cost_after(workers: u64) -> (usize, i64) {
    let mut world = cluster(3);
    churn(&mut world, workers);
    world.dialled.clear();
    world.run(60 * SECOND);
    let dials = world.dialled.iter().filter(|((host, _), _)| *host < 3).map(|(_, count)| count).sum();
    (dials, -measure(|| drop(world.hosts.swap_remove(0).engine)).bytes_current)
}

#[test]
#[ignore = "slow"]
fn the_cost_of_failed_members_is_bounded() {
    let few = cost_after(70);
    let many = cost_after(170);
    assert!(many.0 <= 150 && many.0 <= few.0 * 3 / 2, "dials: {few:?}, {many:?}");
    assert!(many.1 <= few.1 * 5 / 4, "bytes: {few:?}, {many:?}");
}

/// The node restarts at its old address without seed addresses. The other members have to find it by
/// dialling, while they also remember a hundred dead nodes.
#[test]
#[ignore = "slow"]
fn a_node_restarted_behind_a_partition_is_found_again() {
    let mut world = cluster(4);
    world.run(600 * SECOND);
    world.blocked.extend([(0, 3), (1, 3), (2, 3)]);
    churn(&mut world, 100);
    let restarted = world.start_at(4, &[], address(3));
    world.blocked.extend([(0, restarted), (1, restarted), (2, restarted)]);
    world.kill(3);
    world.hosts.swap(3, restarted); // the new process listens at the old address
    world.hosts[3].address = address(3);
    world.hosts[restarted].address = address(restarted);
    world.run(60 * SECOND);
    assert_eq!(world.view(3), [id(4)]);
    world.blocked.clear();
    assert!(world.run_until(600 * SECOND, |world| world.view(0).contains(&id(4))));
    assert!(world.run_until(5 * SECOND, World::views_agree));
}
