//! Tests which nodes count towards a majority after restarts, replacements and scaling.

use super::replicas::{FORGET_AFTER, Replicas};
use devts::sim::Fault;
use devts_fixtures::{Operate, SECOND, with_world};

#[test]
fn graceful_restart_while_a_node_is_down_keeps_the_rule_in_force() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 3, 3).await;
        replicas.power_off(2);
        replicas.wait(20).await;
        replicas.restart(0).await;
        replicas.cut_off(&[1]);
        replicas.cluster.start(2).unwrap();
        replicas.assert_only_serving(&[0, 2], 60).await;
    });
}

#[test]
fn neither_half_serves_after_its_nodes_have_stopped_in_an_even_split() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 4, 4).await;
        replicas.cut_off(&[2, 3]);
        replicas.assert_only_serving(&[], 120).await;
        replicas.cluster.apply(&Fault::Heal).unwrap();
        replicas.wait(60).await;
        replicas.assert_only_serving(&[0, 1, 2, 3], 20).await;
    });
}

#[test]
fn minority_does_not_serve_after_the_cluster_has_forgotten_the_majority() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 3, 3).await;
        replicas.cut_off(&[0, 1]);
        replicas.assert_only_serving(&[0, 1], 3 * FORGET_AFTER.as_secs() as u32).await;
    });
}

#[test]
fn replacement_that_joins_before_the_failure_is_detected_is_no_third_node() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 2, 3).await;
        replicas.power_off(1);
        replicas.cluster.replace(1).unwrap();
        replicas.wait(30).await;
        replicas.power_off(1);
        replicas.assert_only_serving(&[0], 30).await;
    });
}

#[test]
fn node_that_is_about_to_stop_admits_the_one_that_restores_its_majority() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 3, 5).await;
        replicas.cut_off(&[0, 1, 2]);
        replicas.wait(20).await;
        (1..3).for_each(|node| replicas.power_off(node));
        while replicas.serves(0) {
            world.sleep(SECOND / 10).await;
        }
        replicas.wait(7).await;
        replicas.cluster.start(1).unwrap();
        replicas.assert_only_serving(&[0, 1], 20).await;
        replicas.assert_no_stops();
    });
}

#[test]
fn survivor_of_a_lost_majority_continues_as_its_error_says() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 3, 5).await;
        (1..3).for_each(|node| replicas.power_off(node));
        replicas.assert_only_serving(&[], 30).await;
        let error = replicas.stops.get().remove(0);
        assert!(error.contains("1 of 3") && error.contains("DEVTS_START_ALONE=true"), "{error}");

        replicas.settings.with(|settings| settings.start_alone = true);
        replicas.wait(15).await;
        replicas.assert_only_serving(&[0], 10).await;
        replicas.settings.with(|settings| settings.start_alone = false);
        replicas.restart(0).await;
        replicas.assert_only_serving(&[0], 30).await;
    });
}

#[test]
fn node_that_founds_its_kind_again_serves_alone() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 3, 3).await;
        (0..3).for_each(|node| replicas.power_off(node));
        replicas.wait(20).await;
        replicas.settings.with(|settings| settings.bootstrap = true);
        replicas.cluster.start(3).unwrap();
        replicas.wait(30).await;
        replicas.assert_only_serving(&[3], 30).await;
    });
}

#[test]
fn only_one_side_serves_if_more_nodes_run_than_are_expected() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 5, 3).await;
        replicas.cut_off(&[0, 1]);
        replicas.assert_only_serving(&[2, 3, 4], 120).await;
    });
}

#[test]
fn new_nodes_give_the_minority_no_majority() {
    // They join before and after the partition is detected.
    for delay in [0, 5] {
        with_world(1, async |world| {
            let replicas = Replicas::start(world, 3, 3).await;
            replicas.cut_off(&[0, 1]);
            replicas.wait(delay).await;
            replicas.cluster.start_together(3..6, SECOND).await;
            replicas.assert_only_serving(&[0, 1], 120).await;
            replicas.cluster.apply(&Fault::Heal).unwrap();
            replicas.wait(60).await;
            replicas.assert_only_serving(&[0, 1, 2, 3, 4, 5], 20).await;
        });
    }
}

#[test]
fn majority_of_the_expected_nodes_serves_after_all_have_stopped_gracefully() {
    for (len, expect) in [(5, 5), (8, 3)] {
        with_world(1, async |world| {
            let replicas = Replicas::start(world, len, expect).await;
            for node in 0..len {
                replicas.stop(node).await;
                replicas.wait(2).await;
            }
            replicas.restart_worker().await;
            replicas.cluster.start_together(0..3, SECOND).await;
            replicas.assert_only_serving(&[0, 1, 2], 30).await;
        });
    }
}

#[test]
fn node_that_has_stopped_gracefully_does_not_serve_on_the_minority_side_even_beside_a_new_one() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 3, 3).await;
        replicas.stop(2).await;
        replicas.cut_off(&[0, 1]);
        world.sleep(2 * FORGET_AFTER).await;
        replicas.cluster.start(2).unwrap();
        replicas.assert_only_serving(&[0, 1], 60).await;
        replicas.cluster.start(3).unwrap();
        replicas.assert_only_serving(&[0, 1], 60).await;
    });
}

#[test]
fn nodes_that_were_lost_while_the_rule_was_off_do_not_count() {
    with_world(1, async |world| {
        let replicas = Replicas::start(world, 3, 3).await;
        replicas.settings.with(|settings| settings.expect = 1);
        replicas.restart(0).await;
        (1..3).for_each(|node| replicas.power_off(node));
        replicas.wait(20).await;
        replicas.settings.with(|settings| settings.expect = 3);
        replicas.restart(0).await;
        replicas.assert_only_serving(&[0], 30).await;
    });
}
