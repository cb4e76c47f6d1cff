//! Tests events in clusters that use a broadcast tree: forwarding, repair, acknowledgements and slow
//! receivers.

use super::{
    SECOND, assert_all_events_arrived, assert_views_agree, config, emit_from_all, host_not_linked_to_first,
    large_cluster, large_cluster_with, settle_tree,
};
use crate::world::{World, id};
use core::time::Duration;
use proptest::prelude::*;

#[test]
fn the_first_event_of_an_emitter_is_forwarded_at_once() {
    let mut world = large_cluster(11, 40);
    world.run(40 * SECOND);
    world.emit(7);
    world.run(SECOND / 20);
    assert!(
        (0..40).filter(|host| *host != 7).all(|host| world.events(host, 7) == [1]),
        "each hop takes only 1 ms"
    );
}

#[test]
fn broadcast_tree_delivers_events_with_few_duplicates() {
    let mut world = large_cluster(2, 40);
    emit_from_all(&mut world, 20);
    world.run(5 * SECOND);
    assert_all_events_arrived(&world);
    let copies = |world: &World| {
        let counters = world.hosts.iter().map(|host| host.engine.counters());
        counters.fold((0, 0), |sum, one| (sum.0 + one.events_delivered, sum.1 + one.events_known))
    };
    let before = copies(&world);
    emit_from_all(&mut world, 20);
    world.run(5 * SECOND);
    assert_all_events_arrived(&world);
    let after = copies(&world);
    let new = after.0 - before.0;
    let known = after.1 - before.1;
    assert_eq!(new, 20 * 40 * 39);
    assert!(known * 10 < new, "{known} duplicates of {new} events");
}

#[test]
fn no_event_is_lost_when_forwarders_die() {
    let mut world = large_cluster(3, 30);
    emit_from_all(&mut world, 5);
    for forwarder in [3, 11, 20, 27] {
        world.kill(forwarder);
        emit_from_all(&mut world, 5);
    }
    assert_views_agree(&mut world, 10 * SECOND);
    emit_from_all(&mut world, 5);
    world.run(5 * SECOND);
    assert_all_events_arrived(&world);
}

#[test]
fn a_dead_parent_is_replaced_at_once() {
    let mut world = large_cluster(12, 40);
    settle_tree(&mut world);
    let far = host_not_linked_to_first(&world);
    let by = world.hosts[far].engine.feeds().find(|feed| feed.origin == id(1)).unwrap().by;
    world.kill(by.get() as usize - 1);
    world.run(SECOND / 100);
    let last = world.emit(0);
    world.run(SECOND / 20);
    assert_eq!(world.events(far, 0).last(), Some(&last));
}

#[test]
fn requested_acknowledgements_arrive_at_once() {
    let mut world = large_cluster(13, 40);
    settle_tree(&mut world);
    world.run(SECOND);
    world.emit(0);
    world.hosts[0].engine.hasten();
    world.drive(0);
    let soon = SECOND / 20; // unrequested acknowledgements are delayed by 250 ms per hop
    assert!(world.run_until(soon, |world| world.hosts[0].engine.is_flushed()));
}

#[test]
fn missed_events_are_exchanged_after_partition_heals() {
    let mut world = large_cluster(4, 24);
    emit_from_all(&mut world, 3);
    world.blocked = (0..12).flat_map(|a| (12..24).map(move |b| (a, b))).collect();
    for _ in 0..20 {
        emit_from_all(&mut world, 1);
        world.run(SECOND);
    }
    assert!(world.view(0).len() < 24);
    world.blocked.clear();
    assert_views_agree(&mut world, 65 * SECOND);
    emit_from_all(&mut world, 3);
    world.run(15 * SECOND);
    assert_all_events_arrived(&world);
}

#[test]
fn an_emitter_knows_the_size_and_depth_of_its_tree() {
    let mut world = large_cluster(9, 40);
    settle_tree(&mut world);
    let tree = world.hosts[0].engine.tree();
    assert_eq!(tree.nodes, 39);
    assert!((2..=4).contains(&tree.depth), "each node has about sixteen neighbours: {tree:?}");
}

#[test]
fn an_emitter_is_flushed_only_when_every_member_has_its_events() {
    let mut world = large_cluster(9, 40);
    settle_tree(&mut world);
    let far = host_not_linked_to_first(&world);
    assert!(world.run_until(2 * SECOND, |world| world.hosts[0].engine.is_flushed()));
    world.blocked = (0..40).filter(|host| *host != far).map(|host| (host, far)).collect();
    let last = world.emit(0);
    assert!(
        !world.run_until(SECOND, |world| world.hosts[0].engine.is_flushed()),
        "one receiver is still missing the event"
    );
    world.blocked.clear();
    assert!(world.run_until(3 * SECOND, |world| world.hosts[0].engine.is_flushed()));
    assert!((1..40).all(|host| world.events(host, 0).last() == Some(&last)));
}

#[test]
#[ignore = "slow"]
fn a_flush_also_waits_for_receivers_with_a_direct_link() {
    let mut later = large_cluster(9, 40);
    settle_tree(&mut later);
    let far = host_not_linked_to_first(&later);
    // In a newly formed cluster, this host still has a link to host 0, its seed.
    let mut world = large_cluster(9, 40);
    let is_direct = |world: &World| {
        let mut feeds = world.hosts[far].engine.feeds();
        feeds.any(|feed| feed.origin == id(1) && feed.by == id(1))
    };
    world.blocked = (1..40).filter(|host| *host != far).map(|host| (host, far)).collect();
    world.emit(0);
    assert!(world.run_until(2 * SECOND, is_direct), "the event can only arrive directly");
    world.blocked.clear();
    for _ in 0..20 {
        world.emit(0);
        world.run(SECOND / 20);
    }
    assert!(is_direct(&world));
    world.blocked = [(0, far)].into();
    world.emit(0);
    world.hosts[0].engine.hasten();
    world.drive(0);
    assert!(
        !world.run_until(SECOND / 2, |world| world.hosts[0].engine.is_flushed()),
        "one receiver is still missing the event"
    );
    world.blocked.clear();
    assert!(world.run_until(2 * SECOND, |world| world.hosts[0].engine.is_flushed()));
    assert_all_events_arrived(&world);
}

/// Returns the depth of `host` in the broadcast tree of host 0.
fn tree_depth(world: &World, host: usize) -> usize {
    let by =
        |host: usize| world.hosts[host].engine.feeds().find(|feed| feed.origin == id(1)).map(|feed| feed.by);
    core::iter::successors(Some(host), |host| by(*host).map(|by| by.get() as usize - 1))
        .take(9)
        .position(|host| host == 0)
        .unwrap()
}

#[test]
#[ignore = "large"]
fn a_distant_stalled_receiver_delays_the_emitter_until_it_is_excluded() {
    let mut small = config();
    small.history = 2 << 20;
    small.receive_window = 512 << 10;
    let mut world = large_cluster_with(small, 10, 60);
    settle_tree(&mut world);
    let far = host_not_linked_to_first(&world);
    let linked = |host: usize| host == 0 || world.hosts[0].engine.is_linked(id(host as u64 + 1));
    world.blocked = (0..60).filter(|host| linked(*host)).map(|host| (host, far)).collect();
    settle_tree(&mut world);
    assert!(tree_depth(&world, far) > 2, "the receiver must be behind at least two forwarders");
    world.hosts[far].handlers_stalled = true;
    let emit = |world: &mut World, time: Duration| {
        let end = world.now + time;
        let mut held_back = Duration::ZERO;
        while world.now < end {
            match world.hosts[0].engine.may_emit() {
                true => _ = world.emit_sized(0, 8 << 10),
                false => held_back += SECOND / 100,
            }
            world.drive(0);
            world.run(SECOND / 100);
        }
        held_back
    };
    assert!(emit(&mut world, 5 * SECOND) > SECOND, "the emitter waits for the stalled receiver");
    assert_eq!(emit(&mut world, 6 * SECOND), Duration::ZERO, "the stalled receiver is excluded");
    let slow: Vec<u64> = world.hosts.iter().map(|host| host.engine.counters().slow).collect();
    assert_eq!(slow.iter().sum::<u64>(), 1, "exactly one forwarder excludes the receiver: {slow:?}");
    assert_eq!(slow[0], 0, "an exclusion by the emitter would affect a whole subtree");
    for host in (1..60).filter(|host| *host != far) {
        assert_eq!(world.hosts[host].seen.gaps, []);
    }
}

/// The joiner does not have the earlier events. That does not prove that the events are lost, as long as
/// their origin is in the view and has not been asked for them.
#[test]
fn member_connected_only_to_joiner_reports_no_gap() {
    for bridge in [0, 3, 6, 9] {
        let mut world = large_cluster(4, 12);
        emit_from_all(&mut world, 3);
        world.run(20 * SECOND);
        world.blocked = (0..11).map(|host| (host, 11)).collect();
        emit_from_all(&mut world, 1);
        world.run(3 * SECOND);
        world.blocked.extend((0..11).filter(|host| *host != bridge).map(|host| (host, 12)));
        world.start(13, &[bridge]);
        world.run(20 * SECOND);
        assert_eq!(world.hosts[11].seen.gaps, [], "{bridge}");
        world.blocked.clear();
        assert_views_agree(&mut world, 80 * SECOND);
        world.run(10 * SECOND);
        for origin in 0..11 {
            assert_eq!(world.events(11, origin), [1, 2, 3, 4], "{origin}");
        }
    }
}

#[test]
fn a_joiner_of_a_large_cluster_gets_all_later_events() {
    let mut world = large_cluster(7, 20);
    for joiner in 21..=26 {
        emit_from_all(&mut world, 2);
        world.start(joiner, &[(joiner % 7) as usize]);
    }
    emit_from_all(&mut world, 4);
    assert_views_agree(&mut world, 5 * SECOND);
    world.run(12 * SECOND);
    for host in 20..26 {
        for origin in 0..20 {
            let got = world.events(host, origin);
            let last = world.hosts[origin].engine.vector()[&world.life(origin)];
            let expected: Vec<u64> = (last + 1 - got.len() as u64..=last).collect();
            assert!(got == expected && got.len() >= 2, "events of {origin} on host {host}: {got:?}");
        }
    }
}

/// Before the merge, each cluster evicts the early events that all of its members have. Members of the other
/// clusters must promptly report gaps for those events, and receive the later events.
#[test]
#[ignore = "slow"]
fn merged_clusters_soon_report_evicted_events_as_gaps() {
    let mut small = config();
    small.history = 2 << 20;
    let mut world = World::with(28, small);
    let part = |host: usize| host / 8;
    let pairs = (0..40).flat_map(|a| (0..a).map(move |b| (a, b)));
    world.blocked = pairs.filter(|(a, b)| part(*a) != part(*b)).collect();
    for host in 0..40 {
        let first = part(host) * 8;
        let seeds = if host == first { [0] } else { [first] };
        world.start(host as u64 + 1, &seeds[..usize::from(host > 0)]);
        world.run(SECOND / 4);
    }
    for _ in 0..6 {
        (0..40).for_each(|host| _ = world.emit_sized(host, 20 << 10));
        world.run(10 * SECOND);
    }
    world.blocked.clear();
    assert_views_agree(&mut world, 65 * SECOND);
    world.run(6 * SECOND);
    let vector = world.hosts[0].engine.vector();
    for host in &world.hosts {
        assert_eq!(host.engine.vector(), vector);
        assert_eq!(
            host.seen.gaps.len(),
            32,
            "expected one gap per origin of another cluster: {:?}",
            host.seen.gaps
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    /// Random pairs and groups of nodes are partitioned for a while, as all nodes emit.
    #[test]
    #[ignore = "large"]
    fn no_event_is_missing_after_random_partitions(
        seed in any::<u64>(),
        count in 11..26u64,
        cuts in proptest::collection::vec((0..26usize, 0..26usize, any::<bool>(), 1..40u64), 1..12),
    ) {
        let mut world = large_cluster(seed, count);
        for (a, b, half, tenths) in cuts {
            let a = a % count as usize;
            let b = b % count as usize;
            if half {
                let side = |host: usize| host < a.min(b);
                world.blocked = (0..count as usize)
                    .flat_map(|x| (0..count as usize).map(move |y| (x, y)))
                    .filter(|(x, y)| x < y && side(*x) != side(*y))
                    .collect();
            } else if a != b {
                world.blocked.extend([(a, b)]);
            }
            emit_from_all(&mut world, 2);
            world.run(SECOND * tenths as u32 / 10);
        }
        world.blocked.clear();
        world.run(70 * SECOND);
        prop_assert!(world.views_agree());
        world.run(15 * SECOND);
        assert_all_events_arrived(&world);
    }
}
