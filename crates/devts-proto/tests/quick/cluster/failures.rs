//! Tests failure detection: how views change after crashes, timeouts, partitions and restarts, and how
//! quickly.

use crate::local_node::LocalNode;
use crate::world::{World, address, cluster, id};
use devts_proto::Config;
use devts_proto::engine::{ChangeKind, DialFailure, Output};
use devts_proto::member::rings::Rings;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_killed_node_is_removed_from_all_views_at_once() {
    let mut world = cluster(9);
    world.run(SECOND);
    world.kill(4);
    assert!(
        world.run_until(Duration::from_millis(20), World::views_agree),
        "a connection reset followed by a refused dial needs no timeout"
    );
    for host in (0..9).filter(|host| *host != 4) {
        assert_eq!(world.hosts[host].seen.changes.last(), Some(&(ChangeKind::Failed, id(5))));
    }
}

/// Linux closes the connections of a killed process before its listener, and may delete large temporary files
/// in between.
#[test]
fn killed_node_is_removed_as_soon_as_its_port_closes() {
    for delay in [3, 20, 100, 400, 900].map(Duration::from_millis) {
        let mut world = cluster(3);
        world.run(SECOND);
        world.kill_and_close_port_after(2, delay);
        assert!(world.run_until(delay + Duration::from_millis(5), World::views_agree), "{delay:?}");
    }
}

/// The reset can arrive before the OS has reported the connection as established.
#[test]
fn first_redial_is_repeated_at_once_if_it_fails_without_a_refusal() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    local.advance(SECOND * 3 / 4);
    local.outputs.clear();
    local.engine.handle_link_down(local.now, link);
    let dials = [(); 3].map(|()| fail_dials(&mut local));
    assert_eq!(dials, [1, 1, 0]);
}

/// Fails the pending dials without a refusal, and returns their number.
fn fail_dials(local: &mut LocalNode) -> usize {
    local.drain();
    let mut dials = 0;
    for output in std::mem::take(&mut local.outputs) {
        if let Output::Dial { link, .. } = output {
            local.engine.handle_dial_failed(local.now, link, DialFailure::Unreachable);
            dials += 1;
        }
    }
    dials
}

#[test]
fn proxy_that_resets_every_connection_is_redialled_with_backoff() {
    let mut world = cluster(3);
    world.run(SECOND);
    world.proxied.push(2);
    world.dialled.clear();
    world.kill(2);
    let mut dials_after = |duration| {
        world.run(duration);
        [0, 1].map(|host| world.dialled[&(host, address(2))])
    };
    assert_eq!(dials_after(SECOND / 10), [2, 2]);
    assert_eq!(dials_after(SECOND * 4 / 10), [3, 3]);
    let dials = dials_after(60 * SECOND);
    assert!(dials.iter().all(|dials| *dials <= 16), "{dials:?}");
    assert!(world.views_agree());
}

/// Each link completes its handshake, and each redial in between is reset.
#[test]
fn short_lived_links_earn_no_immediate_redial() {
    let mut local = LocalNode::new();
    for _ in 0..3 {
        let link = local.connect(2);
        local.outputs.clear();
        local.engine.handle_link_down(local.now, link);
        assert_eq!(fail_dials(&mut local), 0);
        local.advance(SECOND / 3);
        assert_eq!([(); 2].map(|()| fail_dials(&mut local)), [1, 0]);
    }
}

/// Only host 0 has the dead member's last event, and the link between host 0 and host 1 breaks at the same
/// time.
#[test]
fn last_event_of_dead_member_is_delivered_before_end_notification() {
    for full_mesh in [2, 64] {
        let mut config = Config::default();
        config.full_mesh = full_mesh;
        let mut world = World::with(3, config);
        (1..=3).for_each(|node| _ = world.start(node, &[0]));
        world.run(5 * SECOND);
        world.emit(2);
        world.run(SECOND);
        world.blocked.extend([(1, 2)]);
        world.emit(2);
        assert!(world.run_until(SECOND, |world| world.events(0, 2).len() == 2));
        world.break_streams(0, 1);
        world.kill(2);
        world.run(5 * SECOND);
        let dead = world.life(2);
        assert_eq!([0, 1].map(|host| world.hosts[host].seen.ended.clone()), [[(dead, 2)], [(dead, 2)]]);
    }
}

/// The link breaks while host 2 is fetching the events from host 1, so for a moment no connected member has
/// any more events.
#[test]
fn end_notification_waits_for_interrupted_repair() {
    let mut world = cluster(3);
    world.run(SECOND);
    world.blocked = [(0, 2)].into();
    (0..10).for_each(|_| _ = world.emit_sized(0, 1 << 20));
    assert!(world.run_until(SECOND, |world| world.events(1, 0).len() == 10));
    world.kill(0);
    world.blocked.clear();
    assert!(world.run_until(SECOND, |world| !world.events(2, 0).is_empty()));
    world.break_streams(1, 2);
    world.run(5 * SECOND);
    assert_eq!(world.hosts[2].seen.ended, [(world.life(0), 10)]);
}

/// Host 0 crashes at the same time as hosts 2 and 3 lose their links to host 1, the only member that has its
/// last event.
#[test]
fn end_notification_waits_for_disconnected_members() {
    let mut world = cluster(4);
    world.run(SECOND);
    world.blocked = [(0, 2), (0, 3)].into();
    world.emit(0);
    assert!(world.run_until(SECOND, |world| world.events(1, 0).len() == 1));
    world.blocked = [(1, 2), (1, 3)].into();
    world.break_streams(1, 2);
    world.break_streams(1, 3);
    world.kill(0);
    let is_removed = |world: &World| [2, 3].iter().all(|host| world.view(*host) == [2, 3, 4].map(id));
    assert!(world.run_until(2 * SECOND, is_removed));
    world.blocked.clear();
    world.run(5 * SECOND);
    let dead = world.life(0);
    assert_eq!([2, 3].map(|host| world.hosts[host].seen.ended.clone()), [[(dead, 1)], [(dead, 1)]]);
}

#[test]
fn silent_node_is_removed_after_timeout() {
    let mut world = cluster(3);
    world.run(SECOND);
    world.blocked = [(0, 2), (1, 2)].into();
    world.run(Duration::from_millis(1400)); // the silence may have started one heartbeat interval earlier
    assert_eq!(world.view(0).len(), 3, "no member is removed before the timeout");
    world.run(Duration::from_millis(700));
    assert_eq!(world.view(0).len(), 2, "both observers report the node as lost");
    assert_eq!(world.view(2).len(), 3, "an isolated node waits two grace periods for other reports");
    world.run(2 * SECOND);
    assert_eq!(world.view(2).len(), 1, "the isolated node eventually removes its peers");
}

#[test]
fn silent_node_is_removed_from_all_views_in_30_node_cluster() {
    let mut world = cluster(30);
    world.run(20 * SECOND);
    world.blocked = (0..29).map(|host| (host, 29)).collect();
    assert!(world.run_until(5 * SECOND, |world| (0..29).all(|host| world.view(host).len() == 29)));
}

#[test]
fn nodes_killed_together_are_removed_in_few_view_changes() {
    let mut world = cluster(40);
    world.latency = Duration::from_millis(3);
    world.run(5 * SECOND);
    (12..40).for_each(|host| world.kill(host));
    let changes = world.view_changes(12, 8 * SECOND);
    assert!((0..12).all(|host| world.view(host).len() == 12));
    assert!(changes.iter().all(|changes| *changes <= 3), "{changes:?}");
}

/// The cluster is too large for a full mesh. Each survivor must remove all dead nodes within eight seconds
/// and at most three view changes.
#[test]
#[ignore = "large"]
fn half_of_a_hundred_nodes_are_removed_in_few_view_changes() {
    let mut world = World::with(7, Config::default());
    world.start(1, &[]);
    for node in 2..=100 {
        world.start(node, &[0]);
        world.run(SECOND / 50);
    }
    assert!(world.run_until(5 * SECOND, World::views_agree));
    world.run(5 * SECOND);
    (50..100).for_each(|host| world.kill(host));
    let changes = world.view_changes(50, 8 * SECOND);
    assert!((0..50).all(|host| world.view(host).len() == 50));
    assert!(changes.iter().all(|changes| *changes <= 3), "{changes:?}");
}

/// All observers of the node die with it, so no node reports its failure until substitute observers have been
/// assigned.
#[test]
fn a_node_killed_with_all_its_observers_is_removed_from_all_views() {
    let mut world = cluster(40);
    world.latency = Duration::from_millis(30);
    world.run(5 * SECOND);
    let mut rings = Rings::default();
    (1..=40).for_each(|node| rings.insert(id(node)));
    let observers = rings.observers(id(40), |_| false);
    observers.iter().for_each(|node| world.kill(node.get() as usize - 1));
    world.kill(39);
    let left: Vec<usize> = (0..40).filter(|host| world.hosts[*host].alive).collect();
    assert!(world.run_until(8 * SECOND, |world| left.iter().all(|host| world.view(*host).len() == 31)));
}

#[test]
fn a_member_that_leaves_is_reported_as_left() {
    let mut world = cluster(4);
    world.leave(3);
    world.run(SECOND);
    for host in 0..3 {
        assert_eq!(world.hosts[host].seen.changes.last(), Some(&(ChangeKind::Left, id(4))));
        assert_eq!(world.view(host).len(), 3);
    }
}

/// Members leave while one node is partitioned. That node must learn of the departures when it returns.
/// Otherwise, the members that it does not observe would stay in its view forever.
#[test]
fn partitioned_member_learns_of_departures_after_heal() {
    let mut world = cluster(40);
    let away = 39;
    world.run(SECOND);
    world.blocked = (0..away).map(|host| (host, away)).collect();
    (1..11).for_each(|host| world.leave(host));
    (0..away).for_each(|host| world.break_streams(host, away));
    world.run(SECOND / 4);
    world.blocked.clear();
    assert!(world.run_until(30 * SECOND, World::views_agree), "{:?}", world.view(away));
    assert_eq!(world.view(away).len(), 30);
}

/// When the partitioned member returns, its view still has the previous process of each node that restarted
/// and then left.
#[test]
#[ignore = "slow"]
fn partitioned_member_removes_nodes_that_restarted_and_left() {
    let mut world = cluster(40);
    let away = 39;
    world.run(SECOND);
    (0..away).for_each(|host| world.break_streams(host, away));
    world.blocked = (0..away).chain(40..50).map(|host| (host, away)).collect();
    (1..11).for_each(|host| world.kill(host));
    let restarted: Vec<usize> = (1..11).map(|host| world.start(host + 1, &[0])).collect();
    world.run(SECOND / 10);
    restarted.into_iter().for_each(|host| world.leave(host));
    world.run(SECOND / 10);
    world.blocked.clear();
    assert!(world.run_until(30 * SECOND, World::views_agree), "{:?}", world.view(away));
    assert_eq!(world.view(away).len(), 30);
}

#[test]
#[ignore = "slow"]
fn healed_partition_merges_within_five_seconds_of_first_contact() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        world.start(1, &[]);
        (2..=9).for_each(|node| _ = world.start(node, &[0]));
        assert!(world.run_until(5 * SECOND, World::views_agree));
        world.blocked = (0..5).flat_map(|one| (5..9).map(move |other| (one, other))).collect();
        world.run(300 * SECOND);
        assert_eq!((world.view(0).len(), world.view(8).len()), (5, 4));
        world.blocked.clear();
        let met = |world: &World| (0..9).any(|host| world.view(host).len() > 5 - host / 5);
        assert!(world.run_until(66 * SECOND, met));
        assert!(world.run_until(5 * SECOND, World::views_agree), "seed {seed}");
    }
}

/// From an isolated member's point of view, all other members fail at once. The isolated member must not
/// count those failures towards flap damping.
#[test]
fn isolated_member_does_not_treat_peers_as_flapping() {
    let mut world = cluster(12);
    for alone in [11, 5] {
        world.blocked = (0..12).filter(|host| *host != alone).map(|host| (host, alone)).collect();
        world.run(10 * SECOND);
        world.blocked.clear();
        assert!(world.run_until(20 * SECOND, World::views_agree), "after {alone} was cut off");
    }
}

/// Flap damping only applies to clusters of more than nine members. Here, only three of ten members remain.
#[test]
fn members_that_failed_long_ago_do_not_count_in_flap_damping() {
    let mut world = cluster(10);
    (3..10).for_each(|host| world.kill(host));
    assert!(world.run_until(10 * SECOND, World::views_agree));
    world.run(10 * SECOND);
    for _ in 0..2 {
        world.blocked = [(0, 2), (1, 2)].into();
        world.run(10 * SECOND);
        world.blocked.clear();
        assert!(world.run_until(20 * SECOND, World::views_agree));
    }
}

#[test]
fn the_old_address_of_a_restarted_node_is_not_dialled() {
    let mut world = cluster(3);
    world.kill(2);
    let restarted = world.start(3, &[0]);
    assert!(world.run_until(5 * SECOND, World::views_agree));
    let claims = world.hosts[1].engine.view().filter(|claim| claim.life.node == id(3));
    assert_eq!(claims.map(|claim| claim.address).collect::<Vec<_>>(), [address(restarted)]);
    world.dialled.clear();
    world.run(90 * SECOND);
    assert!(world.dialled.keys().all(|(_, to)| *to != address(2)), "{:?}", world.dialled);
}

/// The middlebox silently drops all data on the existing connection, but lets new connections through.
#[test]
fn connection_dropped_by_middlebox_is_replaced_without_member_failure() {
    let mut world = cluster(3);
    world.forget_streams(0, 1);
    world.emit(0);
    world.run(10 * SECOND);
    assert_eq!([0, 1, 2].map(|host| world.failed(host)), [[], [], []]);
    assert_eq!((world.events(1, 0), world.events(2, 0)), (vec![1], vec![1]));
    world.kill(2); // rule out delivery through a relay
    world.emit(0);
    world.run(SECOND);
    assert_eq!(world.events(1, 0), [1, 2]);
}

/// Guards against idle links being closed and re-established constantly. That would cause no member to fail,
/// so no other test would notice it.
#[test]
fn an_idle_cluster_keeps_its_links() {
    let mut world = cluster(3);
    world.run(SECOND);
    let links = |world: &World| -> Vec<u64> {
        world.hosts.iter().map(|host| host.engine.counters().links_up).collect()
    };
    let before = links(&world);
    world.run(60 * SECOND);
    assert_eq!(links(&world), before);
}

/// Firewalls drop idle connections, often after a minute.
#[test]
fn no_link_is_silent_for_more_than_five_seconds() {
    let mut world = cluster(12);
    for _ in 0..130 {
        world.run(SECOND);
        for host in &world.hosts {
            let silent = host.engine.peers(world.now).filter_map(|peer| peer.silent).max();
            assert!(silent.is_some_and(|silent| silent < 5 * SECOND), "{silent:?}");
        }
    }
}

/// After the clock jumps, each overdue timer must fire only once.
#[test]
fn long_suspension_does_not_trigger_redials() {
    let mut world = cluster(9);
    world.run(5 * SECOND);
    world.dialled.clear();
    world.now = world.now + 1800 * SECOND;
    world.hosts[0].engine.handle_timeout(world.now);
    world.drive(0);
    assert!(world.hosts[0].wake > world.now, "the next deadline must be in the future");
    assert_eq!(world.dialled, [].into(), "the suspension must not count as peer silence");
}
