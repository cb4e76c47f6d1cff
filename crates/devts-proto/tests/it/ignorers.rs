//! Tests nodes that ignore an origin, and get only its position. Host 0 is the origin.

use crate::world::{World, address, cluster, id};
use core::time::Duration;
use devts_proto::Config;

const SECOND: Duration = Duration::from_secs(1);

fn ignore(world: &mut World, host: usize, ignores: bool) {
    let origin = world.life(0);
    world.hosts[host].engine.ignore(origin, ignores);
    world.drive(host);
}

/// Returns a cluster in which host 1 is an ignorer, and all later hosts are recipients.
fn with_ignorer(count: usize) -> World {
    let mut world = cluster(count);
    world.run(SECOND);
    ignore(&mut world, 1, true);
    world.run(SECOND);
    world
}

fn position(world: &World, host: usize) -> u64 {
    world.hosts[host].engine.position(world.life(0))
}

fn emit(world: &mut World, count: usize) {
    (0..count).for_each(|_| _ = world.emit(0));
}

fn block(world: &mut World, one: usize, other: usize) {
    world.blocked.extend([(one, other), (other, one)]);
}

fn assert_no_gaps(world: &World) {
    for host in world.alive() {
        assert_eq!(world.hosts[host].seen.gaps, [], "host {host}");
    }
}

#[test]
fn ignorer_gets_the_position_and_recipients_get_the_events() {
    let mut world = with_ignorer(3);
    emit(&mut world, 100);
    world.run(2 * SECOND);
    assert_eq!(world.events(2, 0), (1..=100).collect::<Vec<_>>());
    assert_eq!((world.events(1, 0), position(&world, 1)), (vec![], 100));
    assert!(world.hosts[0].engine.is_flushed());
    assert_no_gaps(&world);
}

#[test]
fn ignorers_do_not_limit_an_emitter_that_fills_its_window() {
    for count in [2, 3] {
        let mut world = with_ignorer(count);
        for _ in 0..400 {
            if !world.hosts[0].engine.may_emit() {
                world.drive(0);
                world.run(Duration::from_millis(50));
                assert!(world.hosts[0].engine.may_emit(), "the window stays full with {count} nodes");
            }
            world.emit_sized(0, 200_000);
        }
        assert_eq!(world.hosts[0].engine.counters().slow, 0);
        assert_eq!(world.events(1, 0), []);
    }
}

#[test]
fn skip_does_not_pass_the_events_that_a_recipient_has() {
    let mut world = with_ignorer(3);
    emit(&mut world, 5);
    world.run(2 * SECOND);
    world.hosts[2].suspended = true;
    emit(&mut world, 5);
    world.hosts[0].engine.hasten();
    world.drive(0);
    world.run(SECOND);
    assert_eq!(position(&world, 1), 5);
}

/// Such a recipient crashes together with the origin.
#[test]
fn recipient_in_the_same_process_does_not_release_a_skip() {
    let mut world = with_ignorer(3);
    let sibling = world.start(4, &[0]);
    world.run(SECOND);
    world.hosts[sibling].engine.set_address(address(0));
    world.drive(sibling);
    world.run(SECOND);
    world.hosts[2].suspended = true;
    emit(&mut world, 5);
    world.hosts[0].engine.hasten();
    world.drive(0);
    world.run(SECOND);
    assert_eq!((position(&world, sibling), position(&world, 1)), (5, 0));
}

#[test]
fn crash_of_the_origin_around_a_join_through_an_ignorer_leaves_no_gap() {
    for crash_after_ms in 0..40 {
        let mut world = with_ignorer(3);
        emit(&mut world, 5);
        world.hosts[0].engine.hasten();
        let joiner = world.start(4, &[1]);
        for _ in 0..crash_after_ms {
            world.emit(0);
            world.hosts[0].engine.hasten();
            world.run(Duration::from_millis(1));
        }
        world.power_off(0);
        world.run(30 * SECOND);
        assert_no_gaps(&world);
        let last = position(&world, 2);
        assert_eq!([1, joiner].map(|host| position(&world, host)), [last; 2], "after {crash_after_ms} ms");
        assert_eq!(world.events(2, 0), (1..=last).collect::<Vec<_>>());
        assert_eq!(world.events(1, 0), []);
    }
}

#[test]
fn recipient_repairs_from_another_recipient_although_an_ignorer_is_ahead() {
    let mut world = with_ignorer(4);
    block(&mut world, 0, 2);
    emit(&mut world, 10);
    world.run(SECOND);
    world.kill(0);
    world.run(20 * SECOND);
    assert_eq!(world.events(2, 0), (1..=10).collect::<Vec<_>>());
    assert_no_gaps(&world);
}

#[test]
fn ignorer_that_stops_ignoring_gets_every_later_event() {
    for switch_after_ms in 0..8 {
        let mut world = with_ignorer(3);
        emit(&mut world, 5);
        world.hosts[0].engine.hasten();
        world.drive(0);
        world.run(Duration::from_millis(switch_after_ms));
        let skipped = position(&world, 1);
        ignore(&mut world, 1, false);
        world.run(2 * SECOND);
        assert_eq!(position(&world, 1), 5, "a skip in flight was discarded for good");
        emit(&mut world, 5);
        world.run(2 * SECOND);
        assert_eq!(world.events(1, 0), (skipped + 1..=10).collect::<Vec<_>>());
        assert_no_gaps(&world);
    }
}

#[test]
fn ignorer_stays_one_on_a_new_link() {
    let mut world = with_ignorer(3);
    world.break_streams(0, 1);
    emit(&mut world, 10);
    world.run(5 * SECOND);
    assert_eq!((world.events(1, 0), position(&world, 1)), (vec![], 10));
}

#[test]
fn ignorer_does_not_count_as_a_copy_of_the_events() {
    let mut world = with_ignorer(3);
    world.kill(2);
    assert!(world.run_until(20 * SECOND, |world| !world.view(0).contains(&id(3))));
    emit(&mut world, 3);
    world.run(2 * SECOND);
    assert_eq!(position(&world, 1), 3);
    let unreplicated: u32 = world.hosts[0].engine.only_here().map(|(_, _, count, _)| count).sum();
    assert_eq!(unreplicated, 3);
}

#[test]
fn ignorer_is_not_blamed_for_a_stalled_recipient() {
    let mut world = with_ignorer(3);
    world.hosts[2].handlers_stalled = true;
    for _ in 0..2000 {
        if world.hosts[0].engine.may_emit() {
            world.emit_sized(0, 60_000);
        }
        world.drive(0);
        world.run(Duration::from_millis(10));
    }
    assert_eq!(world.hosts[0].engine.counters().slow, 1, "only the recipient is excluded");
}

#[test]
fn recipients_get_every_event_while_the_cluster_becomes_a_tree_and_a_mesh_again() {
    let mut config = Config::default();
    config.full_mesh = 4;
    let mut world = World::with(1, config);
    world.start(1, &[]);
    let emit_for_a_while = |world: &mut World| {
        for _ in 0..30 {
            world.emit(0);
            world.run(Duration::from_millis(100));
        }
    };
    for node in 2..=4 {
        world.start(node, &[0]);
        world.run(SECOND);
    }
    ignore(&mut world, 1, true);
    emit_for_a_while(&mut world);
    for node in 5..=10 {
        world.start(node, &[1]);
        emit_for_a_while(&mut world);
    }
    for host in 4..10 {
        world.leave(host);
        emit_for_a_while(&mut world);
    }
    world.run(5 * SECOND);
    let last = position(&world, 0);
    for recipient in [2, 3] {
        assert_eq!(world.events(recipient, 0), (1..=last).collect::<Vec<_>>());
    }
    assert_eq!(position(&world, 1), last);
    assert!(world.hosts[0].engine.is_flushed());
    assert_no_gaps(&world);
}

/// The origin may have added a type that the ignorer needs, and only a repair would reveal that.
#[test]
fn ignorer_of_the_known_types_fetches_the_last_events_of_a_failed_origin() {
    let mut world = cluster(3);
    world.run(SECOND);
    let origin = world.life(0);
    world.hosts[1].engine.ignore_known_types(origin);
    world.drive(1);
    world.run(SECOND);
    emit(&mut world, 5);
    world.run(2 * SECOND);
    assert_eq!((world.events(1, 0), position(&world, 1)), (vec![], 5));
    block(&mut world, 0, 1);
    emit(&mut world, 5);
    world.run(SECOND / 2);
    world.kill(0);
    world.run(20 * SECOND);
    assert_eq!(world.events(1, 0), (6..=10).collect::<Vec<_>>());
    assert_no_gaps(&world);
}
