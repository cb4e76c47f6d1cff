//! Tests joining: through seed addresses, by merging clusters, after a restart, and when the join is refused.

use crate::local_node::{LocalNode, report};
use crate::world::{World, address, cluster, id};
use bytes::Bytes;
use devts_proto::claim::Sight;
use devts_proto::engine::{ChangeKind, Me, Output, Refusal, RequestError};
use devts_proto::wire::Frame;
use devts_proto::{Config, Engine, Instant, Life};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn nodes_join_through_any_member() {
    let mut world = cluster(3);
    let last = world.start(4, &[2]);
    assert!(world.run_until(SECOND, World::views_agree));
    assert_eq!(
        world.hosts[last].seen.joined,
        Some(vec![id(3), id(1), id(2)]),
        "the sponsor is the first donor"
    );
    assert_eq!(world.hosts[0].seen.joined, Some(vec![]));
}

/// At most eight seed addresses are dialled at a time. The remaining seeds must not arm a timer until one of
/// those dials completes.
#[test]
fn queued_seed_dials_do_not_busy_loop() {
    let now = Instant::from_origin(SECOND);
    let me = Me {
        life: Life { node: id(1), boot: 1 },
        address: "127.0.0.1:1".parse().expect("valid address"),
        kind: "test".into(),
        info: Bytes::new(),
    };
    let mut engine = Engine::new(now, Config::default(), me, 7);
    engine.join(now, 20, false);
    let mut dials = 0;
    let until = loop {
        match engine.poll_output(now) {
            Output::Dial { .. } => dials += 1,
            Output::Wait(until) => break until,
            _ => {}
        }
    };
    assert_eq!(dials, 8);
    assert!(until > now, "the next deadline is not in the future");
}

/// If the seed address is a DNS name, it may resolve to other nodes later.
#[test]
fn lone_node_redials_its_own_seed_address_every_five_seconds() {
    let mut world = World::new(1);
    world.start(1, &[0]);
    world.run(50 * SECOND);
    assert_eq!(world.dialled[&(0, address(0))], 10);
    world.start(2, &[0]);
    world.run(50 * SECOND);
    assert_eq!(world.dialled[&(0, address(0))], 11, "the dialling slows down once a peer has joined");
}

/// Until it receives the `Welcome` frame, a joiner knows no members and would ignore the reports.
#[test]
fn joiner_receives_active_reports_after_welcome() {
    let mut sponsor = LocalNode::new();
    let observer = sponsor.connect(2);
    sponsor.connect(3);
    sponsor.receive_frame(observer, &Frame::Reports(vec![report(2, 1, 3, 0, Sight::Lost)]));
    let joiner = sponsor.connect(4);
    let sent = sponsor.sent(joiner);
    let place = |is: fn(&Frame) -> bool| sent.iter().position(is).expect("the frame was sent");
    let welcome = place(|frame| matches!(frame, Frame::Welcome { .. }));
    assert!(welcome < place(|frame| matches!(frame, Frame::Reports(_))), "{sent:?}");
}

#[test]
fn two_nodes_that_dial_each_other_at_once_keep_one_link() {
    for seed in 0..100 {
        let mut world = World::new(seed);
        world.start(1, &[1]);
        world.start(2, &[0]);
        assert!(world.run_until(10 * SECOND, World::views_agree), "seed {seed}");
        world.emit(0);
        world.send(1, id(1), 5);
        world.run(3 * SECOND);
        assert_eq!(world.events(1, 0), [1]);
        assert_eq!(world.hosts[0].seen.sends, [(id(2), 5)]);
        assert_eq!([world.failed(0), world.failed(1)], [[], []]);
    }
}

#[test]
fn simultaneous_dials_leave_one_open_stream() {
    for seed in 0..100 {
        let mut world = World::new(seed);
        world.start(1, &[1]);
        world.start(2, &[0]);
        world.run(5 * SECOND);
        assert!(world.views_agree());
        assert_eq!((world.open_streams(0, 1), world.open_streams(1, 0)), (1, 1), "seed {seed}");
    }
}

#[test]
fn nodes_that_started_alone_merge() {
    let mut world = World::new(1);
    world.start(1, &[]);
    world.start(2, &[]);
    world.start(3, &[0]);
    world.start(4, &[1]);
    world.run(SECOND);
    // The second seed of node 5 belongs to the other cluster, and starts later.
    world.start(5, &[0, 5]);
    world.run(SECOND);
    world.start(6, &[1]);
    assert!(world.run_until(10 * SECOND, World::views_agree), "{:?}", world.view(4));
}

/// Each node's seed address first points into its own cluster, and later into the other cluster.
#[test]
fn clusters_merge_when_seed_address_points_to_other_cluster() {
    let mut world = World::new(1);
    for (node, seed) in [(1, 1), (2, 0), (3, 3), (4, 2)] {
        world.start(node, &[seed]);
        world.run(10 * SECOND);
    }
    assert_eq!((world.view(0).len(), world.view(2).len()), (2, 2));
    for (host, other) in [(0, 2), (1, 3), (2, 0), (3, 1)] {
        world.hosts[host].seeds = vec![address(other)];
    }
    assert!(world.run_until(70 * SECOND, World::views_agree));
    assert_eq!(world.view(0).len(), 4);
}

#[test]
fn must_join_node_waits_for_existing_cluster() {
    let mut world = World::new(1);
    let waiting = world.start_with(1, &[1], true, 1);
    world.run(10 * SECOND);
    assert_eq!(world.hosts[waiting].seen.joined, None);
    world.start(2, &[]);
    assert!(world.run_until(10 * SECOND, World::views_agree));
}

#[test]
fn a_full_cluster_refuses_a_joiner_with_the_reason() {
    let mut config = Config::default();
    config.max_members = 2;
    let mut world = World::with(1, config);
    world.start_nodes(2);
    world.run(SECOND);
    let third = world.start(3, &[0]);
    world.run(SECOND);
    assert!(world.hosts[third].seen.refused.contains(&Refusal::ClusterFull));
    assert_eq!(world.hosts[third].seen.joined, None, "a refused node founds no cluster");
}

#[test]
fn a_joiner_gets_all_events_after_its_baseline() {
    for seed in 0..50 {
        let mut world = World::new(seed);
        world.start_nodes(3);
        world.run(SECOND);
        let joiner = world.hosts.len();
        for round in 0..40 {
            for host in 0..3 {
                world.emit(host);
            }
            if round == 10 {
                world.start(4, &[(seed % 3) as usize]);
            }
            let pause = world.rng.below(3000);
            world.run(Duration::from_micros(pause));
        }
        world.run(3 * SECOND);
        assert!(world.views_agree());
        assert!(world.hosts[joiner].seen.gaps.is_empty(), "seed {seed}: {:?}", world.hosts[joiner].seen.gaps);
        for origin in 0..3 {
            let events = world.events(joiner, origin);
            let first = events.first().copied().expect("the joiner received events");
            assert_eq!(
                events,
                (first..=40).collect::<Vec<_>>(),
                "seed {seed}: expected all events after the baseline"
            );
        }
    }
}

/// No other node survives to report the failures, and the joiner has never heard from most members. Covers
/// both a full mesh and a larger cluster.
#[test]
fn a_joiner_removes_all_members_that_died_while_it_joined() {
    for (full_mesh, ms) in [(64, 0), (64, 3), (64, 10), (9, 0), (9, 3), (9, 10)] {
        let mut config = Config::default();
        config.full_mesh = full_mesh;
        let mut world = World::with(5, config);
        world.start(1, &[]);
        (2..31).for_each(|node| _ = world.start(node, &[0]));
        assert!(world.run_until(20 * SECOND, World::views_agree));
        let joiner = world.start(31, &[0]);
        assert!(world.run_until(SECOND, |world| world.view(joiner).len() == 31));
        world.run(Duration::from_millis(ms));
        (0..30).for_each(|host| world.kill(host));
        let alone = world.run_until(20 * SECOND, |world| world.view(joiner).len() == 1);
        assert!(alone, "full mesh up to {full_mesh}, {ms} ms: {:?}", world.view(joiner));
    }
}

/// An address can be reused by a node of another cluster.
#[test]
fn node_reusing_failed_members_address_is_not_merged_into_cluster() {
    let mut world = cluster(3);
    world.run(SECOND);
    world.kill(2);
    let stranger = world.start(9, &[]);
    world.hosts[stranger].address = std::mem::replace(&mut world.hosts[2].address, address(stranger));
    world.run(90 * SECOND);
    assert_eq!([world.view(0).len(), world.view(stranger).len()], [2, 1]);
    assert!(world.hosts[stranger].engine.counters().refused > 0, "the old cluster dialled the address");
}

#[test]
fn restarted_node_replaces_previous_incarnation_immediately() {
    let mut world = cluster(3);
    world.emit(2);
    world.run(SECOND);
    world.hosts[2].holds_requests = true;
    world.request(0, id(3), 1, 5 * SECOND);
    world.run(Duration::from_millis(10));
    world.kill(2);
    let restarted = world.start(3, &[1]);
    assert!(world.run_until(SECOND, World::views_agree));
    world.emit(restarted);
    world.run(SECOND);
    assert_eq!(world.events(0, restarted), [1], "sequence numbers restart with the new incarnation");
    let reply = world.hosts[0].seen.replies.last().cloned().expect("the request completed");
    assert!(matches!(reply.2, Err(RequestError::PeerRestarted | RequestError::PeerDown)), "{reply:?}");
}

/// The new process starts with the same boot number as the old process.
#[test]
fn restart_with_frozen_clock_gets_higher_boot_number() {
    let mut world = cluster(2);
    world.kill(1);
    let restarted = world.start_with(2, &[0], false, world.life(1).boot);
    assert!(world.run_until(10 * SECOND, World::views_agree));
    assert!(world.life(restarted).boot > world.life(1).boot);
}

#[test]
fn restart_with_clock_set_back_gets_higher_boot_number() {
    let mut world = cluster(2);
    world.kill(1);
    let restarted = world.start_with(2, &[0], false, 3);
    assert!(world.run_until(10 * SECOND, World::views_agree));
    assert!(world.life(restarted).boot > world.life(1).boot);
}

/// All seed addresses are dialled at once. The first response raises the boot number, so the other handshakes
/// have to restart.
#[test]
fn a_node_restarted_with_its_clock_set_back_repeats_its_handshakes() {
    let mut world = cluster(5);
    world.kill(4);
    let restarted = world.start_with(5, &[0, 1, 2, 3], false, 3);
    assert!(world.run_until(SECOND, World::views_agree), "{:?}", world.view(restarted));
    assert!(world.life(restarted).boot > world.life(4).boot);
    assert!(world.hosts.iter().all(|host| host.engine.counters().misbehaved == 0));
}

/// The member that admits the restarted node joined after that node had left, so it does not know the node's
/// previous boot number.
#[test]
fn node_with_clock_set_back_rejoins_through_newer_member() {
    let mut world = cluster(3);
    world.leave(2);
    let newer = world.start(4, &[0]);
    world.run(SECOND);
    let restarted = world.start_with(3, &[newer], false, 3);
    world.run(5 * SECOND);
    assert_eq!(world.hosts[restarted].seen.refused, []);
    assert!(world.views_agree() && world.view(0).len() == 4);
}

#[test]
fn member_update_in_full_mesh_costs_one_message_per_peer() {
    let mut world = cluster(16);
    world.run(10 * SECOND);
    let written = |world: &World| world.hosts.iter().map(|host| host.writes).sum::<usize>();
    let cost = |world: &mut World, change: bool| {
        let before = written(world);
        if change {
            world.hosts[0].engine.set_info(Bytes::from_static(&[7]));
            world.drive(0);
        }
        world.run(4 * world.latency);
        written(world) - before
    };
    let idle = cost(&mut world, false);
    let changed = cost(&mut world, true);
    assert!(changed <= idle + 20, "{changed} writes instead of {idle}");
    assert!(
        world.hosts[1..].iter().all(|host| host.seen.changes.last() == Some(&(ChangeKind::Updated, id(1))))
    );
}

/// The joiner is suspended after dialling a member, and the member closes the link in the meantime.
#[test]
fn joiner_suspended_during_handshake_does_not_bootstrap() {
    for delay in 1..4 {
        let mut world = cluster(1);
        let joiner = world.start(2, &[0]);
        world.run(delay * world.latency);
        world.hosts[joiner].suspended = true;
        world.run(10 * SECOND);
        world.hosts[joiner].suspended = false;
        assert!(world.run_until(SECOND, |world| world.hosts[joiner].seen.joined.is_some()), "{delay}");
        assert_eq!(world.hosts[joiner].seen.joined, Some(vec![id(1)]), "{delay}");
    }
}
