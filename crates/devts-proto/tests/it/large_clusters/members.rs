//! Tests membership in large clusters: flapping members, bad links, mass failures, and the gossip volume that
//! they cause.

use super::{SECOND, assert_views_agree, config, large_cluster, large_cluster_with, link_count};
use crate::world::{World, id};
use devts_proto::engine::ChangeKind;

/// When the cluster shrinks to a full mesh, members connect that had no link before. The time without a link
/// must not count as silence.
#[test]
fn shrinking_to_full_mesh_causes_no_failure_reports() {
    let mut world = large_cluster(8, 14);
    world.run(60 * SECOND);
    assert!((0..14).any(|host| link_count(&world, host) < 13), "some pairs have no link");
    for host in 9..14 {
        world.leave(host);
    }
    world.run(10 * SECOND);
    for host in 0..9 {
        assert_eq!(link_count(&world, host), 8);
        assert_eq!(world.hosts[host].engine.counters().reports_told, 0);
    }
}

/// Normally a flapping member's observers readmit it first. If the observers cannot reach it, the other
/// members must eventually readmit it themselves.
#[test]
fn flapping_member_is_readmitted_even_if_observers_cannot_reach_it() {
    let mut world = large_cluster(23, 40);
    let bad = 5;
    world.run(40 * SECOND);
    let near = |host: &usize| world.hosts[bad].engine.is_linked(id(*host as u64 + 1));
    let near: Vec<usize> = (0..40).filter(near).collect();
    assert!((8..=24).contains(&near.len()));
    for _ in 0..2 {
        world.blocked = (0..40).filter(|host| *host != bad).map(|host| (host, bad)).collect();
        world.run(20 * SECOND);
        world.blocked.retain(|(host, _)| near.contains(host));
        world.run(5 * SECOND);
    }
    assert_views_agree(&mut world, 100 * SECOND);
}

/// Most members know of the flapping member only through gossip. All of them must readmit it under the same
/// conditions, or it would stay in some views forever.
#[test]
#[ignore = "large"]
fn a_flapping_member_is_in_all_views_or_in_none() {
    let mut damped = config();
    damped.steady_after = 60 * SECOND;
    let mut world = large_cluster_with(damped, 21, 40);
    let bad = 5;
    let mut changes = 0;
    for cut in [true, false].into_iter().cycle().take(14) {
        world.blocked = (0..40).filter(|host| cut && *host != bad).map(|host| (host, bad)).collect();
        world.run(20 * SECOND);
        let seeing = (0..40).filter(|host| *host != bad && world.view(*host).contains(&id(6))).count();
        assert!([0, 39].contains(&seeing), "{:?}: {seeing} of 39 views contain the member", world.now);
        assert!(!cut || seeing == 0, "{:?}: an unreachable member is still in a view", world.now);
        changes += seeing / 39;
    }
    assert_eq!(changes, 1, "the member is readmitted in only one of 7 cycles");
}

/// The joiner has not seen the member flap, so it admits the member immediately. The member's observers have
/// not readmitted it yet, so it is not in their views when it fails.
#[test]
fn joiner_detects_failure_of_member_that_only_it_admitted() {
    for full_mesh in [9, 64] {
        let mut damped = config();
        damped.steady_after = 60 * SECOND;
        damped.full_mesh = full_mesh;
        let mut world = large_cluster_with(damped, 27, 14);
        let bad = 5;
        for _ in 0..2 {
            world.blocked = (0..14).filter(|host| *host != bad).map(|host| (host, bad)).collect();
            world.run(20 * SECOND);
            world.blocked.clear();
            world.run(5 * SECOND);
        }
        let joiner = world.start(15, &[0]);
        let alone = |world: &World| world.view(joiner).len() == 15 && world.view(0).len() == 14;
        assert!(world.run_until(20 * SECOND, alone));
        world.run(5 * SECOND);
        assert!(alone(&world));
        world.power_off(bad);
        assert_views_agree(&mut world, 20 * SECOND);
    }
}

/// More nodes report on the member than observe it. A report that is still being forwarded must not be
/// treated as new again, or it would circulate forever.
#[test]
#[ignore = "large"]
fn gossip_about_returned_member_terminates() {
    let mut world = large_cluster(22, 60);
    let heard =
        |world: &World| -> u64 { world.hosts.iter().map(|host| host.engine.counters().reports_heard).sum() };
    for _ in 0..2 {
        world.blocked = (0..60).filter(|host| *host != 5).map(|host| (host, 5)).collect();
        world.run(20 * SECOND);
        world.blocked.clear();
        world.run(20 * SECOND);
        let before = heard(&world);
        world.run(10 * SECOND);
        let late = heard(&world) - before;
        assert!(late < 60 * 60, "{late} more reports after the first {before}");
    }
    assert!(world.views_agree());
}

/// Reports are expensive, because each is flooded to every member over every link.
#[test]
#[ignore = "large"]
fn healing_partition_sends_few_reports_per_member() {
    let mut world = large_cluster(25, 60);
    let reports_sent =
        |world: &World| -> u64 { world.hosts.iter().map(|host| host.engine.counters().reports_told).sum() };
    world.blocked = (0..30).flat_map(|a| (30..60).map(move |b| (a, b))).collect();
    world.run(20 * SECOND);
    let before = reports_sent(&world);
    world.blocked.clear();
    assert_views_agree(&mut world, 65 * SECOND);
    world.run(5 * SECOND);
    let reports = reports_sent(&world) - before;
    assert!(reports <= 2 * 60, "{reports} reports on 60 members with eight observers each");
}

/// Five members can reach only a few other nodes. None of their observers hears from them, so they are
/// removed immediately and then refute the removal.
#[test]
#[ignore = "large"]
fn partially_reachable_member_is_removed_at_most_once() {
    let mut world = large_cluster(26, 60);
    world.blocked = (0..5).flat_map(|a| (10..60).map(move |b| (a, b))).collect();
    world.run(30 * SECOND);
    assert_views_agree(&mut world, SECOND);
    for host in &world.hosts {
        for node in (1..61).map(id) {
            let failed = host.seen.changes.iter().filter(|change| **change == (ChangeKind::Failed, node));
            assert!(failed.count() <= 1, "{node} in the view of {}", host.engine.me().life);
        }
    }
}

/// One observer reports nearly all members that it monitors as lost, while all other observers still hear
/// from those members.
#[test]
#[ignore = "large"]
fn observer_with_bad_link_does_not_evict_healthy_members() {
    let mut world = large_cluster(24, 40);
    let bad = 5;
    for _ in 0..60 {
        let paths = (0..40).filter(|host| *host != bad);
        let blocked = paths.filter(|_| world.rng.below(5) > 0).map(|host| (host, bad)).collect();
        world.blocked = blocked;
        world.run(3 * SECOND);
    }
    for host in (0..40).filter(|host| *host != bad) {
        let failed = |(kind, node): &&_| *kind == ChangeKind::Failed && *node != id(bad as u64 + 1);
        assert_eq!(world.hosts[host].seen.changes.iter().filter(failed).count(), 0, "in the view of {host}");
    }
}

/// After the long partition, each half of the cluster treats the nodes of the other half as new members.
#[test]
fn partitions_merge_through_seeds_after_forgetting_each_other() {
    for full_mesh in [9, 64] {
        let mut config = config();
        config.forget_after = 60 * SECOND;
        config.full_mesh = full_mesh;
        let mut world = large_cluster_with(config, 25, 16);
        let halves = (0..8).flat_map(|one| (8..16).map(move |other| (one, other)));
        world.blocked = halves.collect();
        world.run(90 * SECOND);
        world.blocked.clear();
        assert_views_agree(&mut world, 65 * SECOND);
    }
}

/// Most observers die too. Their substitutes are either dead as well, or have never had a link to the dead
/// members that they must now report.
#[test]
#[ignore = "large"]
fn simultaneous_loss_of_90_percent_of_nodes_is_detected() {
    for seed in 0..2 {
        let mut world = large_cluster(40 + seed, 120);
        (0..120).filter(|host| host % 10 != 2).for_each(|host| world.power_off(host));
        assert_views_agree(&mut world, 30 * SECOND);
        assert_eq!(world.view(2).len(), 12);
    }
}
