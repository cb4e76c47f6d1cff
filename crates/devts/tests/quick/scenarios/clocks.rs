//! Tests clock jumps, clock drift, process pauses and CPU starvation.

use super::*;

/// A process that is paused for 20 s is declared failed by its peers. After resuming, it rejoins within 3 s
/// and does not declare any peer failed.
#[test]
fn a_paused_node_rejoins_without_declaring_others_failed() {
    scenario(4, "2m").allow([Undeliverable]).twice().check(async |s| {
        s.never(ALL, Failed, [1, 2, 4]);
        s.at_most_changes(2, [1, 2, 4]);
        s.every("200ms", |s| s.emit(ALL));
        s.every("1s", |s| s.all_send());
        s.play("at 10s pause n3 for 20s").await;
        s.at("14s").await.sees([1, 2, 4], Failed, [3]);
        s.at("33s").await.together(1..=4);
        s.never(ALL, Failed, ALL);
    });
}

/// One of 80 nodes is paused while another node dies. It learns of the failure even though all failure
/// reports have expired by the time it resumes.
#[test]
#[ignore = "slow"]
fn a_paused_node_learns_of_a_failure_that_it_missed() {
    scenario(80, "35s").seeds(2).check(async |s| {
        s.never([3], Failed, [1, 2, 4]);
        s.play("at 10s pause n3 for 20s").await;
        s.play("at 12s kill n7").await;
        s.at("20s").await.sees([1, 2, 4], Failed, [3, 7]);
        s.at("34s").await.sees([3], Failed, [7]);
        s.sees([1, 2, 4], Rejoined, [3]);
    });
}

/// One node's tasks are scheduled up to a second late.
#[test]
fn a_scheduling_delay_of_one_second_causes_no_failure() {
    scenario(4, "2m").twice().check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("200ms", |s| s.emit(ALL));
        s.play("at 10s starve n3 by 1s for 1m").await;
    });
}

/// A delay of 3 s exceeds `silent_after`, so the starved node may be declared failed. No other node may be.
#[test]
#[ignore = "slow"]
fn a_starved_node_causes_no_failure_of_other_nodes() {
    scenario(4, "2m45s").seeds(10).check(async |s| {
        s.never(ALL, Failed, [1, 2, 4]);
        s.every("200ms", |s| s.emit(ALL));
        s.play("at 10s starve n3 by 3s for 1m").await;
        s.at("2m30s").await.together(1..=4);
        s.never(ALL, Failed, ALL);
    });
}

/// A node restarts with its clock set back by a day, and two of its seeds know its previous incarnation. It
/// must raise its boot number only once.
#[test]
fn a_node_with_its_clock_set_back_rejoins_through_two_seeds() {
    scenario(4, "1m").check(async |s| {
        s.never(ALL, Failed, [1, 2, 4]);
        s.every("200ms", |s| s.emit(ALL));
        s.play("at 10s wall n3 -24h").await;
        s.play("at 20s kill n3").await;
        s.play("at 21s start n3").await;
        s.at("23s").await.together(1..=4);
        s.never(ALL, Failed, ALL);
    });
}

/// A node restarts in isolation with its clock set back, so its peers later mistake it for an older
/// incarnation. It stops, and joins successfully on its next start.
#[test]
fn an_isolated_node_with_its_clock_set_back_stops_and_then_rejoins() {
    scenario(3, "3m").allow([Stopped]).check(async |s| {
        s.never([1, 2], Stopped, ALL);
        s.play("at 10s kill n3").await;
        s.play("at 11s cut n3 from n1,n2").await;
        s.play("at 11s wall n3 -1h").await;
        s.play("at 12s start n3").await;
        s.play("at 30s heal").await;
        s.at("1m50s").await.got(3, Stopped, 3);
        s.play("at 2m start n3").await;
        s.at("2m10s").await.together(1..=3);
    });
}

/// Membership does not depend on wall clocks. A node that restarts with its clock set back is still
/// recognized as a new incarnation.
#[test]
fn wall_clock_jumps_do_not_affect_membership() {
    scenario(4, "1m15s").allow(UNANSWERED).check(async |s| {
        s.never(ALL, Failed, [1, 2, 4]);
        s.every("200ms", |s| s.emit(ALL));
        s.every("1s", |s| s.all_ask("2s"));
        s.play("at 10s wall n2 +24h").await;
        s.play("at 20s wall n3 -24h").await;
        s.play("at 30s wall n2 -24h").await;
        s.play("at 40s kill n3").await;
        s.at("41s").await.join(3, &["n1"]);
        s.at("43s").await.together(1..=4);
        s.never(ALL, Failed, ALL);
    });
}

/// The clock has a resolution of 40 ms, so consecutive readings are often equal.
#[test]
fn a_coarse_clock_causes_no_failure() {
    scenario(4, "1m30s").spare(1).with(|_, world| world.tick = time("40ms")).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("200ms", |s| s.emit(ALL));
        s.every("1s", |s| s.all_ask("2s"));
        s.at("1m").await.join(5, &["n1"]);
        s.at("1m2s").await.together(1..=5);
    });
}

/// After a 30-minute pause, all of the node's timers are overdue. It must rejoin promptly without declaring
/// any peer failed.
#[test]
#[ignore = "slow"]
fn a_node_rejoins_promptly_after_a_long_pause() {
    scenario(3, "35m").seeds(2).check(async |s| {
        s.never(ALL, Failed, [1, 2]);
        s.at_most_changes(2, [1, 2]);
        s.every("2s", |s| s.emit(ALL));
        s.play("at 1m pause n3 for 30m").await;
        s.at("1m5s").await.sees([1, 2], Failed, [3]);
        s.at("31m5s").await.together(1..=3);
        s.never(ALL, Failed, ALL);
    });
}

/// One clock runs 1/12 fast and another 1/12 slow for an hour, as during an NTP slew.
#[test]
#[ignore = "slow"]
fn clock_drift_causes_no_failure() {
    scenario(3, "1h").seeds(1).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("1s", |s| s.emit(ALL));
        s.every("10s", |s| s.all_ask("2s"));
        s.play("at 5s clock n2 fast 83 per mille").await;
        s.play("at 6s clock n3 slow 83 per mille").await;
    });
}
