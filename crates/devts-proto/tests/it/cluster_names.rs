//! Tests that clusters with different names stay separate, even if a node of one dials a node of the other.

use crate::world::{World, address, id};
use devts_proto::Config;
use devts_proto::engine::Refusal;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

fn named(name: &str) -> Config {
    let mut config = Config::default();
    config.cluster = name.into();
    config
}

/// Starts two single-node clusters with the given names.
fn founders(names: [&str; 2]) -> World {
    let mut world = World::new(1);
    for (index, name) in names.into_iter().enumerate() {
        world.config = named(name);
        world.start(index as u64 + 1, &[]);
    }
    world
}

#[test]
fn joiner_skips_seeds_of_another_cluster() {
    let mut world = founders(["orders", "billing"]);
    world.config = named("orders");
    world.start_with(3, &[1, 0], true, 1000);
    world.run(MINUTE);
    assert_eq!([0, 1, 2].map(|host| world.view(host)), [vec![id(1), id(3)], vec![id(2)], vec![id(1), id(3)]]);
    assert_eq!(world.hosts[2].seen.refused, [Refusal::NotThatNode], "the refusal is reported only once");
}

#[test]
fn a_node_that_reaches_only_other_clusters_does_not_join() {
    for (joiner_name, cluster_name) in [("orders", "billing"), ("orders", ""), ("", "billing")] {
        for must_join in [false, true] {
            let mut world = founders([cluster_name, cluster_name]);
            world.config = named(joiner_name);
            world.start_with(3, &[0], must_join, 1000);
            world.run(Duration::from_secs(1));
            assert_eq!(
                world.hosts[2].seen.refused.first(),
                Some(&Refusal::NotThatNode),
                "{joiner_name:?} joins {cluster_name:?}"
            );
            assert_eq!(world.hosts[2].seen.joined, None);
            assert_eq!(world.view(0), [id(1)]);
        }
    }
}

/// A crashed member's address is reassigned to a node that has the same id but belongs to another cluster.
#[test]
fn reused_address_does_not_merge_clusters() {
    let mut world = founders(["orders", "billing"]);
    world.config = named("orders");
    let lost = world.start(3, &[0]);
    world.run(Duration::from_secs(1));
    world.kill(lost);
    world.config = named("billing");
    let stranger = world.start(3, &[1]);
    world.hosts[stranger].address = std::mem::replace(&mut world.hosts[lost].address, address(stranger));
    world.run(10 * MINUTE);
    assert_eq!(world.view(0), [id(1)]);
    assert_eq!(world.view(1), [id(2), id(3)]);
}
