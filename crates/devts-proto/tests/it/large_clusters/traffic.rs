//! Tests that news costs each member of a large cluster a few copies, however many links the member has, and
//! still arrives if links are broken.

use super::{SECOND, host_not_linked_to_first, large_cluster, settle_tree};
use crate::world::{World, id};
use bytes::Bytes;

const MEMBERS: usize = 30;

/// Returns a cluster in which every node has a link to every other, as after calls to all members.
fn fully_linked_cluster() -> World {
    let mut world = large_cluster(1, MEMBERS as u64);
    for host in 0..MEMBERS {
        (0..host).for_each(|other| _ = world.send(host, id(other as u64 + 1), 0));
    }
    world.run(5 * SECOND);
    world
}

/// Returns the bytes per member that `act` causes within four seconds, beyond those of an idle cluster.
fn cost_per_member(world: &mut World, act: impl FnOnce(&mut World)) -> usize {
    let written = |world: &World| world.hosts.iter().map(|host| host.bytes_written).sum::<usize>();
    let start = written(world);
    world.run(4 * SECOND);
    let idle = written(world) - start;
    act(world);
    world.run(4 * SECOND);
    (written(world) - start).saturating_sub(2 * idle) / MEMBERS
}

fn set_info(world: &mut World, info: Bytes) {
    world.hosts[0].engine.set_info(info);
    world.drive(0);
}

fn all_have_info(world: &World, info: &Bytes) -> bool {
    world.hosts.iter().all(|host| host.engine.view().next().is_some_and(|first| first.info == *info))
}

#[test]
fn info_reaches_each_member_at_most_three_times() {
    let mut world = fully_linked_cluster();
    let info = Bytes::from(vec![7; 1000]);
    let cost = cost_per_member(&mut world, |world| {
        set_info(world, info.clone());
        world.run(SECOND / 10);
        assert!(all_have_info(world, &info));
    });
    assert!(cost < 3500, "{cost} bytes");
}

#[test]
#[ignore = "slow"]
fn info_reaches_members_whose_links_have_just_stalled() {
    let mut world = large_cluster(2, MEMBERS as u64);
    world.run(40 * SECOND);
    let info = Bytes::from_static(&[7]);
    let pairs = (0..MEMBERS).flat_map(|one| (0..one).map(move |other| (one, other)));
    world.blocked = pairs.filter(|(one, other)| (one + other) % 3 == 0).collect();
    set_info(&mut world, info.clone());
    assert!(world.run_until(15 * SECOND, |world| all_have_info(world, &info)));
}

#[test]
#[ignore = "slow"]
fn position_is_announced_to_few_of_the_linked_members() {
    let mut world = fully_linked_cluster();
    world.emit(0);
    world.run(2 * SECOND);
    let cost = cost_per_member(&mut world, |world| _ = world.emit(0));
    assert!(cost < 400, "{cost} bytes");
}

#[test]
#[ignore = "slow"]
fn receiver_replaces_a_stalled_parent_within_two_seconds() {
    for seed in 0..2 {
        let mut world = large_cluster(seed, MEMBERS as u64);
        settle_tree(&mut world);
        let far = host_not_linked_to_first(&world);
        let parent = world.hosts[far].engine.feeds().find(|feed| feed.origin == id(1)).unwrap().by;
        world.hosts[parent.get() as usize - 1].suspended = true;
        let last = world.emit(0);
        assert!(world.run_until(2 * SECOND, |world| world.events(far, 0).last() == Some(&last)), "{seed}");
    }
}

#[test]
#[ignore = "slow"]
fn relayed_announcement_goes_to_two_peers_at_once_and_to_the_others_later() {
    let mut world = large_cluster(3, 20);
    world.run(40 * SECOND);
    let receivers = |world: &World| {
        let has_value =
            |host: &usize| world.hosts[*host].seen.shapes.iter().any(|(_, shape, _)| shape == "7");
        world.alive().into_iter().filter(has_value).count()
    };
    world.hosts[0].engine.relay_shape("status", "7");
    world.drive(0);
    world.run(SECOND / 10);
    assert!((1..=2).contains(&receivers(&world)), "{}", receivers(&world));
    world.run(60 * SECOND);
    assert!(receivers(&world) > 2);
}
