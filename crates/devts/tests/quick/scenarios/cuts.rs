//! Tests full partitions, and partial partitions that are bridged by relays.

use super::*;

/// Each side declares the other failed within 6 s and keeps running. The partition heals after five minutes,
/// and no event is lost.
#[test]
#[ignore = "slow"]
fn a_partition_heals_without_losing_events() {
    scenario(5, "6m40s").check(async |s| {
        s.never(ALL, Left, ALL);
        s.at_most_changes(6, ALL); // three fail, three return
        s.every("200ms", |s| s.emit(ALL));
        s.play("at 10s cut n1,n2 from n3,n4,n5").await;
        s.at("16s").await.sees([1, 2], Failed, [3, 4, 5]);
        s.sees([3, 4, 5], Failed, [1, 2]);
        s.together([1, 2]);
        s.play("at 5m10s heal").await;
        s.at("6m30s").await.together(1..=5); // the redial backoff can be up to 75 s
        s.never(ALL, Failed, ALL);
    });
}

/// The partition outlasts `forget_after`, so the sides forget each other. They reconnect through their seed
/// addresses.
#[test]
#[ignore = "slow"]
fn sides_that_forgot_each_other_merge_through_their_seeds() {
    scenario(5, "3m30s").with(|config, _| config.engine.forget_after = time("20s")).allow([Gap]).check(
        async |s| {
            s.every("200ms", |s| s.emit(ALL));
            s.play("at 10s cut n1,n2 from n3,n4,n5").await;
            s.play("at 1m10s heal").await;
            s.at("2m30s").await.together(1..=5);
            s.never(ALL, Failed, ALL);
        },
    );
}

/// Traffic from n1 to n2 is dropped, while the reverse direction works. n3 starts relaying their link within
/// 2 s.
#[test]
#[ignore = "slow"]
fn a_one_way_partition_is_bridged_by_a_relay() {
    scenario(3, "2m40s").twice().check(async |s| {
        s.never(ALL, Failed, ALL);
        s.at_most_changes(0, ALL);
        s.every("200ms", |s| s.emit(ALL));
        s.every("500ms", |s| s.ask(1, 2, "3s"));
        s.every("500ms", |s| s.ask(2, 1, "3s"));
        s.play("at 10s cut n1 to n2").await;
        s.play("at 1m heal").await;
    });
}

/// With a one-way partition and no node to act as a relay, both ends detect the failure within 6 s.
#[test]
fn both_ends_detect_a_one_way_partition_without_a_relay() {
    scenario(2, "2m40s").allow(UNANSWERED).check(async |s| {
        s.every("200ms", |s| s.emit(ALL));
        s.every("500ms", |s| s.all_ask("3s"));
        s.play("at 10s cut n1 to n2").await;
        s.at("16s").await.sees([1], Failed, [2]);
        s.sees([2], Failed, [1]);
        s.play("at 1m heal").await;
        s.at("2m20s").await.together([1, 2]); // the redial backoff can be up to 75 s
        s.never(ALL, Failed, ALL);
    });
}

/// A round trip through the relay takes 2 s, which equals the link's silence timeout. The relayed link must
/// still be established.
#[test]
fn a_relay_is_established_despite_high_latency() {
    scenario(3, "1m").with(|_, world| world.latency = time("500ms")).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.play("at 15s cut n1 from n2").await;
        s.at("19s").await.every("1s", |s| s.ask(1, 2, "8s"));
        s.every("1s", |s| s.send(1, 2));
        s.every("1s", |s| s.send(2, 1));
    });
}

/// n3 relays between n1 and n2 for ten minutes, until a direct link replaces the relay. No view may change.
#[test]
#[ignore = "slow"]
fn a_partial_partition_is_relayed_without_view_changes() {
    scenario(3, "12m").seeds(2).check(async |s| {
        s.at_most_changes(0, ALL);
        s.every("500ms", |s| s.emit(ALL));
        s.every("1s", |s| s.ask(1, 2, "5s"));
        s.every("1s", |s| s.ask(2, 1, "5s"));
        s.every("1s", |s| s.send(1, 2));
        s.play("at 10s cut n1 from n2").await;
        s.at("16s").await.together(1..=3);
        s.play("at 10m10s heal").await;
    });
}

/// Each node can reach only its predecessor and its successor.
#[test]
#[ignore = "slow"]
fn nodes_connected_as_a_chain_stay_one_cluster() {
    scenario(6, "7m").seeds(2).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.at_most_changes(0, ALL);
        s.every("1s", |s| s.emit(ALL));
        s.every("2s", |s| s.ask(1, 6, "5s"));
        s.every("2s", |s| s.ask(5, 2, "5s"));
        s.play("at 10s cut chain").await;
        s.play("at 5m heal").await;
    });
}

/// Each node can reach only its two neighbours, so there are two routes to every other node.
#[test]
#[ignore = "slow"]
fn nodes_connected_as_a_ring_stay_one_cluster() {
    scenario(6, "7m").seeds(2).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.at_most_changes(0, ALL);
        s.every("1s", |s| s.emit(ALL));
        s.every("2s", |s| s.ask(1, 4, "5s"));
        s.every("2s", |s| s.ask(6, 3, "5s"));
        s.play("at 10s cut ring").await;
        s.play("at 5m heal").await;
    });
}

/// Tests flap damping: after the node has failed twice, it is kept out until it has been reachable for a
/// minute.
#[test]
#[ignore = "slow"]
fn a_flapping_node_causes_few_view_changes() {
    scenario(12, "12m30s").check(async |s| {
        s.never(1..=11, Failed, 1..=11);
        s.at_most_changes(4, 1..=11); // without damping there would be thirty
        s.every("5s", |s| s.emit(ALL));
        s.play("at 10s flap n12 from others up 20s down 20s for 10m").await;
        s.at("12m").await.together(1..=12);
    });
}

/// One link flaps, and switches between relayed and direct in each cycle.
#[test]
#[ignore = "slow"]
fn a_flapping_link_causes_no_view_change() {
    scenario(4, "7m").check(async |s| {
        s.never(ALL, Failed, ALL);
        s.at_most_changes(0, ALL);
        s.every("500ms", |s| s.emit(ALL));
        s.every("1s", |s| s.ask(1, 2, "5s"));
        s.play("at 10s flap n1 from n2 up 20s down 20s for 5m").await;
    });
}
