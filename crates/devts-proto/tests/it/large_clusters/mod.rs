//! Tests for clusters that are too large for a full mesh, where each node keeps few links and events travel
//! through a broadcast tree. These tests set `full_mesh` to 9.

mod broadcast_tree;
mod events;
mod gossip;
mod links;
mod members;
mod traffic;

use crate::world::{World, id};
use core::time::Duration;
use devts_proto::config::Config;

const SECOND: Duration = Duration::from_secs(1);

fn config() -> Config {
    let mut config = Config::default();
    config.full_mesh = 9;
    config.steady_after = 3 * SECOND; // keeps flap damping short enough for the tests
    config
}

/// Starts nodes 1 to `count` within two seconds, all with node 1 as their seed.
fn large_cluster(seed: u64, count: u64) -> World {
    large_cluster_with(config(), seed, count)
}

fn large_cluster_with(config: Config, seed: u64, count: u64) -> World {
    let mut world = World::with(seed, config);
    world.start(1, &[]);
    for node in 2..=count {
        world.start(node, &[0]);
        world.run(2 * SECOND / count as u32);
    }
    world.run(3 * SECOND);
    assert_views_agree(&mut world, 2 * SECOND);
    world
}

fn assert_views_agree(world: &mut World, within: Duration) {
    for _ in 0..=within.as_millis() / 100 {
        if world.views_agree() {
            return;
        }
        world.run(Duration::from_millis(100));
    }
    let views: Vec<usize> = (0..world.hosts.len()).map(|host| world.view(host).len()).collect();
    panic!("views differ: {views:?}");
}

fn link_count(world: &World, host: usize) -> usize {
    world.hosts[host].engine.links_in_use()
}

/// Asserts that each running host received all events of the other hosts, once and in order.
fn assert_all_events_arrived(world: &World) {
    for origin in world.alive() {
        let emitted = world.hosts[origin].engine.vector()[&world.life(origin)];
        for host in world.alive().into_iter().filter(|host| *host != origin) {
            let got = world.events(host, origin);
            let expected: Vec<u64> = (1..=emitted).collect();
            assert!(got == expected, "host {host} has {} of {emitted} events from {origin}", got.len());
            assert_eq!(world.hosts[host].seen.gaps, []);
        }
    }
}

fn emit_from_all(world: &mut World, times: usize) {
    for _ in 0..times {
        for host in world.alive() {
            world.emit(host);
        }
        world.run(Duration::from_millis(50));
    }
}

/// Waits for idle links to close, then emits from host 0 until its broadcast tree has pruned all redundant
/// links.
fn settle_tree(world: &mut World) {
    world.run(40 * SECOND);
    for _ in 0..20 {
        world.emit(0);
        world.run(SECOND / 10);
    }
}

/// Returns a host that has no link to host 0.
fn host_not_linked_to_first(world: &World) -> usize {
    (1..world.hosts.len()).find(|host| !world.hosts[0].engine.is_linked(id(*host as u64 + 1))).unwrap()
}
