//! Tests connection resets, packet loss and high latency.

use super::node::{CHANGES, Fact};
use super::*;

/// The connection is reset 100 times, and each time both ends redial simultaneously. One of the two links
/// must survive.
#[test]
#[ignore = "slow"]
fn simultaneous_redials_lose_no_message() {
    scenario(2, "1m50s").seeds(5).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("20ms", |s| s.emit(ALL));
        s.every("50ms", |s| s.all_send());
        s.every("100ms", |s| s.all_ask("5s"));
        for second in 5..105 {
            s.play(&format!("at {second}s reset n1 from n2")).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn packet_loss_of_5_percent_causes_no_failure() {
    scenario(3, "30m").check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("1s", |s| s.emit(ALL));
        s.every("1s", |s| s.all_ask("10s"));
        s.play("at 5s lose 5% n1 from n2,n3").await;
        s.play("at 6s lose 5% n2 from n3").await;
    });
}

/// Stalled streams are replaced by new ones. A node may occasionally be declared failed, but it must rejoin.
#[test]
#[ignore = "slow"]
fn packet_loss_of_20_percent_causes_few_view_changes() {
    scenario(3, "11m").allow(UNANSWERED).twice().check(async |s| {
        s.every("1s", |s| s.emit(ALL));
        s.every("1s", |s| s.all_ask("10s"));
        s.play("at 10s lose 20% n1 from n2,n3").await;
        s.play("at 11s lose 20% n2 from n3").await;
        s.play("at 10m heal").await;
        s.at("10m45s").await.together(1..=3);
        s.quiet().await;
        for n in 1..=3 {
            let counts =
                |fact: &&Fact| fact.by == n && fact.at.as_secs() >= 5 && CHANGES.contains(&fact.what);
            let times: Vec<_> = s.log.with(|log| log.facts.iter().filter(counts).map(|f| f.at).collect());
            let too_many = times.windows(13).find(|times| times[12] - times[0] < time("1m"));
            assert_eq!(too_many, None, "the view of n{n} changes more than 12 times in a minute");
        }
    });
}

/// Members repeatedly fail and rejoin as their streams stall and recover. After healing, all views are
/// complete and no event is lost.
#[test]
#[ignore = "slow"]
fn packet_loss_of_40_percent_loses_no_event() {
    scenario(3, "12m").allow([Undeliverable]).check(async |s| {
        s.never(ALL, Left, ALL);
        s.every("1s", |s| s.emit(ALL));
        s.every("1s", |s| s.all_send());
        s.play("at 10s lose 40% n1 from n2,n3").await;
        s.play("at 11s lose 40% n2 from n3").await;
        s.play("at 10m heal").await;
        s.at("11m20s").await.together(1..=3);
        s.never(ALL, Failed, ALL);
    });
}

/// The nine healthy nodes must never declare each other failed.
#[test]
fn a_lossy_node_causes_no_failure_of_other_nodes() {
    scenario(10, "12m").seeds(2).check(async |s| {
        s.never(1..=9, Failed, 1..=9);
        s.every("1s", |s| s.emit(ALL));
        s.play("at 10s lose 80% n10 from others").await;
        s.play("at 10m heal").await;
        s.at("11m30s").await.together(1..=10);
        s.never(ALL, Failed, ALL);
    });
}

/// The latency jumps to 1.4 s and back, and then becomes jittery. A slow node must not be declared failed.
#[test]
fn latency_spikes_cause_no_failure() {
    scenario(3, "3m20s").with(|_, world| world.latency = time("50ms")).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("500ms", |s| s.emit(ALL));
        s.at("1s").await.every("1s", |s| s.all_ask("10s"));
        s.play("at 10s slow n1 from n2,n3 latency 1400ms").await;
        s.play("at 40s slow n1 from n2,n3 latency 50ms").await;
        s.play("at 1m10s slow n1 from n2,n3 latency 1400ms").await;
        s.play("at 1m40s mend n1 from n2,n3").await;
        s.play("at 2m slow n1 from n2,n3 latency 100ms jitter 400ms").await;
        s.play("at 3m heal").await;
    });
}

/// The latency varies randomly between 0.1 s and 1.3 s.
#[test]
#[ignore = "slow"]
fn jitter_causes_no_failure() {
    scenario(3, "2m30s").seeds(10).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("500ms", |s| s.emit(ALL));
        s.every("1s", |s| s.all_ask("10s"));
        s.play("at 10s slow n1 from n2,n3 latency 100ms jitter 1200ms").await;
        s.play("at 2m10s heal").await;
    });
}
