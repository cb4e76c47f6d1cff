//! Tests crashes, graceful leaves and restarts.

use super::*;

/// No connection is closed or reset, so the failure must be detected by timeout, within 4 s.
#[test]
fn a_powered_off_node_is_removed_within_four_seconds() {
    scenario(5, "1m").check(async |s| {
        s.never(ALL, Failed, [1, 2, 4, 5]);
        s.at_most_changes(1, ALL);
        s.every("200ms", |s| s.emit(ALL));
        s.play("at 10s power off n3").await;
        s.at("14s").await.sees([1, 2, 4, 5], Failed, [3]);
        s.together([1, 2, 4, 5]);
    });
}

/// The kernel closes a killed process's connections, so all peers detect the failure quickly.
#[test]
fn a_killed_process_is_detected_by_its_closed_connections() {
    scenario(9, "30s").check(async |s| {
        let others = [1, 2, 3, 4, 6, 7, 8, 9];
        s.never(ALL, Failed, others);
        s.at_most_changes(1, ALL);
        s.every("200ms", |s| s.emit(ALL));
        s.play("at 10s kill n5").await;
        s.at("11.5s").await.sees(others, Failed, [5]);
    });
}

/// Only n2 has received the 4 MiB event when its emitter dies. n3 must fetch it from n2 over a 1 Mbit/s link.
#[test]
fn a_large_event_of_a_dead_node_is_repaired_over_a_slow_link() {
    scenario(3, "3m").seeds(2).check(async |s| {
        s.play("at 5s cut n1 from n3").await;
        s.play("at 5s slow n3 from n2 latency 5ms rate 125000").await;
        s.at("5.1s").await.emit_many([1], 1, 4 << 20);
        s.play("at 6s kill n1").await;
        s.quiet().await;
        assert_eq!(s.run.cluster().counts().handled, 2);
    });
}

/// A node restarts before its failure is detected. The new process replaces the old one immediately, and
/// calls to the old process fail.
#[test]
fn a_fast_restart_replaces_the_previous_process() {
    scenario(3, "1m").allow(UNANSWERED).allow([Undeliverable]).twice().check(async |s| {
        s.never(ALL, Duplicate, ALL);
        s.every("100ms", |s| s.emit(ALL));
        s.every("100ms", |s| s.ask(1, 3, "5s"));
        s.every("100ms", |s| s.send(1, 3));
        s.play("at 10s power off n3").await;
        s.play("at 11s start n3").await;
        s.at("12s").await.together(1..=3);
        s.got(1, Restarted, 3);
        s.play("at 20s kill n3").await;
        s.play("at 20.1s start n3").await;
        s.at("22s").await.together(1..=3);
        s.never(ALL, Failed, ALL);
    });
}

/// Nine nodes restart one at a time, under load.
#[test]
#[ignore = "slow"]
fn a_rolling_restart_causes_no_failure() {
    scenario(9, "35s").allow(UNANSWERED).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.at_most_changes(16, ALL); // eight leave, eight join
        s.every("50ms", |s| s.emit(ALL));
        s.every("500ms", |s| s.ask(1, 9, "2s"));
        for n in 1..=9 {
            s.at(&format!("{}s", 8 + 2 * n)).await.leave(n);
            s.play(&format!("at {}s start n{n}", 9 + 2 * n)).await;
        }
        s.at("29s").await.together(1..=9);
    });
}

/// Half of the nodes in the largest full mesh are killed at once. Each failure is reported exactly once,
/// within 8 s.
#[test]
#[ignore = "slow"]
fn each_failure_is_reported_once_when_half_of_the_nodes_die() {
    scenario(64, "20s").seeds(1).check(async |s| {
        s.never(ALL, Failed, 1..=32);
        s.at_most_changes(32, 1..=32);
        s.every("1s", |s| s.emit(1..=8));
        for n in 33..=64 {
            s.play(&format!("at 10s kill n{n}")).await;
        }
        s.at("18s").await.sees(1..=32, Failed, 33..=64);
        s.together(1..=32);
    });
}

/// All members learn of a graceful leave within a second. If the leave reaches no member, the node is
/// reported as failed instead.
#[test]
fn a_leave_is_reported_as_a_failure_only_if_no_member_hears_it() {
    scenario(6, "2m").twice().check(async |s| {
        s.never(ALL, Failed, [3, 4]);
        s.never([1, 2, 3, 4, 6], Failed, [1, 2, 6]);
        s.every("200ms", |s| s.emit([1, 2, 3, 6]));
        s.at("10s").await.leave(3);
        s.at("11s").await.sees([1, 2, 4, 5, 6], Left, [3]);
        s.play("at 20s cut n4 from n1").await; // n1 must learn of the leave indirectly
        s.at("20.1s").await.leave(4);
        s.at("21s").await.sees([1, 2, 5, 6], Left, [4]);
        s.play("at 30s cut n5 from n1,n2,n6").await;
        s.at("30.1s").await.leave(5);
        s.at("36s").await.sees([1, 2, 6], Failed, [5]);
        s.play("at 1m heal").await;
        s.together([1, 2, 6]);
        s.at("2m").await.together([1, 2, 6]);
    });
}

/// The last events of n1 reach only n2 before n1 dies. n3 must receive them from n2, in order.
#[test]
fn the_last_events_of_a_dead_node_arrive_through_another_member() {
    scenario(3, "1m").seeds(5).check(async |s| {
        s.never([2, 3], Failed, [2, 3]);
        s.every("20ms", |s| s.emit([1]));
        s.every("100ms", |s| s.emit([2]));
        s.play("at 20s cut n1 from n3").await;
        s.play("at 20.5s kill n1").await; // before n3 has detected the partition
        s.at("24s").await.sees([2, 3], Failed, [1]);
    });
}
