//! Tests two processes that use the same node id.
//!
//! A joiner waits while another process uses its id. If both processes become members anyway, the newer
//! process wins, and each learns the other's address.

use crate::local_node::{LocalNode, handshake_frames, hello};
use crate::world::{World, address, cluster, id};
use devts_proto::engine::{ChangeKind, Output, Refusal, Target};
use devts_proto::id::NodeId;
use devts_proto::wire::{Frame, Hello, MAX_VERSION, MIN_VERSION};
use devts_proto::{Config, Life, LinkId};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(id).collect()
}

/// Asserts that the second process waits for the first, that both are notified of the conflict, and that no
/// view changes.
fn assert_waits(world: &mut World, first: usize, second: usize) {
    let before = joins_and_removals(world);
    world.run(65 * SECOND);
    assert_eq!(world.hosts[second].seen.id_in_use, Some(address(first)));
    assert_eq!(world.hosts[second].seen.joined, None);
    assert_eq!(world.hosts[second].seen.refused, []);
    let asked = (Life { boot: 0, ..world.life(first) }, address(second));
    assert!(
        matches!(&world.hosts[first].seen.older[..], [one] | [one, _] if *one == asked),
        "reported once a minute"
    );
    assert_eq!(world.hosts[first].seen.newer, None);
    assert!(world.hosts.iter().all(|host| host.engine.counters().misbehaved == 0));
    assert_eq!(joins_and_removals(world), before);
}

/// Counts the members added to or removed from a view, summed over all hosts.
fn joins_and_removals(world: &World) -> usize {
    let changes = world.hosts.iter().flat_map(|host| &host.seen.changes);
    changes.filter(|(kind, _)| *kind != ChangeKind::Updated).count()
}

#[test]
fn a_running_process_keeps_its_id_until_it_leaves() {
    let mut world = cluster(4);
    let second = world.start(4, &[0, 1]);
    assert_waits(&mut world, 3, second);
    world.leave(3);
    assert!(world.run_until(2 * SECOND, World::views_agree));
    let before = joins_and_removals(&world);
    world.run(60 * SECOND);
    assert_eq!(joins_and_removals(&world), before, "the first process is replaced only once");
}

/// After the first process leaves, there is no cluster left to join.
#[test]
fn duplicate_id_waits_even_if_original_is_its_only_seed() {
    let mut world = cluster(1);
    world.run(SECOND); // boot numbers come from the clock, so this gives the second process a higher one
    let second = world.start(1, &[0]);
    assert_waits(&mut world, 0, second);
    world.leave(0);
    assert!(world.run_until(5 * SECOND, |world| world.hosts[second].seen.joined.is_some()));
}

/// The second process uses a copy of the first process's configuration, in which the only seed address is
/// that of the first process.
#[test]
fn duplicate_id_joins_after_original_leaves() {
    for must_join in [false, true] {
        let mut world = cluster(3);
        let second = world.start_with(1, &[0], must_join, 5000);
        assert_waits(&mut world, 0, second);
        world.leave(0);
        assert!(world.run_until(5 * SECOND, World::views_agree), "{must_join}");
        assert_eq!(world.view(second), nodes(&[1, 2, 3]));
    }
}

/// The second process's clock was set back, so it appears to be the older process.
#[test]
fn duplicate_id_with_lower_boot_number_also_waits() {
    let mut world = cluster(3);
    let second = world.start_with(3, &[0], true, 3);
    assert_waits(&mut world, 2, second);
    world.leave(2);
    assert!(world.run_until(2 * SECOND, World::views_agree));
    assert!(world.life(second).boot > world.life(2).boot);
}

/// The crashed process is still in all views when its replacement joins.
#[test]
fn a_restarted_process_replaces_a_crashed_one_at_once() {
    for loses_power in [false, true] {
        let mut world = cluster(3);
        if loses_power {
            world.power_off(2)
        } else {
            world.kill(2)
        }
        let restarted = world.start(3, &[0, 1]);
        assert!(world.run_until(SECOND / 10, World::views_agree), "{loses_power}");
        world.run(60 * SECOND);
        assert_eq!(
            (&world.hosts[restarted].seen.older[..], world.hosts[restarted].seen.id_in_use),
            (&[][..], None)
        );
    }
}

/// Simulates two supervisors that each run a process with the same id. A supervisor restarts its process
/// within 10 s if the process stops, is refused, or has not joined after 30 s. If `apart` is set, the two
/// processes cannot reach each other.
///
/// Returns the number of view changes on a third node over ten minutes.
fn two_supervisors(apart: bool) -> usize {
    let mut world = cluster(3);
    let start = |world: &mut World| {
        let process = world.hosts.len();
        world.blocked.extend((3..process).filter(|_| apart).map(|other| (other, process)));
        (world.start(4, &[0, 1]), world.now)
    };
    let mut processes = [0; 2].map(|_| {
        world.run(SECOND / 100);
        start(&mut world)
    });
    let before = world.hosts[2].seen.changes.len();
    for _ in 0..59 {
        world.run(10 * SECOND);
        for process in &mut processes {
            let seen = &world.hosts[process.0].seen;
            let late = seen.joined.is_none() && world.now.since(process.1) > 30 * SECOND;
            if late || seen.newer.is_some() || !seen.refused.is_empty() {
                world.kill(process.0);
                *process = start(&mut world);
            }
        }
    }
    assert!(world.view(2).contains(&id(4)));
    world.hosts[2].seen.changes.len() - before
}

#[test]
fn supervised_processes_with_same_id_do_not_keep_evicting_each_other() {
    let changes = [false, true].map(two_supervisors);
    assert!(changes.iter().all(|changes| *changes <= 5), "{changes:?}");
}

// ---- both are members ----

/// Starts a second process with the id `node`. The process is isolated at first, so it founds its own
/// cluster.
fn add_newer_process(world: &mut World, node: u64, seeds: &[usize]) -> usize {
    let second = world.hosts.len();
    let before = world.blocked.clone();
    world.blocked.extend((0..second).map(|other| (other, second)));
    world.start(node, seeds);
    world.run(SECOND);
    assert!(world.hosts[second].seen.joined.is_some());
    world.blocked = before;
    second
}

fn assert_both_learn_of_each_other(world: &World, older: usize, newer: usize) {
    assert_eq!(world.hosts[older].seen.newer, Some(address(newer)));
    assert_eq!(world.hosts[older].seen.older, []);
    assert_eq!(world.hosts[newer].seen.older, [(world.life(older), address(older))]);
    assert_eq!(world.hosts[newer].seen.newer, None);
    assert!(world.hosts.iter().all(|host| host.engine.counters().misbehaved == 0));
}

#[test]
fn members_with_same_id_are_both_notified() {
    let mut world = cluster(4);
    let newer = add_newer_process(&mut world, 4, &[0]);
    world.run(10 * SECOND);
    assert_both_learn_of_each_other(&world, 3, newer);
    world.run(60 * SECOND);
    assert_eq!(world.hosts[newer].seen.older.len(), 1, "reported once");
    for host in [0, 1, 2, newer] {
        assert_eq!(world.view(host), nodes(&[1, 2, 3, 4]));
    }
}

/// The older process redirects the newer process to three other members, two of which are unreachable. The
/// older process stops once a member has accepted the newer process.
#[test]
fn a_newer_process_is_redirected_until_it_reaches_a_member() {
    let mut world = cluster(4);
    world.blocked.extend([(1, 4), (4, 1), (2, 4), (4, 2)]);
    let newer = add_newer_process(&mut world, 1, &[0]);
    world.run(40 * SECOND);
    assert_both_learn_of_each_other(&world, 0, newer);
    assert_eq!(world.view(newer), nodes(&[1, 2, 3, 4]));
}

#[test]
fn older_process_yields_to_unreachable_newer_process() {
    let mut world = cluster(3);
    world.blocked.extend([(2, 3), (3, 2)]);
    let newer = add_newer_process(&mut world, 3, &[0]);
    assert!(world.run_until(10 * SECOND, |world| world.hosts[2].seen.newer == Some(address(newer))));
    assert_eq!(world.hosts[newer].seen.older, []);
}

/// After a process has replaced another process with the same id, the members do not let a third process
/// replace it for ten minutes.
#[test]
fn recent_replacement_is_protected_from_third_process() {
    let mut world = cluster(4);
    let second = add_newer_process(&mut world, 4, &[0]);
    world.run(10 * SECOND);
    assert_both_learn_of_each_other(&world, 3, second);
    world.kill(3);
    world.hosts[second].seen.older.clear();
    let third = world.start(4, &[0, 1]);
    assert_waits(&mut world, second, third);
    world.leave(second);
    assert!(world.run_until(5 * SECOND, World::views_agree));
}

/// One seed knows of another process with the joiner's id. While the joiner is probing that process, a
/// different cluster admits it through the second seed.
#[test]
fn joiner_abandons_duplicate_id_check_once_admitted() {
    let mut world = cluster(2);
    world.start(3, &[]);
    let newer = world.start(2, &[2, 0]);
    assert!(world.run_until(SECOND, |world| world.hosts[newer].seen.joined.is_some()));
    world.run(70 * SECOND);
    assert_both_learn_of_each_other(&world, 1, newer);
    assert_eq!(world.view(newer), nodes(&[1, 2, 3]));
}

/// The joiner is admitted through one seed while it is still asking the other seed whether its id is in use.
#[test]
fn late_duplicate_id_response_does_not_open_link() {
    let mut joiner = LocalNode::joining(Config::default(), 2);
    let [first, second, question] = [1, 2, 3].map(LinkId);
    let answer =
        |node, highest_boot| Frame::Hello(Hello { joining: false, highest_boot, ..hello(node) }.into());
    joiner.engine.handle_link_up(joiner.now, first);
    joiner.engine.handle_link_up(joiner.now, second);
    joiner.receive_frame(first, &answer(2, 0));
    handshake_frames(2)[1..].iter().for_each(|frame| joiner.receive_frame(first, frame));
    joiner.receive_frame(second, &answer(3, 9));
    joiner.engine.handle_link_up(joiner.now, question);
    joiner.receive_frame(first, &Frame::Welcome { baseline: vec![], donors: vec![], last: true });
    assert!(joiner.outputs.contains(&Output::Joined { donors: vec![] }));
    joiner.receive_frame(question, &answer(3, 0));
    assert!(joiner.is_closed(question));
}

/// One member has already admitted the joiner, while another member still believes that the joiner's crashed
/// predecessor is alive.
#[test]
fn late_join_refusal_does_not_stop_admitted_member() {
    let mut joiner = LocalNode::joining(Config::default(), 2);
    let [first, second] = [1, 2].map(LinkId);
    joiner.engine.handle_link_up(joiner.now, first);
    joiner.engine.handle_link_up(joiner.now, second);
    joiner.receive_frame(first, &Frame::Hello(Hello { joining: false, ..hello(2) }.into()));
    handshake_frames(2)[1..].iter().for_each(|frame| joiner.receive_frame(first, frame));
    joiner.receive_frame(first, &Frame::Welcome { baseline: vec![], donors: vec![], last: true });
    assert!(joiner.outputs.contains(&Output::Joined { donors: vec![] }));
    joiner.outputs.clear();
    let min_version = MIN_VERSION;
    let max_version = MAX_VERSION;
    let at = Some(address(7));
    let refusal =
        Frame::Refuse { reason: Refusal::Superseded, min_version, max_version, text: String::new(), at };
    joiner.receive_frame(second, &refusal);
    assert!(joiner.is_closed(second));
    assert!(
        !joiner.outputs.iter().any(|output| matches!(output, Output::Dial { to: Target::Address(_), .. }))
    );
}
