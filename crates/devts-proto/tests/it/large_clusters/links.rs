//! Tests links in large clusters: how many a node keeps, which nodes dial a failed member, and temporary
//! links for calls.

use super::{
    SECOND, assert_all_events_arrived, assert_views_agree, emit_from_all, large_cluster, link_count,
};
use crate::world::{World, address, id};
use core::time::Duration;
use std::collections::BTreeSet;

#[test]
#[ignore = "slow"]
fn a_node_has_few_links_in_a_large_cluster() {
    let mut world = large_cluster(1, 60);
    world.run(60 * SECOND);
    let most = (0..60).map(|host| link_count(&world, host)).max().unwrap();
    assert!(most <= 24, "expected links to eight observers and about eight subjects: {most}");
    assert!(world.views_agree());
    for host in &world.hosts {
        assert_eq!(host.engine.counters().failed, 0);
    }
}

#[test]
fn a_call_opens_a_temporary_link() {
    let mut world = large_cluster(5, 40);
    world.run(40 * SECOND);
    let linked = |world: &World, node| world.hosts[0].engine.is_linked(id(node));
    let far = (2..=40).find(|node| !linked(&world, *node)).unwrap();
    assert!(world.send(0, id(far), 7));
    assert!(world.request(0, id(far), 8, 5 * SECOND).is_some());
    world.run(SECOND);
    assert_eq!(world.hosts[far as usize - 1].seen.sends, [(id(1), 7)]);
    assert_eq!(world.hosts[0].seen.replies.len(), 1);
    assert!(world.hosts[0].seen.replies[0].2.is_ok());
    assert!(linked(&world, far), "the link stays open for further calls");
    world.run(40 * SECOND);
    assert!(!linked(&world, far), "the idle link is closed");
    assert!(world.send(0, id(far), 9), "the link is reopened on demand");
    world.run(SECOND);
    assert_eq!(world.hosts[far as usize - 1].seen.sends.len(), 2);
}

/// The dial must happen even if the engine has just computed its next deadline, as it does after every input.
#[test]
fn the_first_send_to_a_member_without_a_link_dials_it_at_once() {
    let mut world = large_cluster(5, 40);
    world.run(40 * SECOND);
    let far = (2..=40).find(|node| !world.hosts[0].engine.is_linked(id(*node))).unwrap();
    let now = world.now;
    world.hosts[0].engine.handle_timeout(now);
    world.drive(0);
    world.dialled.clear();
    assert!(world.send(0, id(far), 7));
    world.run(Duration::from_millis(2));
    assert_eq!(world.dialled.get(&(0, address(far as usize - 1))), Some(&1));
}

#[test]
fn calls_to_an_unreachable_member_cause_few_dials_and_are_relayed() {
    let mut world = large_cluster(5, 40);
    world.run(40 * SECOND);
    let far = (2..=40).find(|node| !world.hosts[0].engine.is_linked(id(*node))).unwrap() as usize - 1;
    world.blocked = (0..40).filter(|host| *host != far).map(|host| (host, far)).collect();
    world.dialled.clear();
    for number in 0..200 {
        assert!(world.send(0, id(far as u64 + 1), number));
        world.run(Duration::from_millis(5));
    }
    let dials = world.dialled.get(&(0, address(far))).copied().unwrap_or(0);
    assert!((1..=4).contains(&dials), "{dials} dials in a second");
    world.blocked = [(0, far)].into();
    world.run(10 * SECOND);
    assert_eq!(world.hosts[far].seen.sends.len(), 200, "all sends are relayed");
}

#[test]
fn only_its_observers_dial_a_failed_member() {
    let mut world = large_cluster(7, 40);
    let dialling = hosts_dialling_after_failure(&mut world);
    assert_eq!(dialling.len(), 8, "{dialling:?}");
}

/// Kills host 9, and returns the hosts that dial it in the 30 seconds after its removal.
fn hosts_dialling_after_failure(world: &mut World) -> BTreeSet<usize> {
    world.run(40 * SECOND);
    world.kill(9);
    let removed = |world: &World| world.alive().iter().all(|host| !world.view(*host).contains(&id(10)));
    assert!(world.run_until(10 * SECOND, removed));
    world.dialled.clear();
    world.run(30 * SECOND);
    hosts_that_dial(world, 9)
}

fn hosts_that_dial(world: &World, host: usize) -> BTreeSet<usize> {
    let to_it = world.dialled.keys().filter(|(_, to)| *to == address(host));
    to_it.map(|(host, _)| *host).collect()
}

/// The larger the cluster, the less often a failed member is dialled by members that are not its observers.
#[test]
#[ignore = "large"]
fn observers_dial_a_failed_member_each_minute() {
    let mut world = large_cluster(7, 100);
    let observers = hosts_dialling_after_failure(&mut world);
    assert_eq!(observers.len(), 8, "{observers:?}");
    world.run(90 * SECOND);
    world.dialled.clear();
    world.run(76 * SECOND); // one minute plus up to 25 % of jitter
    assert!(observers.is_subset(&hosts_that_dial(&world, 9)));
}

#[test]
fn a_cluster_that_shrinks_becomes_a_full_mesh_again() {
    let mut world = large_cluster(6, 14);
    emit_from_all(&mut world, 3);
    for host in 8..14 {
        world.leave(host);
        world.run(SECOND);
    }
    assert_views_agree(&mut world, 5 * SECOND);
    world.run(2 * SECOND);
    for host in 0..8 {
        assert_eq!(link_count(&world, host), 7);
    }
    emit_from_all(&mut world, 3);
    world.run(SECOND);
    assert_all_events_arrived(&world);
    let known = |world: &World| -> u64 {
        world.alive().into_iter().map(|host| world.hosts[host].engine.counters().events_known).sum()
    };
    let before = known(&world);
    emit_from_all(&mut world, 3);
    world.run(SECOND);
    assert_eq!(known(&world), before, "events are not forwarded in a full mesh");
}
